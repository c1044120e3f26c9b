//! The switch to zstd on a real database, judged by the size of its tables.

use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;
use crate::engine::Engine;
use crate::engine::rocks::{Config, RocksEngine, copy_as_crashed};
use crate::meta::CLUSTER_VERSION;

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

/// Flushes the rows from `first` on, and returns the bytes that they take.
fn fill(engine: &RocksEngine, first: u32) -> u64 {
    let (before, mut batch) = (engine.disk_bytes(), Batch::default());
    (first..first + ROWS).for_each(|row| batch.put(Family::Base, row.to_be_bytes().to_vec(), value(row)));
    engine.write(batch).unwrap();
    engine.flush().unwrap();
    engine.disk_bytes().saturating_sub(before)
}

fn assert_whole(engine: &RocksEngine, rows: u32) {
    for row in 0..rows {
        assert_eq!(engine.get(Family::Base, &row.to_be_bytes()).unwrap(), Some(value(row)));
    }
}

fn format(engine: &RocksEngine) -> Bytes {
    engine.get(Family::Meta, schema::META_FORMAT).unwrap().unwrap()
}

fn until_compressed(engine: &RocksEngine) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while engine.disk_bytes() > RAW_BYTES / 5 {
        assert!(Instant::now() < deadline, "the state still has {} bytes", engine.disk_bytes());
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn values_are_compressed_only_from_cluster_version_9_on_and_then_the_old_ones_too() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path());
    put_meta(&engine, CLUSTER_VERSION, &8_u32.to_be_bytes());
    assert!(fill(&engine, 0) > RAW_BYTES);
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
    assert!(fill(&engine, ROWS) < RAW_BYTES / 5);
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
    assert!(fill(&engine, ROWS) < RAW_BYTES / 5);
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
