//! The jumps of the revision: ranges that this history skips, because a history that was lost may have used them.
//!
//! A jump changes no key, so the store is the same at both of its ends. The revisions between them count as compacted.

use std::sync::Arc;

use bytes::Bytes;

use super::error::Error;
use super::live::Live as _;
use super::revision::State;
use super::writer::Group;
use crate::state::watch::RevisionEvents;
use crate::storage::engine::{self, Batch, Family, schema};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Jump {
    from: i64,
    to: i64,
}

/// The record [`schema::META_JUMPS`]: both ends of each jump as i64, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Jumps(Arc<[Jump]>);

impl Jumps {
    pub(crate) fn load(meta: impl FnOnce(&[u8]) -> Result<Option<Bytes>, engine::Error>) -> Result<Jumps, Error> {
        let record = meta(schema::META_JUMPS)?.unwrap_or_default();
        Jumps::decode(&record).ok_or_else(|| Error::undecodable(Family::Meta, schema::META_JUMPS))
    }

    pub(crate) fn decode(record: &[u8]) -> Option<Jumps> {
        let (numbers, []) = record.as_chunks() else { return None };
        let numbers: Vec<i64> = numbers.iter().copied().map(i64::from_be_bytes).collect();
        let (pairs, []) = numbers.as_chunks() else { return None };
        let is_valid = numbers.is_sorted() && pairs.iter().all(|[from, to]| 0 < *from && from < to && *to < i64::MAX);
        is_valid.then(|| Jumps(pairs.iter().map(|&[from, to]| Jump { from, to }).collect()))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        self.0.iter().flat_map(|jump| [jump.from, jump.to]).flat_map(i64::to_be_bytes).collect()
    }

    pub(super) fn save(&self, batch: &mut Batch) {
        if !self.0.is_empty() {
            batch.put(Family::Meta, schema::META_JUMPS, self.encode());
        }
    }

    pub(super) fn with(&self, from: i64, to: i64) -> Jumps {
        Jumps(self.0.iter().copied().chain([Jump { from, to }]).collect())
    }

    /// Those that the store had made when it was at `revision`.
    pub(crate) fn until(&self, revision: i64) -> Jumps {
        Jumps(self.0.iter().copied().filter(|jump| jump.to <= revision).collect())
    }

    /// The end of the newest jump.
    pub(crate) fn last_end(&self) -> Option<i64> {
        self.0.last().map(|jump| jump.to)
    }

    /// Whether the store never had `revision`.
    pub(crate) fn skips(&self, revision: i64) -> bool {
        self.0.iter().any(|jump| jump.from < revision && revision < jump.to)
    }

    /// The end of the jump, if a watch from `start` continues a history that was lost. One from the revision after the jump's
    /// beginning does not.
    pub(super) fn overtakes_watch(&self, start: i64) -> Option<i64> {
        self.0.iter().find(|jump| jump.from + 1 < start && start < jump.to).map(|jump| jump.to)
    }

    /// The oldest revision at which the store was as it is at `revision`.
    pub(crate) fn origin(&self, revision: i64) -> i64 {
        self.0.iter().rfold(revision, |revision, jump| if jump.to == revision { jump.from } else { revision })
    }

    /// The revision of the first change after `revision`.
    pub(crate) fn next_change(&self, revision: i64) -> i64 {
        let past = |next: i64, jump: &Jump| if jump.from < next && next <= jump.to { jump.to + 1 } else { next };
        self.0.iter().fold(revision.saturating_add(1), past)
    }
}

impl Group<'_> {
    /// Raises the revision to `to` without changing a key. Does nothing if the store is there already.
    pub(crate) fn jump(&mut self, to: i64) -> Result<(), Error> {
        let State { revision, account, .. } = *self.state();
        if to <= revision {
            return Ok(());
        }
        let jumps = self.overlaid().jumps()?.with(revision, to);
        jumps.save(&mut self.group.batch);
        self.group.jumps = Some(jumps);
        self.state_mut().revision = to;
        self.group.accounts.push((account.written, account.live));
        self.group.events.push(RevisionEvents { revision: to, events: Vec::new() });
        Ok(())
    }
}
