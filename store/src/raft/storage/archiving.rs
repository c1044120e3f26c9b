//! How far the archive is, for the stamps that a leader adds to entries and for the log's retention.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};

use bytes::Bytes;

use super::Replica;
use crate::base::time::Time;
use crate::base::time::clock::Clock;
use crate::state::apply::stamp::Stamp;
use crate::state::member::version;

/// Shared by the archive, the appender and the log's retention.
#[derive(Default)]
pub(crate) struct Archiving {
    pub(crate) is_configured: AtomicBool,
    /// Whether changes are archived, and not only backups.
    pub(crate) is_enabled: AtomicBool,
    pub(crate) lacks_room: AtomicBool,
    /// The destination has just responded. Only then does this member offer to lead in place of one that cannot archive.
    pub(crate) is_reachable: AtomicBool,
    /// It has been silent for so long that the other members would have noticed an outage of their own.
    pub(crate) is_lost: AtomicBool,
    /// The first entry that the archive may still need.
    pub(crate) next: AtomicU64,
    /// The end of the newest segment that is known to have been uploaded, or 0.
    pub(crate) archived: AtomicU64,
    pub(crate) revision: AtomicI64,
    pub(crate) clock: Clock,
}

impl Archiving {
    pub(crate) fn is_configured(&self) -> bool {
        self.is_configured.load(Relaxed)
    }

    /// Whether this member, as the leader, need not hand over for the archive's sake.
    pub(crate) fn can_go_on(&self) -> bool {
        self.is_configured() && !self.is_lost.load(Relaxed)
    }

    pub(crate) fn can_take_over(&self) -> bool {
        self.is_reachable.load(Relaxed)
    }

    /// The first entry that the log should keep.
    pub(crate) fn needed_from(&self) -> Option<u64> {
        (self.is_enabled.load(Relaxed) && !self.lacks_room.load(Relaxed)).then(|| self.next.load(Relaxed))
    }
}

impl Replica {
    pub(crate) fn stamps(&self) -> bool {
        self.archiving.is_enabled.load(Relaxed) && self.cluster_version() >= version::STAMPS
    }

    /// The entry as the leader appends it.
    pub(crate) fn stamped(&self, entry: &Bytes) -> Bytes {
        if !self.stamps() {
            return entry.clone();
        }
        Stamp {
            time: self.archiving.clock.corrected(Time::now()),
            archived: self.archiving.archived.load(Relaxed),
            revision: self.archiving.revision.load(Relaxed),
        }
        .add_to(entry)
    }
}
