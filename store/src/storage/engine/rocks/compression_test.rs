//! The switch to zstd on a real database, judged by the size of its tables.

use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::storage::engine::Engine;
use crate::storage::engine::holds::Holds;
use crate::storage::engine::rocks::{Config, RocksEngine, copy_as_crashed};
use crate::storage::meta::CLUSTER_VERSION;

const ROWS: u32 = 1_000;
const VALUE_BYTES: usize = 5_000;
const RAW_BYTES: u64 = ROWS as u64 * VALUE_BYTES as u64;

/// Values that share nearly everything, but have no repetition in themselves.
fn value(row: u32) -> Bytes {
    let mut value = vec![0; VALUE_BYTES];
    StdRng::seed_from_u64(u64::from(row % 3)).fill(&mut value[..]);
    value[..4].copy_from_slice(&row.to_be_bytes());
    value.into()
}

fn open(directory: &Path) -> RocksEngine {
    RocksEngine::open(directory, &Config::default()).unwrap()
}

fn put_meta(engine: &RocksEngine, key: &'static [u8], value: &[u8]) {
    let mut batch = Batch::default();
    batch.put(Family::Meta, key, value.to_vec());
    engine.write(batch).unwrap();
}

fn random_value(row: u32) -> Bytes {
    let mut value = vec![0; VALUE_BYTES];
    StdRng::seed_from_u64(u64::from(row) + 3).fill(&mut value[..]);
    value.into()
}

fn write(engine: &RocksEngine, first: u32, value: fn(u32) -> Bytes) {
    let mut batch = Batch::default();
    (first..first + ROWS).for_each(|row| batch.put(Family::Base, row.to_be_bytes().to_vec(), value(row)));
    engine.write(batch).unwrap();
}

/// Flushes the rows from `first` on.
fn fill(engine: &RocksEngine, first: u32) {
    write(engine, first, value);
    engine.flush().unwrap();
    engine.compress_soon();
}

fn open_compressed(directory: &Path) -> RocksEngine {
    put_meta(&open(directory), schema::META_FORMAT, schema::FORMAT_4);
    open(directory)
}

/// Ends the engine's own thread, which would adapt to the real disk and merge when it likes.
fn without_thread(mut engine: RocksEngine) -> RocksEngine {
    (engine.wishes, engine.holds) = (None, Holds::new(drop));
    engine.compactor.take().unwrap().join().unwrap();
    engine
}

fn assert_whole(engine: &RocksEngine, rows: u32) {
    for row in 0..rows {
        assert_eq!(engine.get(Family::Base, &row.to_be_bytes()).unwrap(), Some(value(row)));
    }
}

fn format(engine: &RocksEngine) -> Bytes {
    engine.get(Family::Meta, schema::META_FORMAT).unwrap().unwrap()
}

#[track_caller]
fn until(engine: &RocksEngine, is_done: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !is_done() {
        assert!(Instant::now() < deadline, "the state still has {} bytes", engine.disk_bytes());
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[track_caller]
fn until_compressed(engine: &RocksEngine) {
    until(engine, || engine.disk_bytes() < RAW_BYTES / 5);
}

#[test]
fn values_are_compressed_only_from_cluster_version_9_on_and_then_the_old_ones_too() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    put_meta(&engine, CLUSTER_VERSION, &8_u32.to_be_bytes());
    fill(&engine, 0);
    engine.db.compact_range_cf(engine.family(Family::Base), None::<&[u8]>, None::<&[u8]>);
    drop(engine);
    let engine = open(directory.path());
    assert!(engine.disk_bytes() > RAW_BYTES && format(&engine) == schema::FORMAT_3);
    put_meta(&engine, CLUSTER_VERSION, &9_u32.to_be_bytes());
    until_compressed(&engine);
    assert_whole(&engine, ROWS);

    let crashed = tempfile::tempdir().unwrap();
    let engine = open(&copy_as_crashed(directory.path(), &crashed.path().join("state")));
    assert_eq!(format(&engine), schema::FORMAT_4);
    fill(&engine, ROWS);
    until_compressed(&engine);
    assert_whole(&engine, 2 * ROWS);
}

#[test]
fn the_flush_that_makes_the_format_durable_is_not_compressed_yet() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    // The hold keeps the old tables from being rewritten.
    let (_hold, mut batch) = (engine.snapshot(), Batch::default());
    (0..ROWS).for_each(|row| batch.put(Family::Base, row.to_be_bytes().to_vec(), value(row)));
    batch.put(Family::Meta, schema::META_FORMAT, schema::FORMAT_4);
    engine.write(batch).unwrap();
    engine.flush().unwrap();
    assert!(engine.disk_bytes() > RAW_BYTES);
    fill(&engine, ROWS);
    until(&engine, || engine.disk_bytes() < RAW_BYTES + RAW_BYTES / 5);
}

#[test]
fn flushed_tables_are_compressed_together_with_one_dictionary() {
    let directory = tempfile::tempdir().unwrap();
    let engine = without_thread(open_compressed(directory.path()));
    engine.compression.adapt_to(&engine.db, FREE_BYTES_MIN);
    for first in (0..4).map(|number| number * ROWS) {
        write(&engine, first, value);
        engine.db.flush_cf(engine.family(Family::Base)).unwrap();
    }
    assert!(engine.disk_bytes() > 4 * RAW_BYTES);
    engine.db.set_options_cf(engine.family(Family::Base), &[("level0_file_num_compaction_trigger", "4")]).unwrap();
    until_compressed(&engine);
    let files = engine.db.live_files().unwrap();
    assert_eq!(files.iter().filter(|file| file.column_family_name == Family::Base.name()).count(), 1);
    assert_whole(&engine, 4 * ROWS);
}

#[test]
fn a_flush_compresses_if_the_disk_is_short() {
    let directory = tempfile::tempdir().unwrap();
    let engine = without_thread(open_compressed(directory.path()));
    for (first, free_bytes, is_compressed) in [(0, FREE_BYTES_MIN - 1, true), (ROWS, FREE_BYTES_MIN, false)] {
        write(&engine, first, value);
        let before = engine.disk_bytes();
        engine.compression.adapt_to(&engine.db, free_bytes);
        engine.db.flush_cf(engine.family(Family::Base)).unwrap();
        assert_eq!(engine.disk_bytes() - before < RAW_BYTES / 5, is_compressed);
    }
}

#[test]
fn zstd_is_suspended_only_while_nothing_shrinks() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open_compressed(directory.path());
    write(&engine, 2 * ROWS, random_value);
    until(&engine, || !engine.compression.is_active());
    engine.flush().unwrap();
    assert!(!engine.compression.is_merge_due(&engine.db));

    write(&engine, 3 * ROWS, value);
    until(&engine, || engine.compression.is_active());
    fill(&engine, 0);
    until(&engine, || engine.disk_bytes() < RAW_BYTES + RAW_BYTES / 2);

    drop(engine);
    let engine = open(directory.path());
    write(&engine, ROWS, random_value);
    assert!(!engine.compression.samples.shrink());
    engine.compression.adapt(&engine.db);
    assert!(engine.compression.is_active(), "a merge would inflate the stored values");
    assert_whole(&engine, ROWS);
}

#[test]
fn suspended_zstd_moves_tables_before_it_merges_any() {
    let directory = tempfile::tempdir().unwrap();
    let engine = without_thread(open_compressed(directory.path()));
    let base = engine.family(Family::Base);
    let tables = |level| {
        let files = engine.db.live_files().unwrap().into_iter();
        let found = files.filter(|file| file.column_family_name == Family::Base.name() && file.level == level);
        found.map(|file| file.name).collect::<Vec<_>>()
    };
    write(&engine, 0, random_value);
    engine.compression.adapt_to(&engine.db, FREE_BYTES_MIN);
    engine.db.compact_range_cf(base, None::<&[u8]>, None::<&[u8]>);
    let first = tables(6);
    assert!(!engine.compression.is_active() && first.len() == 1);
    // Only the last table overlaps the first.
    for number in [1, 2, 3, 4, 5, 6, 7, 0] {
        write(&engine, number * ROWS, random_value);
        engine.db.flush_cf(base).unwrap();
    }
    until(&engine, || tables(0).len() < 8);
    assert!(tables(6).len() == 8 && tables(6).contains(&first[0]));
}

#[test]
fn history_is_freed_while_the_large_values_are_rewritten() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open_compressed(directory.path());
    let mut batch = Batch::default();
    (0..ROWS).for_each(|row| batch.put(Family::History, row.to_be_bytes().to_vec(), random_value(row)));
    engine.write(batch).unwrap();
    engine.flush().unwrap();
    let mut batch = Batch::default();
    (0..ROWS).for_each(|row| batch.delete(Family::History, row.to_be_bytes().to_vec()));
    engine.write(batch).unwrap();
    assert!(engine.disk_bytes() > RAW_BYTES);

    // A rewrite asks for the mode first, so it lasts as long as this lock is held.
    let _rewriting = engine.compression.mode.lock().unwrap();
    engine.compact_soon(Family::Base, &[], LAST_KEY);
    engine.compact_soon(Family::History, &[], &[0xff]);
    until(&engine, || engine.disk_bytes() < RAW_BYTES / 5);
}

#[test]
fn a_dropped_request_to_adapt_is_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let mut engine = without_thread(open_compressed(directory.path()));
    let (wishes, received) = std::sync::mpsc::sync_channel(1);
    engine.wishes = Some(wishes);
    engine.compress_soon();
    write(&engine, 0, value);
    received.try_recv().unwrap();
    (1..3).for_each(|number| write(&engine, number * ROWS, value));
    assert!(received.try_recv().is_ok());
}

#[test]
fn format_4_never_falls() {
    let directory = tempfile::tempdir().unwrap();
    put_meta(&open(directory.path()), schema::META_FORMAT, schema::FORMAT_4);
    let engine = open(directory.path());
    for (key, value) in [
        (schema::META_FORMAT, schema::FORMAT),
        (schema::META_FORMAT, schema::FORMAT_3),
        (CLUSTER_VERSION, &3_u32.to_be_bytes()),
        (CLUSTER_VERSION, &8_u32.to_be_bytes()),
    ] {
        put_meta(&engine, key, value);
        assert_eq!(format(&engine), schema::FORMAT_4);
    }
}
