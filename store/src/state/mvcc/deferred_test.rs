//! Deferred values: when they begin, where the bytes are, and that a backup check misses none. `model_test` checks the reads.

use std::sync::Arc;

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;
use fairlead_proto::served::etcdserverpb::request_op::Request;

use super::compact::run_to_end;
use super::compact_test::record;
use super::consistency_test::{Rows, check, rows_of};
use super::{Config, Group, Mvcc, Writer};
use crate::storage::engine::mem::MemEngine;
use crate::storage::engine::rocks::{self, RocksEngine};
use crate::storage::engine::{Batch, Engine, Family, schema};
use crate::storage::meta::CLUSTER_VERSION;

const VALUE_BYTES: usize = 1_000;

pub(super) fn stubs(rows: &Rows) -> usize {
    rows.iter().filter(|((of, _), value)| *of == Family::History && schema::has_flag(value, schema::FLAG_STUB)).count()
}

fn request(key: &'static str, byte: u8) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: vec![byte; VALUE_BYTES].into(), ..Default::default() }
}

fn apply(writer: &mut Writer, change: impl FnOnce(&mut Group<'_>)) {
    let mut group = writer.begin();
    change(&mut group);
    group.commit().unwrap();
}

fn put(writer: &mut Writer, key: &'static str, byte: u8) {
    apply(writer, |group| drop(group.put(&request(key, byte), &|_| true).unwrap().unwrap()));
}

fn upgraded() -> (Arc<MemEngine>, Mvcc, Writer) {
    let engine = Arc::new(MemEngine::new());
    let (mvcc, mut writer) = Mvcc::open(engine.clone(), Config::default()).unwrap();
    apply(&mut writer, |group| group.cluster_version_raised(3));
    (engine, mvcc, writer)
}

/// The families that have the value made of `byte`.
fn copies(engine: &dyn Engine, byte: u8) -> Vec<Family> {
    let has_it = |value: &Bytes| value.windows(VALUE_BYTES).any(|bytes| bytes == [byte; VALUE_BYTES]);
    rows_of(&*engine.snapshot()).into_iter().filter(|(_, value)| has_it(value)).map(|((of, _), _)| of).collect()
}

fn format(engine: &dyn Engine) -> Bytes {
    engine.get(Family::Meta, schema::META_FORMAT).unwrap().unwrap()
}

#[test]
fn values_are_stored_twice_in_format_1_until_the_cluster_version_is_3() {
    let engine = Arc::new(MemEngine::new());
    let (_, mut writer) = Mvcc::open(engine.clone(), Config::default()).unwrap();
    apply(&mut writer, |group| group.cluster_version_raised(2));
    writer.begin().cluster_version_raised(3);
    put(&mut writer, "a", 1);
    assert_eq!(copies(&*engine, 1), [Family::Latest, Family::History], "the group that raised it was dropped");
    assert_eq!(format(&*engine), schema::FORMAT);
    apply(&mut writer, |group| group.cluster_version_raised(3));
    assert_eq!(format(&*engine), schema::FORMAT_2);
    put(&mut writer, "b", 2);
    put(&mut writer, "a", 3);
    assert_eq!((copies(&*engine, 1), copies(&*engine, 2)), (vec![Family::History], vec![Family::Latest]));
}

#[test]
fn a_first_version_moves_to_base_when_it_is_replaced_and_goes_with_a_compaction() {
    let (engine, mvcc, mut writer) = upgraded();
    put(&mut writer, "a", 1);
    put(&mut writer, "a", 2);
    assert_eq!((copies(&*engine, 1), copies(&*engine, 2)), (vec![Family::Base], vec![Family::Latest, Family::History]));
    record(&mut writer, 3);
    run_to_end(&mvcc.shared).unwrap();
    assert_eq!(copies(&*engine, 1), []);
}

#[test]
fn a_version_replaced_within_the_compact_revision_is_still_an_event() {
    let (_, mvcc, mut writer) = upgraded();
    let op = |byte| pb::RequestOp { request: Some(Request::RequestPut(request("a", byte))) };
    let mut group = writer.begin();
    group.txn(&pb::TxnRequest { success: vec![op(1), op(2)], ..Default::default() }, &|_| true).unwrap().unwrap();
    let live = group.commit().unwrap();
    record(&mut writer, 2);
    run_to_end(&mvcc.shared).unwrap();
    assert_eq!(mvcc.read(|view| view.events(2, 1, usize::MAX)).unwrap(), live);
}

#[test]
fn catching_up_counts_the_bytes_of_deferred_values() {
    let (_, mvcc, mut writer) = upgraded();
    ["a", "b", "c"].into_iter().for_each(|key| put(&mut writer, key, 1));
    assert_eq!(mvcc.read(|view| view.events(2, 9, VALUE_BYTES)).unwrap().len(), 1);
}

#[test]
fn any_write_of_cluster_version_3_makes_the_state_format_2() {
    let directory = tempfile::tempdir().unwrap();
    let open = || RocksEngine::open(directory.path(), &rocks::Config::default()).unwrap();
    for engine in [Arc::new(MemEngine::new()) as Arc<dyn Engine>, Arc::new(open())] {
        for (version, expected) in [(2_u32, schema::FORMAT), (3, schema::FORMAT_2)] {
            let mut batch = Batch::default();
            batch.put(Family::Meta, CLUSTER_VERSION, version.to_be_bytes().to_vec());
            batch.put(Family::Meta, schema::META_FORMAT, schema::FORMAT);
            engine.write(batch).unwrap();
            assert_eq!(format(&*engine), expected);
        }
        let (_, mut writer) = Mvcc::open(engine.clone(), Config::default()).unwrap();
        put(&mut writer, "a", 1);
        assert_eq!(copies(&*engine, 1), [Family::Latest]);
        engine.flush().unwrap();
    }
    assert_eq!(format(&open()), schema::FORMAT_2);
}

#[test]
fn an_installed_snapshot_brings_its_own_format() {
    let (_, mvcc, mut writer) = upgraded();
    let older = Arc::new(MemEngine::new());
    mvcc.replace_engine(&mut writer, older.clone()).unwrap();
    put(&mut writer, "a", 1);
    assert_eq!(copies(&*older, 1), [Family::Latest, Family::History]);
    let (newer, _, mut other) = upgraded();
    put(&mut other, "a", 1);
    mvcc.replace_engine(&mut writer, newer.clone()).unwrap();
    put(&mut writer, "a", 2);
    assert_eq!(copies(&*newer, 1), [Family::Base]);
}

#[test]
fn the_consistency_check_finds_a_missing_or_changed_deferred_value() {
    let (engine, _, mut writer) = upgraded();
    [("a", 1), ("b", 2), ("a", 3)].into_iter().for_each(|(key, byte)| put(&mut writer, key, byte));
    let whole = rows_of(&*engine.snapshot());
    assert_eq!((check(&whole), stubs(&whole)), (Ok(()), 2));
    let moved = (Family::Base, Bytes::copy_from_slice(&schema::revision(2, 0)));
    for gone in [moved.clone(), (Family::Meta, Bytes::from_static(schema::META_DEFERRED))] {
        let mut rows = whole.clone();
        rows.remove(&gone).unwrap();
        assert!(check(&rows).is_err(), "without {gone:?}");
    }
    for changed in [moved, (Family::Latest, schema::key(b"b"))] {
        let mut value = whole[&changed].to_vec();
        value[VALUE_BYTES / 2] ^= 1;
        let mut rows = whole.clone();
        rows.insert(changed, value.into());
        assert_eq!(check(&rows).unwrap_err(), "the first values do not match the events");
    }
}
