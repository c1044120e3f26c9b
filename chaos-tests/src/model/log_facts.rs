//! What a committed log shows besides keys: when each lease existed, and which revisions share an entry.

use std::collections::BTreeSet;
use std::ops::Range;

use super::Store;
use crate::history::{Change, Entry, Request};

/// The life of a lease, in revisions. A grant has no revision of its own, and neither has the end of a lease without keys.
#[derive(Clone, Debug)]
pub(crate) struct LeaseLife {
    pub(crate) id: i64,
    pub(crate) ttl: i64,
    /// It existed at some moment of each of these revisions.
    pub(crate) during: Range<i64>,
    /// It existed at every moment of these.
    pub(crate) throughout: Range<i64>,
}

#[derive(Debug, Default)]
pub(crate) struct LogFacts {
    pub(crate) leases: Vec<LeaseLife>,
    /// Every revision that the store has had. A jump leaves out far too many to count through.
    pub(crate) revisions: BTreeSet<i64>,
    /// The revisions that are not the last of their entry.
    pub(crate) inside_entries: BTreeSet<i64>,
}

impl LogFacts {
    /// Replays a whole log, with one entry for each index.
    pub(crate) fn of(entries: &[&Entry]) -> LogFacts {
        let (mut facts, mut store) = (LogFacts::default(), Store::default());
        for entry in entries {
            let before = store.revision();
            facts.revisions.insert(before);
            for change in &entry.changes {
                facts.apply(&mut store, change, entry.term);
                facts.revisions.insert(store.revision());
            }
            facts
                .inside_entries
                .extend(store.changes_from(before + 1).map(|it| it.0).filter(|it| *it < store.revision()));
        }
        facts
    }

    fn apply(&mut self, store: &mut Store, change: &Change, entry_term: u64) {
        let before = store.revision();
        let ended = match change {
            Change::Apply(request) => match (request, store.apply(request)) {
                (Request::Grant(grant), Ok(_)) => {
                    let (during, throughout) = (before..i64::MAX, before + 1..i64::MAX);
                    self.leases.push(LeaseLife { id: grant.lease, ttl: grant.ttl, during, throughout });
                    return;
                }
                (Request::Revoke(revoke), Ok(_)) => revoke.lease,
                _ => return,
            },
            Change::Expire { lease, term } if *term == entry_term && store.lease(*lease).is_some() => {
                store.expire(*lease);
                *lease
            }
            Change::Jump { known, to } => return store.jump(*known, *to),
            _ => return,
        };
        if let Some(life) = self.leases.iter_mut().rfind(|life| life.id == ended) {
            (life.during.end, life.throughout.end) = (before + 1, store.revision());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_revisions_within_a_jump_are_not_listed() {
        let entry = r#"{"member": 1, "index": 1, "term": 1, "changes": [{"jump": {"known": 1, "to": 3000000000000}}]}"#;
        let facts = LogFacts::of(&[&serde_json::from_str(entry).unwrap()]);
        assert_eq!(facts.revisions, BTreeSet::from([1, 3_000_000_000_000]));
    }
}
