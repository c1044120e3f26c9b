//! The replicated table that applies each batch of clients' commands at most once, however often it is in the log.
//!
//! A member process numbers its batches, and the table has the last one that was applied of each process. Only a batch with the
//! record below is tracked: other entries reuse ids. The record has a log index that precedes all attempts, so a batch whose
//! process may have been evicted is recognized, and has no effect.
//!
//! ```text
//! 17 u8 | 8 u32 | since u64        big-endian; right after the commands, and not counted as one
//! ```

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use super::stamp::commands_length;
use crate::base::planted::{self, Bug};
use crate::state::command::{BatchId, decode_header, encode_header};
use crate::storage::engine::{self, Batch, Direction, Family, Snapshot};
pub(crate) use crate::storage::meta::BATCHES as TABLE;

/// Processes in the table. One more evicts the one that has been idle longest. Changing it needs a new cluster version.
const PROCESSES_MAX: usize = 1_024;

/// Key of the highest log index at which a batch of an evicted process was applied, u64.
const HORIZON: &[u8] = b"batch/horizon";
const TABLE_END: &[u8] = b"batch0";

/// The kind and the length of the record.
const HEAD: [u8; 5] = [17, 0, 0, 0, 8];
pub(crate) const RECORD_BYTES: usize = HEAD.len() + 8;

/// What all attempts of a tracked batch have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tracked {
    pub(crate) id: BatchId,
    /// No attempt is below this log index.
    pub(crate) since: u64,
}

impl Tracked {
    /// Adds the record to an entry that ends with its commands.
    pub(crate) fn add_to(self, entry: &mut BytesMut) {
        entry.put_slice(&HEAD);
        entry.put_u64(self.since);
    }

    /// `None` if the entry is not tracked, or malformed.
    pub(crate) fn of(entry: &Bytes) -> Option<Tracked> {
        let mut rest = entry.clone();
        let (id, count) = decode_header(&mut rest).ok()?;
        rest.advance(commands_length(&rest, count)?);
        Some(Tracked { id, since: Tracked::take(&mut rest)? })
    }

    /// Removes the record from what follows an entry's commands, and returns its index.
    pub(super) fn take(rest: &mut Bytes) -> Option<u64> {
        let since = rest.strip_prefix(&HEAD)?.try_get_u64().ok()?;
        rest.advance(RECORD_BYTES);
        Some(since)
    }

    /// An entry that records this batch as applied, and has no commands.
    pub(crate) fn without_commands(self) -> Bytes {
        let mut entry = BytesMut::new();
        encode_header(self.id, 0, &mut entry);
        self.add_to(&mut entry);
        entry.freeze()
    }
}

/// The last batch of a process that was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Last {
    batch: u64,
    index: u64,
}

/// The table, as of the last entry that was applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Batches {
    /// By member and boot.
    processes: BTreeMap<(u64, u64), Last>,
    horizon: u64,
}

impl Batches {
    pub(crate) fn load(snapshot: &dyn Snapshot) -> Result<Batches, engine::Error> {
        let mut batches = Batches::default();
        let mut is_intact = true;
        snapshot.scan(Family::Meta, TABLE, Some(TABLE_END), Direction::Ascending, &mut |key, value| {
            match (pair(&key[TABLE.len()..]), pair(value), <[u8; 8]>::try_from(value)) {
                (Some(process), Some((batch, index)), _) => {
                    _ = batches.processes.insert(process, Last { batch, index })
                }
                (_, _, Ok(horizon)) if key == HORIZON => batches.horizon = u64::from_be_bytes(horizon),
                _ => is_intact = false,
            }
            ControlFlow::Continue(())
        })?;
        let reason = "a record of the applied batches is malformed";
        if is_intact { Ok(batches) } else { Err(engine::Error::Io { operation: "read", reason: reason.to_owned() }) }
    }

    /// Whether the batch has no effect: it, or a later one of its process, was or may have been applied.
    pub(crate) fn skips(&self, Tracked { id, since }: Tracked) -> bool {
        let last = self.processes.get(&(id.member, id.boot));
        last.map_or(since <= self.horizon, |last| id.batch <= last.batch) && !planted::is(Bug::BatchAppliedAgain)
    }

    /// Returns whether the batch at `index` is to be applied, and records it if so.
    pub(crate) fn admit(&mut self, tracked: Tracked, index: u64, rows: &mut Batch) -> bool {
        if self.skips(tracked) {
            return false;
        }
        let BatchId { member, boot, batch } = tracked.id;
        rows.put(Family::Meta, key((member, boot)), [batch, index].map(u64::to_be_bytes).concat());
        self.processes.insert((member, boot), Last { batch, index });
        if self.processes.len() > PROCESSES_MAX {
            self.evict(rows);
        }
        true
    }

    /// Forgets the process that has been idle longest.
    pub(crate) fn evict(&mut self, rows: &mut Batch) {
        let Some((index, process)) = self.processes.iter().map(|(process, last)| (last.index, *process)).min() else {
            return;
        };
        self.processes.remove(&process);
        self.horizon = index;
        rows.delete(Family::Meta, key(process));
        rows.put(Family::Meta, HORIZON, index.to_be_bytes().to_vec());
    }
}

fn key((member, boot): (u64, u64)) -> Vec<u8> {
    [TABLE, &member.to_be_bytes(), &boot.to_be_bytes()].concat()
}

fn pair(mut bytes: &[u8]) -> Option<(u64, u64)> {
    (bytes.len() == 16).then(|| (bytes.get_u64(), bytes.get_u64()))
}

/// Removes the table.
pub(crate) fn clear(rows: &mut Batch) {
    rows.delete_range(Family::Meta, TABLE, TABLE_END);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::engine::Engine;
    use crate::storage::engine::mem::MemEngine;

    fn tracked(boot: u64, batch: u64, since: u64) -> Tracked {
        Tracked { id: BatchId { member: 1, boot, batch }, since }
    }

    #[test]
    fn a_full_table_evicts_idle_processes_and_never_applies_their_batches_again() {
        let engine = MemEngine::new();
        let mut rows = Batch::default();
        let mut batches = Batches::default();
        let end = PROCESSES_MAX as u64 + 10;
        for boot in 1..end {
            assert!(batches.admit(tracked(boot, 1, 2 * boot), 2 * boot, &mut rows));
            assert!(batches.admit(tracked(0, boot, 1), 2 * boot + 1, &mut rows), "a busy process stays");
        }
        assert_eq!(batches.processes.len(), PROCESSES_MAX);
        engine.write(rows).unwrap();
        assert_eq!(Batches::load(&*engine.snapshot()).unwrap(), batches);
        assert!((1..end).all(|boot| batches.skips(tracked(boot, 1, 2 * boot))));
        assert!(!batches.skips(tracked(1, 2, 2 * end)), "an evicted process goes on");
    }
}
