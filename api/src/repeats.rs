//! Structs that a thread has decoded lately, by their text in JSON or protobuf.
//! The pods of a workload, and the revisions of a pod, repeat most of theirs.
//!
//! A text is kept when it is seen for the second time. For each type and format, at most [`KEPT_MAX`] texts of [`TEXT_BYTES_MAX`] are kept.

use std::cell::RefCell;
use std::hash::BuildHasher as _;

use rustc_hash::{FxBuildHasher, FxHashMap};

use crate::body::Form;
use crate::object::Map;
use crate::schema::TypeId;

const KEPT_MAX: usize = 8;
const TEXT_BYTES_MAX: usize = 2048;

thread_local! {
    static BY_TYPE: RefCell<FxHashMap<(TypeId, Form), Repeats>> = RefCell::default();
}

/// In both lists, the latest is first.
#[derive(Default)]
struct Repeats {
    /// Hashes of texts.
    seen_once: [u64; KEPT_MAX],
    kept: Vec<(Box<[u8]>, Map)>,
}

/// The struct whose text `matches`, and the length of that text.
pub(crate) fn find(ty: TypeId, form: Form, matches: impl Fn(&[u8]) -> bool) -> Option<(Map, usize)> {
    BY_TYPE.with_borrow_mut(|by_type| {
        let kept = &mut by_type.get_mut(&(ty, form))?.kept;
        let at = kept.iter().position(|(text, _)| matches(text))?;
        kept[..=at].rotate_right(1);
        Some((kept[0].1.clone(), kept[0].0.len()))
    })
}

/// Records that `text` decodes to `fields`, without any problem.
pub(crate) fn record(ty: TypeId, form: Form, text: &[u8], fields: &mut Map) {
    if text.len() > TEXT_BYTES_MAX || fields.is_empty() {
        return;
    }
    let hash = FxBuildHasher.hash_one(text);
    BY_TYPE.with_borrow_mut(|by_type| {
        let Repeats { seen_once, kept } = by_type.entry((ty, form)).or_default();
        if seen_once.contains(&hash) {
            fields.share();
            kept.truncate(KEPT_MAX - 1);
            kept.insert(0, (text.into(), fields.clone()));
        } else {
            seen_once.rotate_right(1);
            seen_once[0] = hash;
        }
    });
}

#[cfg(test)]
mod tests {
    use crate::json::{Unknown, decode, decode_shared};
    use crate::schema::Schema;

    #[test]
    fn repeated_parts_decode_as_they_did_at_first() {
        let pod = Schema::builtin().find_kind("", "v1", "Pod").unwrap();
        let containers = [
            r#"{"name":"a"}"#,
            r#"{"name":"a","image":"b"}"#,
            r#" { "name":"a}" } "#,
            r#"{"name":"a","future":1}"#,
            r#"{"name":"a","name":"b"}"#,
            r#"{"name":"a","image":1}"#,
            r#"{"name":"a","resources":{"limits":{"cpu":"x"}}}"#,
        ];
        for (first, second) in containers.iter().flat_map(|first| containers.map(|second| (first, second))) {
            let text = format!(r#"{{"spec":{{"containers":[{first},{second}],"volumes":[{first}]}}}}"#);
            let expected = format!("{:?}", decode(pod, text.as_bytes(), Unknown::Report));
            for _ in 0..3 {
                assert_eq!(format!("{:?}", decode_shared(pod, text.as_bytes())), expected, "{text}");
            }
        }
    }

    #[test]
    fn a_repeated_part_is_shared_and_not_changed_by_its_holders() {
        let pod = Schema::builtin().find_kind("", "v1", "Pod").unwrap();
        let decoded = || decode_shared(pod, br#"{"spec":{"nodeName":"n"}}"#).unwrap().fields;
        let [_, second, mut third] = [decoded(), decoded(), decoded()];
        let [one, other] = [&second, &third].map(|pod| pod.map("spec").unwrap().text("nodeName").unwrap().as_ptr());
        assert_eq!(one, other);
        third.map_entry("spec").insert("nodeName", "other");
        assert_eq!(decoded().map("spec").unwrap().text("nodeName"), Some("n"));
    }
}
