//! `fairlead snapshot changes --deletions`: sums up the deletes of each revision, so that a large one stands out.

use fairlead_store::archive::Change;
use serde_json::json;

use super::Form;
use super::changes::printable;

/// The deletes of one revision.
pub(super) struct Deletion {
    /// Its key is cut to the prefix that all deleted keys share.
    common: Change,
    count: u64,
}

impl Deletion {
    /// Adds a delete to `current`. Returns the previous deletion if this one has another revision.
    pub(super) fn add(current: &mut Option<Deletion>, change: Change) -> Option<Deletion> {
        match current {
            Some(Deletion { common, count }) if common.revision == change.revision => {
                common.key.truncate(common_length(&common.key, &change.key));
                *count += 1;
                None
            }
            _ => current.replace(Deletion { common: change, count: 1 }),
        }
    }

    pub(super) fn line(&self, form: Form) -> String {
        let (time, revision) = (self.common.time.map(|time| time.to_string()), self.common.revision);
        let (prefix, count) = (printable(&self.common.key, form), self.count);
        if form == Form::Json {
            return json!({"time": time, "revision": revision, "deleted": count, "prefix": prefix}).to_string();
        }
        let keys = match count {
            1 => format!("key: {prefix}"),
            _ if prefix.is_empty() => "keys without a common prefix".to_owned(),
            _ => format!("keys with the prefix {prefix}"),
        };
        format!("{} revision {revision} deleted {count} {keys}", time.as_deref().unwrap_or("-"))
    }
}

/// The length of the common prefix, without an incomplete UTF-8 character at its end.
fn common_length(one: &[u8], other: &[u8]) -> usize {
    let length = one.iter().zip(other).take_while(|(a, b)| a == b).count();
    match str::from_utf8(&one[..length]) {
        Err(error) if error.error_len().is_none() => error.valid_up_to(),
        _ => length,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_common_prefix_splits_no_character() {
        assert_eq!(common_length(b"/a/1", b"/a-b/1"), 2);
        assert_eq!(common_length("/ä".as_bytes(), "/ö".as_bytes()), 1);
        assert_eq!(common_length(b"/\xff1", b"/\xff2"), 2);
    }
}
