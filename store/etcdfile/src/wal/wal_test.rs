//! Replaced entries, snapshots, torn tails and damage. The process tests read logs that etcd wrote.

use super::*;
use crate::fuzzing;

const OWNER: Owner = Owner { member: 1, cluster: 2 };

#[derive(Clone, Default)]
struct Log {
    files: Vec<Vec<u8>>,
    crc: u32,
}

impl Log {
    fn new() -> Log {
        Log::default().cut()
    }

    fn cut(mut self) -> Log {
        self.files.push(Vec::new());
        self.record(CRC_RECORD, ()).record(METADATA_RECORD, OWNER)
    }

    fn record(mut self, kind: i64, message: impl Message) -> Log {
        append_record(self.files.last_mut().unwrap(), &mut self.crc, kind, &message.encode_to_vec());
        self
    }

    fn entries(self, term: u64, indexes: std::ops::RangeInclusive<u64>) -> Log {
        let entry = |index| Entry { kind: 0, term, index, data: vec![7; 600 + index as usize].into() };
        indexes.fold(self, |log, index| log.record(ENTRY_RECORD, entry(index)))
    }

    fn read(&self) -> Result<Wal, Error> {
        Wal::read(self.files.iter().map(|file| Segment::Memory(file.clone().into())).collect())
    }
}

fn after(wal: &Wal, index: u64) -> Result<Vec<(u64, u64)>, Error> {
    wal.entries_after(index)?.map(|entry| entry.map(|entry| (entry.term, entry.index))).collect()
}

#[test]
fn rewritten_index_replaces_the_suffix_across_files() {
    let state = HardState { term: 3, vote: 9, commit: 2 };
    let log = Log::new().entries(1, 1..=6).cut().entries(2, 4..=5).entries(3, 3..=3).entries(3, 3..=4);
    let wal = log.record(STATE_RECORD, state).read().unwrap();
    assert_eq!(after(&wal, 1).unwrap(), [(1, 2), (3, 3), (3, 4)]);
    assert_eq!(after(&wal, 4).unwrap(), []);
    assert_eq!((wal.owner, wal.hard_state, wal.last_index(), wal.torn), (OWNER, state, 4, false));
    assert_eq!([2, 3, 5].map(|index| wal.term_at(index)), [Some(1), Some(3), None]);
}

#[test]
fn snapshot_from_the_leader_replaces_conflicting_entries_and_leaves_a_gap() {
    let snapshot = |index, term| Log::new().entries(1, 1..=5).record(SNAPSHOT_RECORD, Position { index, term });
    assert_eq!(after(&snapshot(4, 1).read().unwrap(), 4).unwrap(), [(1, 5)]);
    assert_eq!(after(&snapshot(4, 2).read().unwrap(), 4).unwrap(), []);
    let wal = snapshot(9, 2).entries(2, 10..=10).read().unwrap();
    assert_eq!((after(&wal, 9).unwrap(), wal.term_at(9)), (vec![(2, 10)], Some(2)));
    assert!(after(&wal, 4).unwrap_err().to_string().contains("entries before this one are missing"));
}

#[test]
fn torn_record_is_ignored_in_the_last_file_only() {
    let whole = Log::new().entries(1, 1..=2).files[0].len();
    let log = Log::new().entries(1, 1..=3);
    let mut cut = log.clone();
    cut.files[0].truncate(whole + 100);
    let mut zeroed = log.clone();
    zeroed.files[0].truncate(whole.next_multiple_of(512));
    zeroed.files[0].resize(8192, 0);
    for torn in [cut, zeroed] {
        let wal = torn.read().unwrap();
        assert_eq!((after(&wal, 0).unwrap().len(), wal.torn), (2, true));
        assert!(torn.cut().read().is_err());
    }
}

#[test]
fn blank_sector_before_later_entries_is_damage() {
    let second_entry = Log::new().entries(1, 1..=1).files[0].len();
    for start in [second_entry, second_entry.next_multiple_of(512)] {
        let mut log = Log::new().entries(1, 1..=5);
        log.files[0][start..start + 512].fill(0);
        assert!(log.read().err().unwrap().to_string().contains("data follows a blank sector"));
    }
}

#[test]
fn flipped_bit_loses_no_entry_unnoticed() {
    let mut log = Log::new().entries(1, 1..=2).record(STATE_RECORD, HardState { term: 1, vote: 1, commit: 2 });
    let used = log.files[0].len();
    log.files[0].resize(8192, 0);
    let first_entry = Log::new().files[0].len();
    let frame_bits = (first_entry * 8..(first_entry + 8) * 8).map(|bit| (bit / 8, bit % 8));
    for (at, bit) in frame_bits.chain((first_entry + 10..used).map(|at| (at, at % 8))) {
        let mut damaged = log.clone();
        damaged.files[0][at] ^= 1 << bit;
        // Padding has no checksum.
        assert!(damaged.read().map_or(true, |wal| wal.last_index() == 2), "byte {at}, bit {bit}");
    }
    fuzzing::wal(&log.files[0]);
}

#[test]
fn missing_file_or_record_breaks_the_chain() {
    let mut log = Log::new().entries(1, 1..=1).cut().entries(1, 2..=2).cut();
    let directory = tempfile::tempdir().unwrap();
    let path = |sequence: usize| directory.path().join(format!("{sequence:016x}-{sequence:016x}.wal"));
    std::fs::write(directory.path().join("0.tmp"), "allocated in advance").unwrap();
    log.files.iter().enumerate().for_each(|(sequence, file)| std::fs::write(path(sequence), file).unwrap());
    assert_eq!(Wal::open(directory.path()).unwrap().last_index(), 2);
    std::fs::remove_file(path(1)).unwrap();
    assert!(Wal::open(directory.path()).err().unwrap().to_string().contains("the file before it is missing"));
    log.files.remove(0);
    assert_eq!(after(&log.read().unwrap(), 1).unwrap(), [(1, 2)], "etcd deletes the oldest files");
    log.files[0].truncate(Log::new().files[0].len() + 8);
    assert!(log.read().is_err());
}

#[test]
fn entries_are_found_from_any_file_and_a_gap_bounds_the_earlier_ones() {
    let log = Log::new().entries(1, 1..=3).cut().cut().entries(1, 4..=5).entries(2, 5..=6).cut().entries(2, 9..=10);
    let wal = log.read().unwrap();
    for index in [0, 1, 2, 3, 4, 5, 8, 9] {
        assert_eq!(wal.entries_after(index).unwrap().next().unwrap().unwrap().index, index + 1);
    }
    assert_eq!([0, 1, 6, 7, 10, 11].map(|at| wal.first_without_gap(at)), [None, Some(1), Some(1), None, Some(9), None]);
}

#[test]
fn tail_returns_each_record_once_however_the_writes_are_cut() {
    let log = Log::new().entries(1, 1..=3).cut().entries(1, 4..=6);
    let directory = tempfile::tempdir().unwrap();
    let paths = ["0-0.wal", "1-4.wal"].map(|name| directory.path().join(name));
    std::fs::write(&paths[0], "").unwrap();
    let (mut tail, mut indexes) = (Tail::open(directory.path(), 1).unwrap(), Vec::new());
    for (path, file) in paths.iter().zip(&log.files) {
        for written in (0..file.len()).step_by(97).chain([file.len()]) {
            std::fs::write(path, [&file[..written], &vec![0; 4096 - written]].concat()).unwrap();
            for record in tail.read(usize::MAX).unwrap() {
                indexes.extend(if let Written::Entry(entry) = record { Some(entry.index) } else { None });
            }
        }
    }
    assert_eq!((indexes, tail.is_at_end()), (vec![1, 2, 3, 4, 5, 6], true));
    assert_eq!([3, 4].map(|index| file_with(directory.path(), index).unwrap()), [Some(0), Some(1)]);
    let mut behind = Tail::open(directory.path(), 3).unwrap();
    std::fs::remove_file(&paths[0]).unwrap();
    assert!(behind.read(1).is_err() && Tail::open(directory.path(), 3).is_err());
}
