//! The latest changes that a reader has got from the store, bounded in bytes.

use std::collections::VecDeque;

use tokio::time::Instant;

use crate::storage::backend::RawChange;
use crate::storage::{Error, Revision, Scope};

/// Bytes that are kept, besides the store's latest response.
const BYTES_MAX: usize = 4 << 20;
/// A read ends with the revision in which it passes so many bytes.
const READ_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Recent {
    /// All changes after this revision, and up to `position`, are here.
    low: Revision,
    pub(super) position: Revision,
    changes: VecDeque<RawChange>,
    bytes: usize,
    /// Bytes that have come since [`Recent::take_turnover`] was last true.
    turnover: usize,
    /// The store's latest progress, with the time of its arrival.
    pub(super) progress: Option<(Instant, Revision)>,
    /// Why nothing follows.
    pub(super) end: Option<Error>,
}

impl Recent {
    pub(super) fn after(start: Revision) -> Recent {
        Recent {
            low: start,
            position: start,
            changes: VecDeque::new(),
            bytes: 0,
            turnover: 0,
            progress: None,
            end: None,
        }
    }

    /// Whether all changes after `position` are here, or will come.
    pub(super) fn covers(&self, position: Revision) -> bool {
        self.low <= position
    }

    pub(super) fn push(&mut self, changes: Vec<RawChange>) {
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.changes.pop_front()
        {
            (self.low, self.bytes) = (oldest.revision, self.bytes - oldest.bytes());
        }
        let bytes: usize = changes.iter().map(RawChange::bytes).sum();
        self.bytes += bytes;
        self.turnover += bytes;
        self.position = changes.last().map_or(self.position, |last| last.revision);
        self.changes.extend(changes);
    }

    /// Whether subscriptions of quiet scopes have to move on now, before their position is pushed out.
    pub(super) fn take_turnover(&mut self) -> bool {
        let is_due = self.turnover >= BYTES_MAX / 8;
        if is_due {
            self.turnover = 0;
        }
        is_due
    }

    pub(super) fn progressed(&mut self, revision: Revision) {
        (self.position, self.progress) = (self.position.max(revision), Some((Instant::now(), revision)));
    }

    /// The next changes of `scope` after `position`, in whole revisions. Advances `position` past them.
    pub(super) fn read(&self, position: &mut Revision, scope: &Scope) -> Vec<RawChange> {
        let first = self.changes.partition_point(|change| change.revision <= *position);
        let (mut read, mut bytes) = (Vec::new(), 0);
        for change in self.changes.range(first..).filter(|change| scope.contains(change.key.as_str())) {
            if bytes >= READ_BYTES_MAX && change.revision > *position {
                return read;
            }
            (*position, bytes) = (change.revision, bytes + change.bytes());
            read.push(change.clone());
        }
        *position = self.position.max(*position);
        read
    }
}
