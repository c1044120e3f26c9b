//! The rule for caches: a digest is that of the prefix at its revision, and the revision never falls within a process.
//!
//! A digest does not show what differs. To explain one, the usual mistakes are replayed until one gives that digest.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};

use super::{Rule, Violation};
use crate::history::{Cache, Change, DATA, History, caches, changes, shown};

/// The search for an explanation takes the square of this: the changes since the last correct line.
const SEARCHED_CHANGES_MAX: usize = 400;
/// A gap is looked for only if it begins this soon after the last correct line.
const CHANGES_BEFORE_GAP_MAX: usize = 8;
const NAMED_CHANGES_MAX: usize = 3;

const KEPT: &str =
    "After a new list, the cache keeps the keys that the list lacks. Replace the cache, or delete those keys.";
const GAP: &str = "A watch began at \"now\". Begin it at the revision of the list, or of the last event, plus one.";
const KEPT_OR_GAP: &str = "A new list did not remove the key, or a watch began at \"now\" and missed only this change.";
const LABEL: &str = "The keys and the revision are not read together, or the revision is a watch response's header, which \
    can be ahead of its events. Use the revision of the list, and then that of each event.";
const PARTIAL: &str = "The cache is used between two events of one revision. Apply a whole watch response first.";
const FELL: &str = "A serializable list came from a member that lags, or a watch began at an old revision.";
const FORMAT: &str = "Even the first digest is wrong, so check its input: for each key in byte order, the full key, a newline, \
    the value and a newline.";

type Keys<'h> = BTreeMap<&'h [u8], &'h [u8]>;

pub(super) fn digest(keys: &Keys<'_>) -> String {
    let mut hash = Sha256::new();
    for (key, value) in keys {
        [*key, b"\n", *value, b"\n"].into_iter().for_each(|bytes| hash.update(bytes));
    }
    hex::encode(hash.finalize())
}

fn applied<'h>(mut keys: Keys<'h>, changes: &[&'h Change]) -> Keys<'h> {
    for &change in changes {
        match &change.put {
            Some(put) => keys.insert(&change.key, &put.value),
            None => keys.remove(&change.key[..]),
        };
    }
    keys
}

/// The prefix over time.
struct Truth<'h> {
    changes: Vec<&'h Change>,
    /// The digest after 0, 1, 2 and more changes.
    digests: Vec<String>,
}

impl<'h> Truth<'h> {
    fn of(history: &'h History) -> Truth<'h> {
        let changes: Vec<&Change> = changes(&history.records).map(|(_, it)| it).filter(|it| it.is_data()).collect();
        let mut keys = Keys::new();
        let mut digests = vec![digest(&keys)];
        for &change in &changes {
            keys = applied(keys, &[change]);
            digests.push(digest(&keys));
        }
        Truth { changes, digests }
    }

    /// The number of changes up to a revision.
    fn count(&self, revision: i64) -> usize {
        self.changes.partition_point(|change| change.revision <= revision)
    }

    /// What the cache holds instead, and why. `correct` is the revision of the process's last correct line.
    fn explain(&self, cache: &Cache<'_>, correct: Option<i64>) -> Option<(String, &'static str)> {
        let end = self.count(cache.revision);
        let start = self.count(correct.unwrap_or(0)).max(end.saturating_sub(SEARCHED_CHANGES_MAX));
        let (base, window) = (applied(Keys::new(), &self.changes[..start]), &self.changes[start..end]);
        let is_it = |keys: &Keys<'_>| digest(keys) == cache.digest;
        for listed in (1..=window.len()).rev() {
            let mut merged = base.clone();
            merged.extend(applied(base.clone(), &window[..listed]));
            let (kept, truth) = (applied(merged, &window[listed..]), applied(base.clone(), window));
            if is_it(&kept) {
                let is_kept = |it: &&Change| {
                    it.put.is_none() && kept.contains_key(&it.key[..]) && !truth.contains_key(&it.key[..])
                };
                let deletions: Vec<&Change> = window.iter().copied().filter(is_kept).collect();
                let cause = if deletions.len() == 1 { KEPT_OR_GAP } else { KEPT };
                return Some((format!("It has the puts up to then, but lacks {}.", named(&deletions)), cause));
            }
        }
        if let Some(count) = self.digests.iter().rposition(|digest| digest == cache.digest) {
            let revision = |index: usize| self.changes.get(index).map(|change| change.revision);
            return Some(match count.checked_sub(1).and_then(revision) {
                Some(last) if revision(count) == Some(last) => {
                    (format!("It has only a part of revision {last}."), PARTIAL)
                }
                Some(last) => (format!("It has the keys of revision {last}."), LABEL),
                None => ("It is empty.".to_owned(), LABEL),
            });
        }
        for first in 0..window.len().min(CHANGES_BEFORE_GAP_MAX) {
            for length in 1..window.len() - first {
                if is_it(&applied(applied(base.clone(), &window[..first]), &window[first + length..])) {
                    return Some((
                        format!("It has later changes, but lacks {}.", named(&window[first..first + length])),
                        GAP,
                    ));
                }
            }
        }
        None
    }
}

fn named(changes: &[&Change]) -> String {
    let name = |change: &&Change| {
        let kind = if change.put.is_some() { "put" } else { "deletion" };
        format!("the {kind} of {} at revision {}", shown(&change.key), change.revision)
    };
    let mut names: Vec<String> = changes.iter().take(NAMED_CHANGES_MAX).map(name).collect();
    if changes.len() > NAMED_CHANGES_MAX {
        names.push(format!("and {} more", changes.len() - NAMED_CHANGES_MAX));
    }
    names.join(", ")
}

pub(super) fn check(history: &History) -> Option<Violation> {
    let (truth, mut correct) = (Truth::of(history), BTreeMap::new());
    caches(&history.records).find_map(|cache| {
        let Cache { at, process, revision, .. } = cache;
        let before = correct.insert(process, revision);
        let (what, likely_cause) = match before {
            Some(before) if revision < before => {
                (format!("The cache of {process} went back from revision {before} to {revision}."), Some(FELL))
            }
            _ if revision > history.revision.max(1) => (
                format!(
                    "The cache of {process} claims revision {revision}, but the store ended at {}.",
                    history.revision
                ),
                None,
            ),
            _ if truth.digests[truth.count(revision)] == cache.digest => return None,
            _ => {
                let what = format!("The cache of {process} differs from {DATA} at revision {revision}.");
                match (truth.explain(&cache, before), before) {
                    (Some((how, cause)), _) => (format!("{what} {how}"), Some(cause)),
                    (None, Some(before)) => (format!("{what} It was correct at revision {before}."), None),
                    (None, None) => (what, Some(FORMAT)),
                }
            }
        };
        Some(Violation { rule: Rule::Cache, at, what, likely_cause })
    })
}
