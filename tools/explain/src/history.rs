//! The changes of one object, in order.
//!
//! Each entry names the revision that it replaced, so a missing change is noticed whatever lost it.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_journal::{Effect, Entry, Gap, Page};
use serde::Serialize;

pub use crate::diff::{diff, revealing_diff};
use crate::entry;
use crate::text::printable;

/// A lower revision that is later by more than this, in microseconds, is due to a restore of the store and not to a clock.
const CLOCK_SKEW_MAX: u64 = 10_000_000;
const BEYOND_LIMIT: &str = "older changes are beyond the limit";

/// One write.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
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
#[serde(rename_all = "camelCase")]
pub struct History {
    /// Oldest first.
    pub changes: Vec<Change>,
    /// What else is missing, and why.
    pub notes: Vec<String>,
    /// The latest change by somebody outside the control plane. It may lie beyond the limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_edit: Option<Entry>,
    /// The position before which the older changes lie; 0 if there are none.
    pub next: u64,
    /// Whether a diff hides a Secret that lies within another object.
    #[serde(skip)]
    pub has_masked: bool,
}

/// Whether a write only reports an object's status. One by kubectl is an edit.
pub fn is_status(entry: &Entry) -> bool {
    let is_in_status = |path: &String| path.split(['.', '[']).next() == Some("status");
    let is_report = entry.subresource == "status" || !entry.paths.is_empty() && entry.paths.iter().all(is_in_status);
    is_report && entry.effect == Effect::Updated && entry.revision != 0 && entry.session.is_empty()
}

fn is_edit(entry: &Entry) -> bool {
    let components = ["system:kube-", "system:node:", "system:apiserver", "system:serviceaccount:kube-system:"];
    let is_by_component = entry.cause.as_ref().is_some_and(|cause| cause.trusted)
        || entry.session.is_empty() && components.iter().any(|prefix| entry.user.starts_with(prefix));
    !is_by_component && !is_status(entry)
}

impl Change {
    /// See [`is_status`].
    pub fn is_status(&self) -> bool {
        is_status(&self.entry)
    }
}

/// Words for a run of status updates, such as `28 status updates by USER (deployment controller)`.
pub fn folded(row: &[Change]) -> String {
    let actors: BTreeSet<_> = row.iter().map(|change| entry::actor(&change.entry)).collect();
    let plural = if row.len() == 1 { "" } else { "s" };
    format!("{} status update{plural} by {}", row.len(), Vec::from_iter(actors).join(", "))
}

/// The last status of each condition that these writes changed.
pub fn conditions(row: &[Change]) -> String {
    let mut last = BTreeMap::new();
    for condition in row.iter().flat_map(|change| &change.entry.conditions) {
        last.insert(condition.rsplit_once('=').map(|pair| pair.0), condition.as_str());
    }
    Vec::from_iter(last.into_values()).join(", ")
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
        let mut history = History { next: page.next, ..History::default() };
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
        history.notes.extend((page.next != 0).then(|| BEYOND_LIMIT.to_owned()));
        history.last_edit = history.changes.iter().map(|change| &change.entry).rfind(|each| is_edit(each)).cloned();
        history
    }

    /// Keeps the latest `limit` changes, or all if that is 0. With `folds`, status updates do not count.
    pub fn truncate(&mut self, limit: usize, folds: bool) {
        let counted = self.changes.iter().filter(|change| !(folds && change.is_status()));
        let mut positions: Vec<_> = counted.map(|change| change.entry.position).collect();
        positions.sort_unstable();
        if (1..positions.len()).contains(&limit) {
            self.notes.extend((self.next == 0).then(|| BEYOND_LIMIT.to_owned()));
            self.next = positions[positions.len() - limit];
            self.changes.retain(|change| change.entry.position >= self.next);
        }
    }

    /// The changes, oldest first, with each run of status updates as one row. A gap ends a run.
    pub fn rows(&self) -> Vec<&[Change]> {
        self.changes.chunk_by(|a, b| a.is_status() && b.is_status() && b.gap_before.is_none()).collect()
    }

    /// The text for a terminal. Only with `is_verbose` does it have each status update, and the diffs of creations, deletions
    /// and statuses.
    pub fn text(&self, is_verbose: bool) -> String {
        let mut lines = Vec::new();
        let newest = self.changes.last().map(|change| &change.entry);
        if let Some(edit) = self.last_edit.as_ref().filter(|edit| Some(*edit) != newest) {
            lines.push(format!("last edit: {}", heading(edit)));
            lines.extend(indented(fields(edit, false)));
            lines.push(String::new());
        }
        for row in if is_verbose { self.changes.chunks(1).collect() } else { self.rows() } {
            let Change { entry, diff, gap_before } = &row[0];
            lines.extend(gap_before.iter().map(|gap| format!("gap: {gap}")));
            if let [_, .., Change { entry: last, .. }] = row {
                let time = entry::time(last.time);
                lines.push(format!("{time}  revisions {} to {}  {}", entry.revision, last.revision, folded(row)));
                lines.extend(indented(conditions(row)));
                continue;
            }
            lines.push(heading(entry));
            let is_shown = is_verbose || entry.effect == Effect::Updated && !is_status(entry);
            let diff = diff.iter().filter(|_| is_shown).flat_map(|diff| diff.lines()).map(str::to_owned);
            let details = entry::doubt(entry).into_iter().chain([fields(entry, is_verbose)]).chain(diff);
            lines.extend(details.filter_map(indented));
        }
        lines.iter().chain(&self.notes).map(|line| printable(line) + "\n").collect()
    }
}

fn heading(entry: &Entry) -> String {
    let revision = if entry.revision == 0 { "?".to_owned() } else { entry.revision.to_string() };
    format!("{}  revision {revision}  {} by {}", entry::time(entry.time), entry::action(entry), entry::actor(entry))
}

fn indented(line: String) -> Option<String> {
    (!line.is_empty()).then(|| format!("    {line}"))
}

/// The changed paths. Unless `is_verbose`, the new status of conditions stands for all their fields.
fn fields(entry: &Entry, is_verbose: bool) -> String {
    let is_short = !is_verbose && !entry.conditions.is_empty();
    let paths = entry.paths.iter().filter(|path| !(is_short && path.starts_with("status.conditions")));
    entry.conditions.iter().chain(paths).map(String::as_str).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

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
    fn statuses_are_folded_and_no_gap_is_lost_in_a_run_or_between_pages() {
        let entry = |revision: u64| {
            let (user, subresource) = match revision {
                1 | 10 => ("ann", ""),
                11 => ("system:kube-controller-manager", ""),
                _ => ("bot", "status"),
            };
            let conditions = [if revision == 200 { "Ready=True" } else { "Ready=False" }];
            json!({"revision": revision, "previous": revision - 1, "position": revision, "user": user, "subresource": subresource, "conditions": conditions})
        };
        let entries: Vec<_> = (1..=200).filter(|revision| ![9, 50].contains(revision)).map(entry).collect();
        let mut history = History::new(serde_json::from_value(json!({"entries": entries})).unwrap(), Some(200));
        history.truncate(2, true);
        let rows: Vec<_> = history.rows().iter().map(|row| (row.len(), row[0].gap_before.is_some())).collect();
        assert_eq!((rows, history.next), (vec![(1, true), (1, false), (38, false), (150, true)], 10));
        let text = history.text(false);
        assert!(text.starts_with("last edit: 1970-01-01T00:00:00Z  revision 10  updated by ann"), "{text}");
        assert!(text.contains("revisions 51 to 200  150 status updates by bot\n    Ready=True\n"), "{text}");
    }

    #[test]
    fn the_diff_of_an_embedded_secret_has_no_values() {
        let [old, new] = ["hunter2", "hunter3"].map(|value| {
            let secret = json!({"kind": "Secret", "stringData": {"a": value, "b": "hunter"}});
            json!({"spec": {"objects": [secret], "text": secret.to_string()}})
        });
        let text = diff(&old, &new, false);
        assert!(text.matches("(hidden, changed)").count() == 2 && !text.contains("hunter"), "{text}");
        assert!(!diff(&old, &json!({}), false).contains("hunter"));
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
