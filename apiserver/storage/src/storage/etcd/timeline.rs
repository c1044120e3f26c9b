//! Notices that an etcd store was restored from a backup, by comparing its responses with earlier ones.
//!
//! A linearizable response shows a restore if its revision, or its member's raft term, is below one that was seen before the
//! request was sent, or if its cluster id differs. Comparing with the time of sending rules out responses that overtake each other,
//! and a lagging member's linearizable responses do not lag. A store that has been written past all that is caught by a [`Witness`].
//! Does not: send requests ([`super::watch`] checks witnesses).

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hasher as _};

use bytes::Bytes;
use fairlead_etcd_client::{mvccpb, pb};
use fairlead_stall::Stall;
use fairlead_sync::Mutex;
use tokio::sync::watch;

use crate::storage::Revision;
use crate::storage::restore::{Restore, Restores};

/// One change in the store's history. Another history has another change at that revision.
#[derive(Clone, Debug)]
pub(super) struct Witness {
    pub(super) key: Bytes,
    pub(super) revision: Revision,
    /// A hash of the value that was put; `None` for a deletion.
    value: Option<u64>,
    pub(super) bytes: usize,
}

impl Witness {
    fn put(kv: &mvccpb::KeyValue) -> Self {
        Witness { value: Some(hash(&kv.value)), bytes: kv.value.len(), ..Witness::deletion(kv) }
    }

    pub(super) fn deletion(kv: &mvccpb::KeyValue) -> Self {
        // A copy, since the key shares the buffer of a whole response.
        Witness {
            key: Bytes::copy_from_slice(&kv.key),
            revision: Revision::from_wire(kv.mod_revision),
            value: None,
            bytes: 0,
        }
    }

    /// Whether the change is in the history of a store that has `found` for the key at the witness's revision.
    pub(super) fn holds(&self, found: Option<&mvccpb::KeyValue>) -> bool {
        let found = found.map(|kv| (Revision::from_wire(kv.mod_revision), hash(&kv.value)));
        found == self.value.map(|value| (self.revision, value))
    }
}

fn hash(value: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(value);
    hasher.finish()
}

/// What had been seen when a request was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    pub(super) restore: Restore,
    revision: Revision,
    clock: u64,
}

impl Sent {
    /// For a request that has put a key, and so has created a revision.
    pub(super) fn of_put(self) -> Self {
        Sent { revision: self.revision.next(), ..self }
    }
}

/// What has been seen of the store's current history.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    seen: Mutex<Seen>,
    restores: watch::Sender<Restore>,
    /// Starts again at each linearizable response and each new revision, since the store works then.
    pub(super) outage: Stall,
}

#[derive(Debug, Default)]
struct Seen {
    restore: Restore,
    revision: Revision,
    cluster_id: Option<u64>,
    /// By member id: its highest raft term, and the clock when that was first seen.
    terms: HashMap<u64, (u64, u64)>,
    /// Counts changes of `terms`.
    clock: u64,
    latest_put: Option<Witness>,
}

impl Timeline {
    pub(super) fn restores(&self) -> Restores {
        Restores::of(&self.restores)
    }

    /// To be called before a linearizable request is sent.
    pub(super) fn sent(&self) -> Sent {
        let seen = self.seen.lock();
        Sent { restore: seen.restore, revision: seen.revision, clock: seen.clock }
    }

    /// Checks and records the header of a linearizable response.
    pub(super) fn check(&self, sent: Sent, header: Option<&pb::ResponseHeader>) {
        let Some(header) = header else { return };
        self.outage.advance();
        let mut seen = self.seen.lock();
        if seen.restore != sent.restore {
            return;
        }
        let revision = Revision::from_wire(header.revision);
        let term = seen.terms.get(&header.member_id).copied();
        if revision < sent.revision {
            self.restored(&mut seen, revision, "its revision is lower than before");
        } else if seen.cluster_id.is_some_and(|id| id != header.cluster_id) {
            self.restored(&mut seen, revision, "its cluster id has changed");
        } else if term.is_some_and(|(term, since)| since <= sent.clock && (1..term).contains(&header.raft_term)) {
            self.restored(&mut seen, revision, "a member's raft term is lower than before");
        }
        (seen.revision, seen.cluster_id) = (seen.revision.max(revision), Some(header.cluster_id));
        if seen.terms.get(&header.member_id).is_none_or(|(term, _)| *term < header.raft_term) {
            seen.clock += 1;
            let now = seen.clock;
            seen.terms.insert(header.member_id, (header.raft_term, now));
        }
    }

    /// Records a revision and a put that were read while `restore` was the latest; returns the latest put that is known.
    pub(super) fn record(
        &self,
        restore: Restore,
        revision: Revision,
        put: Option<&mvccpb::KeyValue>,
    ) -> Option<Witness> {
        let is_later = |seen: &Seen, revision| seen.latest_put.as_ref().is_none_or(|known| known.revision < revision);
        let put =
            put.filter(|put| is_later(&self.seen.lock(), Revision::from_wire(put.mod_revision))).map(Witness::put);
        let mut seen = self.seen.lock();
        if seen.restore == restore {
            if revision > seen.revision {
                seen.revision = revision;
                self.outage.advance();
            }
            if let Some(put) = put.filter(|put| is_later(&seen, put.revision)) {
                seen.latest_put = Some(put);
            }
        }
        seen.latest_put.clone()
    }

    /// Reports a history that differs from the one that was read while `restore` was the latest. The store is at `revision`.
    pub(super) fn diverged(&self, restore: Restore, revision: Revision, cause: &str) {
        let mut seen = self.seen.lock();
        if seen.restore == restore {
            self.restored(&mut seen, revision, cause);
        }
    }

    fn restored(&self, seen: &mut Seen, revision: Revision, cause: &str) {
        tracing::error!(
            cause,
            %revision,
            "previous-revision" = %seen.revision,
            "the store's history was rolled back, as after a restore; reloading all watch caches and closing all watches with 410"
        );
        let restore = Restore { count: seen.restore.count + 1, revision };
        *seen = Seen { restore, revision, ..Seen::default() };
        self.restores.send_replace(restore);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(cluster_id: u64, member_id: u64, raft_term: u64, revision: i64) -> pb::ResponseHeader {
        pb::ResponseHeader { cluster_id, member_id, revision, raft_term }
    }

    #[test]
    fn restore_is_noticed_once_by_revision_cluster_id_or_term() {
        for (response, is_restore) in [
            (header(1, 1, 5, 100), false),
            (header(1, 2, 4, 100), false),
            (header(1, 1, 5, 99), true),
            (header(2, 1, 5, 200), true),
            (header(1, 1, 2, 200), true),
        ] {
            let timeline = Timeline::default();
            timeline.check(timeline.sent(), Some(&header(1, 1, 5, 100)));
            let in_flight = timeline.sent();
            timeline.check(timeline.sent(), Some(&response));
            timeline.check(in_flight, Some(&header(1, 1, 5, 100)));
            timeline.check(timeline.sent(), Some(&response));
            assert_eq!(timeline.restores().latest().count, u64::from(is_restore), "{response:?}");
        }
    }

    #[test]
    fn response_that_was_overtaken_is_no_restore() {
        let timeline = Timeline::default();
        timeline.check(timeline.sent(), Some(&header(1, 1, 5, 100)));
        let slow = timeline.sent();
        timeline.check(timeline.sent(), Some(&header(1, 1, 6, 150)));
        timeline.record(slow.restore, Revision::new(160), None);
        timeline.check(slow, Some(&header(1, 1, 5, 100)));
        assert_eq!(timeline.restores().latest().count, 0);
        timeline.check(timeline.sent().of_put(), Some(&header(1, 1, 6, 160)));
        assert_eq!(timeline.restores().latest().count, 1, "a put has reused a revision");
    }
}
