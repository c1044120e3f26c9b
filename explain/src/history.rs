//! The changes of one object, in order.
//!
//! Each entry names the revision that it replaced, so a missing change is noticed whatever lost it.

use std::fmt::Write as _;
use std::time::Duration;

use fairlead_journal::{Effect, Entry, Gap, Page};
use serde::Serialize;
use serde_json::Value;

use crate::entry;
use crate::text::printable;

/// A lower revision that is later by more than this, in microseconds, is due to a restore of the store and not to a clock.
const CLOCK_SKEW_MAX: u64 = 10_000_000;
/// After this time a diff is still correct, but no longer the shortest.
const DIFF_TIME_MAX: Duration = Duration::from_millis(200);

/// One write.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Change {
    /// The journal's entry.
    pub entry: Entry,
    /// A unified diff of the object's YAML, if the store still has both versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diff: Option<String>,
    /// What is missing between the previous change and this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gap_before: Option<String>,
}

/// The writes to all objects that have had one name. Its strings are not escaped.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct History {
    /// Oldest first.
    pub changes: Vec<Change>,
    /// What else is missing, and why.
    pub notes: Vec<String>,
}

/// Explains why changes between two positions are missing.
fn missing(what: &str, gaps: &[Gap], since: u64, until: u64) -> String {
    let reasons: Vec<_> = gaps.iter().filter(|gap| gap.since <= until && gap.until >= since).map(entry::gap).collect();
    if reasons.is_empty() {
        format!("{what}: no apiserver with a journal has confirmed the write")
    } else {
        format!("{what}: {}", reasons.join("; "))
    }
}

/// Sorts oldest first, and drops writes with an unknown outcome that evidently were not applied.
fn ordered(mut entries: Vec<Entry>) -> Vec<Entry> {
    let replaced: Vec<u64> = entries.iter().filter(|each| each.revision != 0).map(|each| each.previous).collect();
    entries.retain(|each| each.revision != 0 || each.previous == 0 || !replaced.contains(&each.previous));
    entries.sort_by_key(|each| each.position);
    let is_same_run =
        |a: &Entry, b: &Entry| a.revision != 0 && b.revision != 0 && b.position - a.position < CLOCK_SKEW_MAX;
    entries.chunk_by_mut(is_same_run).for_each(|run| run.sort_by_key(|each| each.revision));
    entries
}

impl History {
    /// `current` is the object's revision before `page` was read: 0 if it did not exist, and `None` if that is unknown.
    pub fn new(page: Page, current: Option<u64>) -> History {
        let mut history = History::default();
        // The object's revision after the last confirmed change, and that change's position.
        let (mut state, mut since) = ((page.next == 0).then_some(0), 0);
        let mut has_current = false;
        for entry in ordered(page.entries) {
            let mut gap_before = None;
            if entry.revision != 0 {
                let what = match entry.previous {
                    0 => "a deletion is missing".to_owned(),
                    revision => format!("changes up to revision {revision} are missing"),
                };
                let is_broken = state.is_some_and(|state| state != entry.previous);
                gap_before = is_broken.then(|| missing(&what, &page.gaps, since, entry.position));
                has_current |= entry.previous != 0 && current == Some(entry.previous);
                (state, since) =
                    (Some(if entry.effect == Effect::Deleted { 0 } else { entry.revision }), entry.position);
            }
            history.changes.push(Change { entry, diff: None, gap_before });
        }
        let what = match current.filter(|_| !has_current && current != state) {
            Some(0) => Some("gap: the object is gone, but its deletion is missing".to_owned()),
            revision => {
                revision.map(|revision| format!("gap: changes up to the current revision {revision} are missing"))
            }
        };
        history.notes.extend(what.map(|what| missing(&what, &page.gaps, since, u64::MAX)));
        history.notes.extend((page.next != 0).then(|| "older changes are beyond the limit".to_owned()));
        history
    }

    /// The text for a terminal. Only with `is_verbose` does it have the diffs of creations, deletions and statuses.
    pub fn text(&self, is_verbose: bool) -> String {
        let mut lines = Vec::new();
        for Change { entry, diff, gap_before } in &self.changes {
            lines.extend(gap_before.iter().map(|gap| format!("gap: {gap}")));
            let revision = if entry.revision == 0 { "?".to_owned() } else { entry.revision.to_string() };
            let (time, action, actor) = (entry::time(entry.time), entry::action(entry), entry::actor(entry));
            lines.push(format!("{time}  revision {revision}  {action} by {actor}"));
            let is_shown = is_verbose || entry.effect == Effect::Updated && entry.subresource != "status";
            let diff = diff.iter().filter(|_| is_shown).flat_map(|diff| diff.lines()).map(str::to_owned);
            let details = entry::doubt(entry).into_iter().chain([fields(entry, is_verbose)]).chain(diff);
            lines.extend(details.filter(|line| !line.is_empty()).map(|line| format!("    {line}")));
        }
        lines.iter().chain(&self.notes).map(|line| printable(line) + "\n").collect()
    }
}

/// The changed paths. Unless `is_verbose`, the new status of conditions stands for all their fields.
fn fields(entry: &Entry, is_verbose: bool) -> String {
    let is_short = !is_verbose && !entry.conditions.is_empty();
    let paths = entry.paths.iter().filter(|path| !(is_short && path.starts_with("status.conditions")));
    entry.conditions.iter().chain(paths).map(String::as_str).collect::<Vec<_>>().join(", ")
}

/// A unified diff of two versions of an object of any kind. `Null` stands for no object. A Secret's values and annotations
/// are hidden.
pub fn diff(old: &Value, new: &Value, is_secret: bool) -> String {
    let [before, after] = [old, new].map(|version| {
        let mut shown = version.clone();
        if let Some(metadata) = shown.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.retain(|key, _| !matches!(&**key, "managedFields" | "resourceVersion" | "generation"));
        }
        for pointer in ["/data", "/metadata/annotations"] {
            let Some(values) = shown.pointer_mut(pointer).and_then(Value::as_object_mut) else { continue };
            values.remove("kubectl.kubernetes.io/last-applied-configuration");
            for (key, value) in values.iter_mut().filter(|_| is_secret) {
                let is_changed = old.pointer(pointer).and_then(|old| old.get(key)).is_some_and(|old| old != value);
                *value = if is_changed { "(hidden, changed)" } else { "(hidden)" }.into();
            }
        }
        // A federation's Work holds a copy of its object.
        if shown["kind"] == "Work" && shown["spec"]["object"]["kind"] == "Secret" {
            shown["spec"]["manifest"] = "(hidden)".into();
        }
        let yaml = if shown.is_null() { Vec::new() } else { fairlead_api::yaml::from_json(&shown.to_string()) };
        String::from_utf8_lossy(&yaml).into_owned()
    });
    let (lines, mut text) =
        (similar::TextDiff::configure().timeout(DIFF_TIME_MAX).diff_lines(&before, &after), String::new());
    // Writing to a string cannot fail.
    let _ = write!(text, "{}", lines.unified_diff().context_radius(2));
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn text(entries: &[(u64, u64, &str)], current: u64) -> String {
        let entry = |(at, (revision, previous, effect)): (usize, &(u64, u64, &str))| json!({"revision": revision, "previous": previous, "effect": effect, "position": at * 10, "user": "\x1b"});
        let entries: Vec<_> = entries.iter().enumerate().map(entry).collect();
        let page = json!({"entries": entries, "gaps": [{"apiserver": "b", "reason": "lost", "since": 3, "until": 5}]});
        History::new(serde_json::from_value(page).unwrap(), Some(current)).text(false)
    }

    #[test]
    fn only_a_broken_chain_is_a_gap() {
        let whole =
            text(&[(5, 2, "updated"), (2, 0, "created"), (0, 5, "updated"), (6, 5, "deleted"), (8, 0, "created")], 8);
        assert!(whole.lines().count() == 4 && !whole.contains('\x1b'), "{whole}");
        for (entries, current, expected) in [
            (&[(2, 0, "created"), (7, 4, "updated")][..], 7, "up to revision 4 are missing: apiserver b has lost"),
            (&[(2, 0, "created"), (7, 0, "created")], 7, "a deletion is missing"),
            (&[(2, 0, "created"), (7, 2, "updated")], 0, "its deletion is missing: no apiserver"),
            (&[(2, 0, "created"), (0, 2, "updated")], 9, "perhaps updated"),
            (&[], 9, "current revision 9"),
        ] {
            assert!(text(entries, current).contains(expected), "{}", text(entries, current));
        }
    }

    #[test]
    fn the_diff_of_a_secret_has_no_values() {
        let secret =
            |value| json!({"metadata": {"annotations": {"copy": value}}, "data": {"a": value, "b": "c2VjcmV0"}});
        let (old, new) = (secret("c2VjcmV0MQ"), secret("c2VjcmV0Mg"));
        assert!(diff(&old, &new, false).contains("+  a: c2VjcmV0Mg"));
        assert!(diff(&old, &new, true).contains("+  a: (hidden, changed)"));
        let work = json!({"kind": "Work", "spec": {"object": {"kind": "Secret"}, "manifest": new.to_string()}});
        assert!(!diff(&Value::Null, &work, false).contains("c2Vj"));
        for (old, new) in [(&old, &new), (&Value::Null, &new), (&old, &Value::Null)] {
            assert!(!diff(old, new, true).contains("c2Vj"));
        }
    }
}
