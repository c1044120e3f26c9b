//! What the archive needs of Raft: the applied entries, their times, and a log that keeps them until they are archived.
//!
//! Followers keep them too, since any may lead next. They learn how far the archive is from the leader's [`Stamp`]s.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use openraft::async_runtime::watch::WatchReceiver as _;

use super::base::types::{log_id, term_of};
use super::base::wire;
use super::leadership::Leadership;
use super::storage::lineage::Lineage;
use super::storage::state_dir::StateDir;
use super::storage::{Replica, lineage};
use crate::state::apply::stamp::Stamp;
use crate::state::command::decode_header;
use crate::storage::log::{self, Entry, Log, LogId};
use crate::storage::meta;

/// A lineage, and the entry that it reaches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct History {
    pub(crate) lineage: Lineage,
    pub(crate) applied: LogId,
}

impl History {
    /// Whether one may be a prefix of the other.
    pub(crate) fn agrees_with(&self, other: &History) -> bool {
        let conflict =
            |a: &History, b: &History| a.lineage.conflict(Some(log_id(a.applied.term, a.applied.index)), &b.lineage);
        conflict(self, other).or(conflict(other, self)).is_none()
    }
}

#[derive(Clone)]
pub(crate) struct Feed {
    pub(super) replica: Arc<Replica>,
    pub(super) leadership: Arc<Leadership>,
    pub(super) lineage: Arc<lineage::Shared>,
    pub(super) log: Log,
    pub(super) state: Arc<StateDir>,
}

impl Feed {
    /// With `has_changes`, begins to stamp entries and to keep them. Reads one entry.
    pub(crate) fn enable(&self, has_changes: bool) {
        let state = self.log.state();
        self.keep_from(state.purged.map_or(0, |id| id.index + 1));
        let last = state.last.and_then(|id| self.read(id.index, id.index + 1, 0).ok()?.pop());
        self.set_archived(last.and_then(|entry| Stamp::of(&entry.payload)).map_or(0, |stamp| stamp.archived));
        self.replica.archiving.is_configured.store(true, Relaxed);
        self.replica.archiving.is_enabled.store(has_changes, Relaxed);
    }

    pub(crate) fn engine(&self) -> Arc<dyn crate::storage::engine::Engine> {
        self.state.engine()
    }

    /// Lets the entries before `next` go.
    pub(crate) fn keep_from(&self, next: u64) {
        self.replica.archiving.next.fetch_max(next, Relaxed);
    }

    pub(crate) fn set_archived(&self, end: u64) {
        self.replica.archiving.archived.fetch_max(end, Relaxed);
        self.keep_from(end);
    }

    /// The end of the newest segment that any leader is known to have uploaded, or 0.
    pub(crate) fn archived(&self) -> u64 {
        self.replica.archiving.archived.load(Relaxed)
    }

    /// Reads the newest entry's stamp, and returns the entry if it should have had one. Unless the disk `has_room`, no entry
    /// is kept for the archive. `revision` goes into later stamps.
    pub(crate) fn follow(&self, revision: i64, has_room: bool) -> Option<LogId> {
        self.replica.archiving.revision.store(revision, Relaxed);
        self.replica.archiving.lacks_room.store(!has_room, Relaxed);
        let applied = self.replica.applied();
        let mut newest = self.log.read_cached(applied.saturating_sub(1), applied, usize::MAX)?.pop()?;
        if let Some(stamp) = Stamp::of(&newest.payload) {
            self.set_archived(stamp.archived);
            return None;
        }
        let (_, count) = decode_header(&mut newest.payload).ok()?;
        (count > 0 && self.replica.stamps() && self.leading().is_none()).then_some(newest.id)
    }

    /// Says how this member fares with the destination, which decides whether it should lead.
    pub(crate) fn set_contact(&self, is_reachable: bool, is_lost: bool) {
        self.replica.archiving.is_reachable.store(is_reachable, Relaxed);
        self.replica.archiving.is_lost.store(is_lost, Relaxed);
    }

    /// The clock of the stamps.
    pub(crate) fn clock(&self) -> &crate::base::time::clock::Clock {
        &self.replica.archiving.clock
    }

    /// The term that this member leads.
    pub(crate) fn leading(&self) -> Option<u64> {
        *self.leadership.leading().borrow()
    }

    /// The index after the last applied entry, and the revision there. Blocks.
    pub(crate) fn position(&self) -> io::Result<(u64, i64)> {
        let engine = self.state.engine();
        let state = engine.snapshot();
        let end = meta::applied(&*state).map_err(io::Error::other)?.map_or(0, |(_, index)| index + 1);
        Ok((end, crate::state::mvcc::revision_of(&*state).map_err(io::Error::other)?))
    }

    /// As [`Log::read`].
    pub(crate) fn read(&self, from: u64, end: u64, bytes_max: usize) -> Result<Vec<Entry>, log::Error> {
        self.log.read(from, end, bytes_max)
    }

    pub(crate) fn history(&self) -> History {
        let known = self.lineage.lock();
        let (term, index) = known.applied.map_or((0, 0), |id| (term_of(&id), id.index()));
        History { lineage: known.own.clone(), applied: LogId { term, index } }
    }

    /// The index of the membership, if `--force-new-cluster` has set it.
    pub(crate) fn forced_at(&self) -> Option<u64> {
        let (term, index) =
            wire::membership_log_id(&self.replica.raft.server_metrics().borrow_watched().membership_config)?;
        self.history().lineage.begins_term(term, index).then_some(index)
    }
}
