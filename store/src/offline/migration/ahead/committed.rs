//! Picks the committed entries out of the records of a growing WAL, in which a later record can replace an entry.

use std::collections::VecDeque;

use fairlead_etcdfile::raftpb::Entry;
use fairlead_etcdfile::wal::{Position, Written};

use crate::offline::migration::Error;
use crate::offline::migration::replica::{Provenance, digest};

/// Bytes of entries that may wait for their commit.
const PENDING_BYTES_MAX: usize = 512 << 20;

/// The reader must begin at or before the record of the entry or snapshot at `start`.
pub(super) struct Committed {
    /// The last entry that has been released, or that the state began with.
    released: Position,
    expected: Provenance,
    /// Whether the newest record at the index of `released` is that entry.
    is_anchored: bool,
    pending: VecDeque<Entry>,
    pending_bytes: usize,
}

impl Committed {
    pub(super) fn after(start: Position, expected: Provenance) -> Committed {
        let is_anchored = start.index == 0;
        Committed { released: start, expected, is_anchored, pending: VecDeque::new(), pending_bytes: 0 }
    }

    /// The index of the last entry, committed or not; 0 until the first one has been found.
    pub(super) fn last_index(&self) -> u64 {
        if self.is_anchored { self.released.index + self.pending.len() as u64 } else { 0 }
    }

    /// Takes the next record, and adds the entries that it commits to `out`.
    pub(super) fn push(&mut self, record: Written, out: &mut Vec<Entry>) -> Result<(), Error> {
        let problem = match record {
            Written::Owner(it) if self.expected.owner != Some((it.cluster, it.member)) => {
                "the WAL belongs to another member or cluster".to_owned()
            }
            Written::Entry(entry) if entry.index <= self.released.index => {
                let is_same = self.expected.digest.is_none_or(|expected| expected == digest(&entry));
                self.is_anchored = is_same && Position { index: entry.index, term: entry.term } == self.released;
                self.truncate(0);
                return Ok(());
            }
            Written::Entry(entry) if self.is_anchored && entry.index <= self.last_index() + 1 => {
                self.truncate((entry.index - self.released.index - 1) as usize);
                self.pending_bytes += entry.data.len() + size_of::<Entry>();
                self.pending.push_back(entry);
                if self.pending_bytes <= PENDING_BYTES_MAX {
                    return Ok(());
                }
                "more than 512 MiB of entries are not committed".to_owned()
            }
            // An earlier branch of the log, unless a commit follows.
            Written::Entry(_) if !self.is_anchored => return Ok(()),
            Written::Entry(entry) => format!("the entries before {} are not in the WAL", entry.index),
            Written::Snapshot(at) if at.index == self.released.index => {
                let was_sent = !self.is_anchored && self.expected.digest.is_none();
                self.is_anchored = at == self.released && (self.is_anchored || was_sent);
                return Ok(());
            }
            Written::Snapshot(at) if at.index > self.released.index && self.term_at(at.index) != Some(at.term) => {
                format!("etcd has received a snapshot at entry {} from its leader", at.index)
            }
            Written::State(state) if state.commit > self.released.index => {
                if state.commit <= self.last_index() {
                    self.release((state.commit - self.released.index) as usize, out);
                    return Ok(());
                }
                format!("the WAL does not lead from converted entry {} to {}", self.released.index, state.commit)
            }
            _ => return Ok(()),
        };
        Err(Error::Invalid(problem))
    }

    fn term_at(&self, index: u64) -> Option<u64> {
        self.pending.get(usize::try_from(index - self.released.index - 1).ok()?).map(|entry| entry.term)
    }

    fn truncate(&mut self, kept: usize) {
        self.pending_bytes -= self.pending.drain(kept..).map(|it| it.data.len() + size_of::<Entry>()).sum::<usize>();
    }

    fn release(&mut self, count: usize, out: &mut Vec<Entry>) {
        for entry in self.pending.drain(..count) {
            self.pending_bytes -= entry.data.len() + size_of::<Entry>();
            self.released = Position { index: entry.index, term: entry.term };
            self.expected.digest = Some(digest(&entry));
            out.push(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_etcdfile::raftpb::HardState;

    use super::*;

    /// Records such as `e3.1` (entry 3 of term 1), `x3.1` (with other contents), `s3.1` (a snapshot) and `c3.0` (a commit),
    /// after a state at entry 2 of term 1.
    fn released(records: &str) -> Option<String> {
        let expected = Provenance { digest: Some(digest(&Entry::default())), ..Provenance::default() };
        let (mut committed, mut out) = (Committed::after(Position { index: 2, term: 1 }, expected), Vec::new());
        for text in records.split(' ') {
            let (index, term) = text[1..].split_once('.').unwrap();
            let (index, term) = (index.parse().unwrap(), term.parse().unwrap());
            let record = match &text[..1] {
                "e" => Written::Entry(Entry { index, term, ..Entry::default() }),
                "x" => Written::Entry(Entry { index, term, kind: 0, data: "x".into() }),
                "s" => Written::Snapshot(Position { index, term }),
                _ => Written::State(HardState { commit: index, ..HardState::default() }),
            };
            committed.push(record, &mut out).ok()?;
        }
        Some(out.iter().map(|entry| format!("e{}.{}", entry.index, entry.term)).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn only_committed_entries_that_continue_the_state_are_released() {
        for (records, expected) in [
            ("e1.1 e2.1 e3.1 e4.1 c3.0", Some("e3.1")),
            ("e2.1 e3.1 e4.1 e3.2 c3.0 s3.2 e4.2 c4.0", Some("e3.2 e4.2")),
            ("e2.0 e3.0 e2.1 e3.1 c3.0", Some("e3.1")),
            ("e2.2 e3.2 c3.0", None),
            ("x2.1 s2.1 e3.1 c3.0", None),
            ("e3.1 c3.0", None),
            ("e2.1 e3.1 e5.1", None),
            ("e2.1 e3.1 c9.0", None),
            ("e2.1 e3.1 s3.2", None),
            ("e2.1 e3.1 s9.1", None),
            ("e2.1 e3.1 c3.0 e3.2 e4.2 c4.0", None),
        ] {
            assert_eq!(released(records).as_deref(), expected, "{records}");
        }
    }
}
