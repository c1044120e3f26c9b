//! etcd's write-ahead log: a directory of `SEQUENCE-INDEX.wal` files that are only ever appended to.
//!
//! An entry whose index was written before replaces that entry and all later ones. So the log is read twice: [`Wal::open`]
//! verifies it and notes the replacements, and [`Wal::entries_after`] yields the entries that remain.

mod frames;
mod tail;
#[cfg(test)]
mod wal_test;

use std::path::{Path, PathBuf};

use prost::Message;

pub(crate) use self::frames::Segment;
use self::frames::{CRC_RECORD, Frames, Record};
pub use self::tail::{Tail, Written};
use crate::Error;
use crate::raftpb::{Entry, HardState};

const METADATA_RECORD: i64 = 1;
const ENTRY_RECORD: i64 = 2;
const STATE_RECORD: i64 = 3;
const SNAPSHOT_RECORD: i64 = 5;

/// The member that wrote a log.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Owner {
    /// The member's id.
    #[prost(uint64, tag = "1")]
    pub member: u64,
    /// The cluster's id.
    #[prost(uint64, tag = "2")]
    pub cluster: u64,
}

/// A position in the Raft log.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Position {
    /// The entry's index.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The entry's term.
    #[prost(uint64, tag = "2")]
    pub term: u64,
}

/// Consecutive entries of one term.
struct Run {
    first: u64,
    last: u64,
    term: u64,
    /// How many entry records precede its first one in the files.
    ordinal: u64,
}

/// A verified log.
pub struct Wal {
    segments: Vec<Segment>,
    /// For each file, how many entry records precede it.
    ordinals: Vec<u64>,
    /// The entries that were not replaced, by index. A snapshot from the leader leaves a gap.
    runs: Vec<Run>,
    /// The member and cluster that it belongs to.
    pub owner: Owner,
    /// The newest term, vote and commit index.
    pub hard_state: HardState,
    /// The snapshots that it mentions, oldest first. A log that is complete from its first entry has one at index 0.
    pub snapshots: Vec<Position>,
    /// Whether it ends with a record that a crash interrupted, which is ignored.
    pub torn: bool,
}

/// The log files in `directory`, oldest first, each with its sequence number.
///
/// # Errors
/// [`Error::Io`].
pub fn files(directory: &Path) -> Result<Vec<(u64, PathBuf)>, Error> {
    let sequence = |name: &str| {
        let (sequence, index) = name.strip_suffix(".wal")?.split_once('-')?;
        u64::from_str_radix(index, 16).and(u64::from_str_radix(sequence, 16)).ok()
    };
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        found.extend(entry.file_name().to_str().and_then(sequence).map(|sequence| (sequence, entry.path())));
    }
    found.sort();
    Ok(found)
}

/// The sequence number of the file in `directory` from which on the entry `index` is written. `None` if it has been purged.
///
/// # Errors
/// [`Error::Io`].
pub fn file_with(directory: &Path, index: u64) -> Result<Option<u64>, Error> {
    let first_index = |path: &Path| u64::from_str_radix(path.file_stem()?.to_str()?.split_once('-')?.1, 16).ok();
    let found = files(directory)?.into_iter().rfind(|(_, path)| first_index(path).is_some_and(|first| first <= index));
    Ok(found.map(|(sequence, _)| sequence))
}

fn segments(directory: &Path, first: u64) -> Result<Vec<Segment>, Error> {
    let mut files = files(directory)?;
    files.retain(|(sequence, _)| *sequence >= first);
    if let Some(pair) = files.windows(2).find(|pair| pair[1].0 - pair[0].0 != 1) {
        return Err(Segment::File(pair[1].1.clone()).damaged(0, "the file before it is missing"));
    }
    Ok(files.into_iter().map(|(_, path)| Segment::File(path)).collect())
}

impl Wal {
    /// Reads and verifies the log in `directory`.
    ///
    /// # Errors
    /// [`Error::Wal`], [`Error::Foreign`], [`Error::Io`].
    pub fn open(directory: &Path) -> Result<Wal, Error> {
        Wal::open_from(directory, 0)
    }

    /// Like [`Wal::open`], as if the files with a sequence number below `first` had been purged.
    ///
    /// # Errors
    /// As [`Wal::open`].
    pub fn open_from(directory: &Path, first: u64) -> Result<Wal, Error> {
        Wal::read(segments(directory, first)?)
    }

    /// Like [`Wal::open`], while etcd may be writing. The newest file ends before its first invalid record.
    ///
    /// # Errors
    /// As [`Wal::open`].
    pub fn open_growing(directory: &Path) -> Result<Wal, Error> {
        Wal::scan(segments(directory, 0)?, true)
    }

    pub(crate) fn read(segments: Vec<Segment>) -> Result<Wal, Error> {
        Wal::scan(segments, false)
    }

    fn scan(segments: Vec<Segment>, is_growing: bool) -> Result<Wal, Error> {
        let (mut runs, mut snapshots, mut ordinal) = (Vec::new(), Vec::new(), 0);
        let (mut owner, mut hard_state) = (None, HardState::default());
        let (mut frames, mut ordinals) = (Frames::new(&segments)?.growing(is_growing), vec![0]);
        while let Some(record) = frames.next()? {
            ordinals.resize(segments.len() + 1 - frames.files_left(), ordinal);
            match record.kind {
                CRC_RECORD => {}
                METADATA_RECORD => {
                    let found: Owner = decode(record, &frames)?;
                    if owner.replace(found).is_some_and(|earlier| earlier != found) {
                        return Err(frames.damaged("it belongs to another member than the files before it"));
                    }
                }
                ENTRY_RECORD => {
                    let Entry { index, term, .. } = decode(record, &frames)?;
                    if index == 0 {
                        return Err(frames.damaged("an entry has no index"));
                    }
                    truncate(&mut runs, index);
                    extend(&mut runs, Run { first: index, last: index, term, ordinal });
                    ordinal += 1;
                }
                STATE_RECORD => hard_state = decode(record, &frames)?,
                SNAPSHOT_RECORD => {
                    let at: Position = decode(record, &frames)?;
                    // A snapshot from the leader replaces the entries that conflict with it.
                    if term_in(&runs, at.index).is_some_and(|term| term != at.term) {
                        truncate(&mut runs, at.index);
                    }
                    snapshots.push(at);
                }
                _ => return Err(frames.damaged("a record has an unknown type")),
            }
        }
        let (owner, torn) = (owner.ok_or_else(|| frames.damaged("the log names no member"))?, frames.torn);
        Ok(Wal { segments, ordinals, runs, owner, hard_state, snapshots, torn })
    }

    /// The index of the last entry, or 0.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        self.runs.last().map_or(0, |run| run.last)
    }

    /// The term of the entry or the snapshot at `index`.
    #[must_use]
    pub fn term_at(&self, index: u64) -> Option<u64> {
        let snapshot = self.snapshots.iter().rfind(|at| at.index == index);
        snapshot.map(|at| at.term).or_else(|| term_in(&self.runs, index))
    }

    /// The lowest index from which on the log has every entry up to `index`. `None` if it lacks that one.
    #[must_use]
    pub fn first_without_gap(&self, index: u64) -> Option<u64> {
        let (last, earlier) = self.runs[..self.runs.partition_point(|run| run.first <= index)].split_last()?;
        let extend = |first: u64, run: &Run| if run.last + 1 == first { run.first } else { first };
        (last.last >= index).then(|| earlier.iter().rev().fold(last.first, extend))
    }

    /// The entries above `index`, without a gap. A missing one is an error, with which the iteration ends.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn entries_after(&self, index: u64) -> Result<Entries<'_>, Error> {
        let runs = &self.runs[self.runs.partition_point(|run| run.last <= index)..];
        let wanted = runs.first().map_or(0, |run| run.ordinal + (index + 1).saturating_sub(run.first));
        let file = self.ordinals.partition_point(|before| *before <= wanted) - 1;
        Ok(Entries {
            frames: Frames::new(&self.segments[file..])?,
            runs,
            previous: index,
            ordinal: self.ordinals[file],
        })
    }
}

fn decode<M: Message + Default>(record: Record, frames: &Frames<'_>) -> Result<M, Error> {
    M::decode(record.data).map_err(|_| frames.damaged("a record does not decode"))
}

/// Drops the entries from `index` on.
fn truncate(runs: &mut Vec<Run>, index: u64) {
    runs.truncate(runs.partition_point(|run| run.first < index));
    if let Some(run) = runs.last_mut() {
        run.last = run.last.min(index - 1);
    }
}

fn extend(runs: &mut Vec<Run>, entry: Run) {
    let continues = |run: &&mut Run| {
        run.term == entry.term && run.last + 1 == entry.first && entry.ordinal - run.ordinal == entry.first - run.first
    };
    match runs.last_mut().filter(continues) {
        Some(run) => run.last = entry.last,
        None => runs.push(entry),
    }
}

fn term_in(runs: &[Run], index: u64) -> Option<u64> {
    runs.get(runs.partition_point(|run| run.last < index)).filter(|run| run.first <= index).map(|run| run.term)
}

/// Consecutive entries of a [`Wal`].
pub struct Entries<'a> {
    frames: Frames<'a>,
    /// Those with entries still to be yielded.
    runs: &'a [Run],
    previous: u64,
    /// How many entry records have been read.
    ordinal: u64,
}

impl Entries<'_> {
    fn read(&mut self, run: &Run) -> Result<Entry, Error> {
        let index = run.first.max(self.previous + 1);
        let wanted = run.ordinal + (index - run.first);
        while let Some(record) = self.frames.next()? {
            if record.kind != ENTRY_RECORD {
                continue;
            }
            self.ordinal += 1;
            if self.ordinal > wanted {
                if index != self.previous + 1 {
                    return Err(self.frames.damaged("the entries before this one are missing"));
                }
                self.previous = index;
                return decode(record, &self.frames);
            }
        }
        Err(self.frames.damaged("the file changed while it was read"))
    }
}

impl Iterator for Entries<'_> {
    type Item = Result<Entry, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let (run, later) = self.runs.split_first()?;
        let entry = self.read(run);
        if entry.is_err() {
            self.runs = &[];
        } else if self.previous == run.last {
            self.runs = later;
        }
        Some(entry)
    }
}

/// Appends a frame to `file` and continues `crc` over it.
#[cfg(any(test, fuzzing))]
pub(crate) fn append_record(file: &mut Vec<u8>, crc: &mut u32, kind: i64, data: &[u8]) {
    *crc = crc32c::crc32c_append(*crc, data);
    let record = Record { kind, crc: *crc, data: data.to_vec().into() }.encode_to_vec();
    let padding = record.len().next_multiple_of(8) - record.len();
    let flags = if padding == 0 { 0 } else { (0x80 | padding as u64) << 56 };
    file.extend((record.len() as u64 | flags).to_le_bytes());
    file.extend(record);
    file.resize(file.len() + padding, 0);
}
