//! What the archive needs of Raft: the applied entries, their times, and a log that keeps them until they are archived.
//!
//! Followers keep them too, since any may lead next. They learn how far the archive is from the leader's [`Stamp`]s.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver as _;

use super::state_dir::StateDir;
use super::types::{log_id, term_of};
use super::{Lineage, Node, wire};
use crate::apply::meta;
use crate::apply::stamp::Stamp;
use crate::archive::Time;
use crate::log::{self, Entry, Log, LogId};
use crate::member::version;

/// Shared by the archive, the appender and the log's retention.
#[derive(Default)]
pub(super) struct Archiving {
    is_enabled: AtomicBool,
    lacks_room: AtomicBool,
    /// The first entry that is not known to be archived.
    next: AtomicU64,
}

impl Archiving {
    /// The first entry that the log should keep.
    pub(super) fn needed_from(&self) -> Option<u64> {
        (self.is_enabled.load(Relaxed) && !self.lacks_room.load(Relaxed)).then(|| self.next.load(Relaxed))
    }
}

impl Node {
    /// The entry as the leader appends it.
    pub(super) fn stamped(&self, entry: &Bytes) -> Bytes {
        if !self.archiving.is_enabled.load(Relaxed) || self.cluster_version() < version::STAMPS {
            return entry.clone();
        }
        Stamp { time: Time::now(), archived: self.archiving.next.load(Relaxed) }.add_to(entry)
    }
}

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
    pub(super) node: Arc<Node>,
    pub(super) log: Log,
    pub(super) state: Arc<StateDir>,
}

impl Feed {
    /// Begins to stamp entries, and keeps the whole log until more is known.
    pub(crate) fn enable(&self) {
        self.archived(self.log.state().purged.map_or(0, |id| id.index + 1));
        self.node.archiving.is_enabled.store(true, Relaxed);
    }

    /// Lets the entries before `next` go.
    pub(crate) fn archived(&self, next: u64) {
        self.node.archiving.next.fetch_max(next, Relaxed);
    }

    /// Reads the newest stamp. Unless the disk `has_room`, no entry is kept for the archive.
    pub(crate) fn follow(&self, has_room: bool) {
        self.node.archiving.lacks_room.store(!has_room, Relaxed);
        let applied = self.node.applied();
        let newest = self.log.read_cached(applied.saturating_sub(1), applied, usize::MAX).unwrap_or_default();
        newest.iter().filter_map(|entry| Stamp::of(&entry.payload)).for_each(|stamp| self.archived(stamp.archived));
    }

    /// The term that this member leads.
    pub(crate) fn leading(&self) -> Option<u64> {
        *self.node.leading().borrow()
    }

    /// The index after the last applied entry, and the revision there. Blocks.
    pub(crate) fn position(&self) -> io::Result<(u64, i64)> {
        let engine = self.state.engine();
        let state = engine.snapshot();
        let end = meta::applied(&*state).map_err(io::Error::other)?.map_or(0, |(_, index)| index + 1);
        Ok((end, crate::mvcc::revision_of(&*state).map_err(io::Error::other)?))
    }

    /// As [`Log::read`].
    pub(crate) fn read(&self, from: u64, end: u64, bytes_max: usize) -> Result<Vec<Entry>, log::Error> {
        self.log.read(from, end, bytes_max)
    }

    pub(crate) fn history(&self) -> History {
        let known = self.node.peers().lineage().lock();
        let (term, index) = known.applied.map_or((0, 0), |id| (term_of(&id), id.index()));
        History { lineage: known.own.clone(), applied: LogId { term, index } }
    }

    /// The index of the membership, if `--force-new-cluster` has set it.
    pub(crate) fn forced_at(&self) -> Option<u64> {
        let (term, index) =
            wire::membership_log_id(&self.node.raft().server_metrics().borrow_watched().membership_config)?;
        self.history().lineage.begins_term(term, index).then_some(index)
    }
}
