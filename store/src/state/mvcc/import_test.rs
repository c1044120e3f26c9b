//! Import and export of etcd's `key` bucket. `model_test` runs both on random histories.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;
use prost::Message;

use super::compact_test::record;
use super::consistency_test::{check, rows_of};
use super::model::Model;
use super::record::KeyValue;
use super::{Config, ImportError, Importer, Mvcc, Revision, StoredVersion, View, compact, export};
use crate::storage::engine::Engine;
use crate::storage::engine::mem::MemEngine;

/// Revision, whether it is a tombstone, and record.
pub(super) type BucketRow = (Revision, bool, Bytes);

/// How far etcd has come with its compaction.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Compacted {
    OnlyScheduled,
    KeepingTombstones,
}

pub(super) fn bucket(model: &Model, stage: Compacted) -> Vec<BucketRow> {
    let rows = model.rows.iter().enumerate().filter(|(index, row)| {
        let superseded = model.rows[index + 1..].iter().any(|next| next.key == row.key && next.main <= model.compact);
        stage == Compacted::OnlyScheduled || (!superseded && (row.kv.is_some() || row.main >= model.compact))
    });
    let rows = rows.map(|(_, row)| {
        let tombstone = || KeyValue { key: &row.key, ..KeyValue::default() }.encode();
        let record = row.kv.as_ref().map_or_else(tombstone, |kv| kv.encode_to_vec().into());
        (Revision { main: row.main, sub: row.sub }, row.kv.is_none(), record)
    });
    rows.collect()
}

pub(super) fn import(engine: &dyn Engine, compacted: i64, rows: &[BucketRow]) -> Result<i64, ImportError> {
    import_with(Importer::new(engine, compacted)?, rows)
}

pub(super) fn import_with(mut importer: Importer<'_>, rows: &[BucketRow]) -> Result<i64, ImportError> {
    for (revision, tombstone, record) in rows {
        importer.push(StoredVersion { revision: *revision, tombstone: *tombstone, record })?;
    }
    importer.finish()
}

pub(super) fn rows_of_view(view: &View<'_>) -> Vec<BucketRow> {
    let mut rows = Vec::new();
    let mut visit = |row: StoredVersion<'_>| {
        rows.push((row.revision, row.tombstone, Bytes::copy_from_slice(row.record)));
        ControlFlow::Continue(())
    };
    view.export(&mut visit).unwrap();
    let mut lengths = Vec::new();
    let mut measure = |row: StoredVersion<'_>| {
        lengths.push((row.revision, row.tombstone, row.record.len()));
        ControlFlow::Continue(())
    };
    super::export_lengths(view.snapshot(), &mut measure).unwrap();
    assert!(rows.iter().map(|(at, tombstone, record)| (*at, *tombstone, record.len())).eq(lengths));
    rows
}

fn put(main: i64, sub: i64, key: &str, value: &[u8]) -> BucketRow {
    let kv = KeyValue { key: key.as_bytes(), create_revision: main, mod_revision: main, version: 1, value, lease: 0 };
    (Revision { main, sub }, false, kv.encode())
}

fn delete(main: i64, sub: i64, key: &str) -> BucketRow {
    (Revision { main, sub }, true, KeyValue { key: key.as_bytes(), ..KeyValue::default() }.encode())
}

/// Imports `rows`; the state must be consistent, also after a further put and compaction.
fn imported(compacted: i64, rows: &[BucketRow]) -> (i64, u32, Vec<BucketRow>) {
    let engine = Arc::new(MemEngine::new());
    let revision = import(&*engine, compacted, rows).unwrap();
    assert_eq!(check(&rows_of(&*engine.snapshot())), Ok(()));
    let (mvcc, mut writer) = Mvcc::open(engine.clone(), Config::default()).unwrap();
    let found = mvcc.read(|view| (revision, view.hash_for_client(0).unwrap().hash, rows_of_view(view)));
    let mut group = writer.begin();
    group.put(&pb::PutRequest { key: "a".into(), ..Default::default() }, &|_| true).unwrap().unwrap();
    group.commit().unwrap();
    record(&mut writer, revision + 1);
    compact::run_to_end(&mvcc.shared).unwrap();
    assert_eq!(check(&rows_of(&*engine.snapshot())), Ok(()));
    found
}

#[test]
fn the_hash_does_not_depend_on_what_etcd_has_removed() {
    let all = [put(2, 0, "a", b"1"), put(3, 0, "b", b"2"), delete(4, 0, "b"), put(4, 1, "c", b"3"), delete(5, 0, "a")];
    let without = |gone: &[usize]| {
        let rows = all.iter().enumerate().filter(|(index, _)| !gone.contains(index));
        imported(4, &rows.map(|(_, row)| row.clone()).collect::<Vec<_>>())
    };
    assert_eq!(without(&[]), without(&[1]));
    assert_eq!(without(&[]).1, without(&[1, 2]).1);
}

#[test]
fn the_revision_is_the_compact_revision_if_no_row_is_left_there() {
    assert_eq!(imported(9, &[put(2, 0, "a", b"1")]).0, 9);
    assert_eq!(imported(9, &[]).0, 9);
    assert_eq!(imported(-1, &[]).0, 1);
}

#[test]
fn the_row_of_a_revision_bump_is_hashed_and_exported_but_is_no_key() {
    let rows = [put(2, 0, "a", b"1"), (Revision { main: 1002, sub: 0 }, false, Bytes::new()), put(1003, 0, "b", b"2")];
    let (revision, hash, exported) = imported(1002, &rows);
    assert_eq!((revision, &exported[..]), (1003, &rows[..]));
    assert_ne!(hash, imported(1002, &[rows[0].clone(), rows[2].clone()]).1);
    let engine = Arc::new(MemEngine::new());
    import(&*engine, 1002, &rows).unwrap();
    let (mvcc, _writer) = Mvcc::open(engine, Config::default()).unwrap();
    let all = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    assert_eq!(mvcc.read(|view| view.range(&all)).unwrap().count, 2);
    assert_eq!(mvcc.read(|view| view.events(1002, 9, usize::MAX)).unwrap().len(), 1);
}

#[test]
fn keys_change_across_batches() {
    let value = vec![7; 1 << 20];
    let row = |main: i64| if main % 5 == 0 { delete(main, 0, "a") } else { put(main, 0, "a", &value) };
    let rows: Vec<_> = (2..20).map(row).collect();
    assert_eq!(imported(7, &rows).2, rows[5..]);
}

#[test]
fn an_export_stops_when_told() {
    let engine = MemEngine::new();
    import(&engine, 3, &[put(2, 0, "a", b""), put(3, 0, "b", b""), put(4, 0, "c", b"")]).unwrap();
    let mut visits = 0;
    let exported = export(&*engine.snapshot(), &mut |_| {
        visits += 1;
        ControlFlow::Break(())
    });
    assert_eq!((exported.map(|of| (of.revision, of.compact_revision)).unwrap(), visits), ((4, 3), 1));
}

#[test]
fn rows_that_etcd_cannot_have_written_are_rejected() {
    let first = put(2, 0, "a", b"");
    let at = |main, sub, record: Bytes| (Revision { main, sub }, false, record);
    for (row, message) in [
        (put(2, 0, "b", b""), "revision 2 is out of order"),
        (put(4, 0, "b", b""), "revision 4 follows a gap"),
        (put(2, 2, "b", b""), "revision 2 follows a gap"),
        (put(3, 1 << 32, "b", b""), "revision 3 is out of range"),
        (put(i64::MAX, 0, "b", b""), "is out of range"),
        (delete(3, 0, "b"), "deletes a key that does not exist"),
        (at(3, 0, first.2.clone()), "another revision"),
        (at(3, 0, Bytes::new()), "without a key"),
        (at(3, 0, "garbage".into()), "does not decode"),
    ] {
        let error = import(&MemEngine::new(), -1, &[first.clone(), row]).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
    let engine = MemEngine::new();
    import(&engine, -1, &[first]).unwrap();
    assert!(matches!(Importer::new(&engine, -1), Err(ImportError::NotEmpty)));
}
