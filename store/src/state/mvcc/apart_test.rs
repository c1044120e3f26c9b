//! Format 3: where large values are, which requests do without them, and the migration. `model_test` checks the reads.

use std::sync::Arc;

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;
use fairlead_proto::served::etcdserverpb::compare::{CompareTarget, TargetUnion};
use fairlead_proto::served::etcdserverpb::range_request::{SortOrder, SortTarget};

use super::compact::{self, Step, run_to_end};
use super::compact_test::record;
use super::consistency_test::{check, rows_of};
use super::{Config, Group, Mvcc, View, Writer, inline_values, rebuild, rebuild_without};
use crate::state::snapshot_file::{self, Header, Scope};
use crate::storage::engine::mem::MemEngine;
use crate::storage::engine::{Batch, Engine, Family, schema};

const VALUE_BYTES: usize = 4_000;

struct Store {
    engine: Arc<MemEngine>,
    mvcc: Mvcc,
    writer: Writer,
}

impl Store {
    fn new(cluster_version: u32) -> Store {
        let mut store = Store::open(Arc::new(MemEngine::new()));
        store.apply(|group| group.cluster_version_raised(cluster_version));
        store
    }

    fn open(engine: Arc<MemEngine>) -> Store {
        let (mvcc, writer) =
            Mvcc::open(engine.clone(), Config { compact_step_rows_max: 2, ..Config::default() }).unwrap();
        Store { engine, mvcc, writer }
    }

    fn apply<T>(&mut self, change: impl FnOnce(&mut Group<'_>) -> T) -> T {
        let mut group = self.writer.begin();
        let result = change(&mut group);
        group.commit().unwrap();
        result
    }

    /// Puts a large value made of `byte`, and returns its revision.
    fn put(&mut self, key: &str, byte: u8) -> i64 {
        let put =
            pb::PutRequest { key: key.to_owned().into(), value: vec![byte; VALUE_BYTES].into(), ..Default::default() };
        self.apply(|group| group.put(&put, &|_| true).unwrap().unwrap());
        self.mvcc.revision()
    }

    fn delete_all(&mut self) -> i64 {
        let all = pb::DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: false };
        self.apply(|group| group.delete_range(&all).unwrap().unwrap().deleted)
    }

    fn compact(&mut self) {
        record(&mut self.writer, self.mvcc.revision());
        run_to_end(&self.mvcc.shared).unwrap();
    }

    fn range(&self, request: &pb::RangeRequest) -> super::Ranged {
        self.mvcc.read(|view| view.range(request)).unwrap()
    }

    /// The families that have the value made of `byte`.
    fn copies(&self, byte: u8) -> Vec<Family> {
        let has_it = |value: &Bytes| value.windows(100).any(|bytes| bytes == [byte; 100]);
        rows_of(&*self.engine.snapshot())
            .into_iter()
            .filter(|(_, value)| has_it(value))
            .map(|((of, _), _)| of)
            .collect()
    }

    /// Removes rows of History and Base, so that a request that reads them fails.
    fn lose(&self, from: i64, to: i64) {
        let mut batch = Batch::default();
        for family in [Family::History, Family::Base] {
            batch.delete_range(family, schema::revision(from, 0).to_vec(), schema::revision(to, 0).to_vec());
        }
        self.engine.write(batch).unwrap();
        self.mvcc.shared.reads.invalidate();
    }
}

fn all(revision: i64) -> pb::RangeRequest {
    pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), revision, ..Default::default() }
}

#[test]
fn large_value_is_stored_once_and_moved_only_if_it_outlives_a_compaction() {
    let mut store = Store::new(5);
    for (key, byte) in [("hot", 1), ("cold", 2), ("hot", 3)] {
        store.put(key, byte);
    }
    assert_eq!([1, 2, 3].map(|byte| store.copies(byte)), [[Family::History]; 3]);
    store.compact();
    store.put("hot", 4);
    store.compact();
    assert_eq!([1, 2].map(|byte| store.copies(byte)), [vec![], vec![Family::Base]]);
    store.delete_all();
    store.compact();
    assert!((1..=4).all(|byte| store.copies(byte).is_empty()));
}

#[test]
fn compaction_keeps_a_large_value_whose_keys_row_does_not_decode() {
    let (mut store, mut batch) = (Store::new(5), Batch::default());
    store.put("a", 1);
    store.put("b", 2);
    batch.put(Family::Latest, schema::key(b"a"), "damaged");
    store.engine.write(batch).unwrap();
    store.compact();
    assert_eq!(store.copies(1), [Family::Base]);
}

#[test]
fn small_value_has_no_stub() {
    let mut store = Store::new(5);
    let put = pb::PutRequest { key: "a".into(), value: vec![1; 500].into(), ..Default::default() };
    store.apply(|group| group.put(&put, &|_| true).unwrap().unwrap());
    assert_eq!(store.copies(1), [Family::Latest, Family::History]);
}

#[test]
fn requests_that_return_no_value_read_none() {
    let mut store = Store::new(5);
    let before = ["a", "b", "c"].map(|key| store.put(key, 1))[2];
    store.compact();
    let last = ["b", "d"].map(|key| store.put(key, 2))[1];
    store.lose(0, last);
    // Without the header cache.
    let mut store = Store::open(store.engine);
    assert_eq!([before, last].map(|at| store.range(&pb::RangeRequest { count_only: true, ..all(at) }).count), [3, 4]);
    assert_eq!(store.range(&pb::RangeRequest { keys_only: true, ..all(0) }).kvs.len(), 4);
    let (sort_target, sort_order) = (SortTarget::Create as i32, SortOrder::Descend as i32);
    let newest = store.range(&pb::RangeRequest { sort_target, sort_order, limit: 1, ..all(0) });
    assert!(newest.kvs[0].0.len() > VALUE_BYTES && newest.count == 4);
    for range_end in ["", "b"] {
        let (target, target_union) = (CompareTarget::Version as i32, Some(TargetUnion::Version(1)));
        let compare = pb::Compare { key: "a".into(), range_end: range_end.into(), target, target_union, result: 0 };
        let txn = pb::TxnRequest { compare: vec![compare], ..Default::default() };
        assert!(store.apply(|group| group.txn(&txn, &|_| true).unwrap().unwrap()).succeeded);
    }
    store.put("a", 3);
    assert_eq!(store.delete_all(), 4);
    assert!(store.mvcc.read(|view| view.range(&all(before))).is_err(), "the values are really gone");
}

#[test]
fn old_version_is_found_without_the_changes_since_and_a_compaction_removes_the_chunks() {
    let mut store = Store::new(5);
    let revisions: Vec<i64> = (0..100).map(|byte| store.put("a", byte)).collect();
    let chunks = |store: &Store| rows_of(&*store.engine.snapshot()).keys().filter(|it| it.0 == Family::Graves).count();
    assert_eq!(chunks(&store), 4);
    let mut rows = rows_of(&*store.engine.snapshot());
    let chunk = rows.keys().find(|(family, _)| *family == Family::Graves).unwrap().clone();
    rows.remove(&chunk);
    assert!(check(&rows).unwrap_err().contains("lists of earlier changes"));
    let mut compacted = Store::open(copy_of(&store.engine));
    compacted.compact();
    assert_eq!(chunks(&compacted), 0);
    for (byte, at) in revisions.into_iter().enumerate().rev() {
        store.lose(at + 1, i64::MAX);
        assert_eq!(store.range(&all(at)).kvs[0].0.last(), Some(&(byte as u8)));
    }
}

fn copy_of(engine: &MemEngine) -> Arc<MemEngine> {
    let (copy, mut batch) = (MemEngine::new(), Batch::default());
    rows_of(&*engine.snapshot()).into_iter().for_each(|((family, key), value)| batch.put(family, key, value));
    copy.write(batch).and_then(|()| copy.flush()).unwrap();
    Arc::new(copy)
}

#[test]
fn migration_that_is_killed_at_any_step_loses_nothing() {
    let mut old = Store::new(3);
    for key in 0..6 {
        old.put(&key.to_string(), key + 1);
    }
    old.compact();
    old.put("0", 7);
    old.put("new", 8);
    old.apply(|group| group.cluster_version_raised(5));
    record(&mut old.writer, old.mvcc.revision());
    let served = |store: &Store| (store.range(&all(0)), store.mvcc.read(|view| view.hash_kv(0)).unwrap());
    let (expected, mut migrated) = (served(&old), 0);
    for steps in 0.. {
        let mut is_done = false;
        for is_flushed in [false, true] {
            let store = Store::open(copy_of(&old.engine));
            for _ in 0..steps {
                match compact::step(&store.mvcc.shared).unwrap() {
                    Step::Flushed(engine) => compact::remove(&store.mvcc.shared, &engine).unwrap(),
                    Step::Migrated => migrated += 1,
                    Step::More(_) => {}
                    Step::Idle => is_done = true,
                }
            }
            if is_flushed {
                store.engine.flush().unwrap();
            }
            store.engine.crash();
            let store = Store::open(store.engine);
            assert_eq!((served(&store), check(&rows_of(&*store.engine.snapshot()))), (expected.clone(), Ok(())));
            run_to_end(&store.mvcc.shared).unwrap();
            assert_eq!(served(&store), expected);
            assert!((2..=7).all(|byte| store.copies(byte) == [Family::Base]), "killed after {steps} steps");
        }
        if is_done {
            break;
        }
    }
    assert!(migrated > 4);
}

/// One value in Base, one in History, and one that was replaced.
fn with_values_in_both_families() -> Store {
    let mut store = Store::new(5);
    store.put("a", 1);
    store.put("b", 2);
    store.compact();
    store.put("b", 3);
    store
}

#[test]
fn check_rejects_a_state_without_a_live_value() {
    let mut rows = rows_of(&*with_values_in_both_families().engine.snapshot());
    rows.remove(&(Family::Base, schema::revision(2, 0).to_vec().into())).unwrap();
    assert!(check(&rows).unwrap_err().contains("versions at the compact revision"));
}

#[test]
fn load_without_history_keeps_the_live_values() {
    let (store, directory) = (with_values_in_both_families(), tempfile::tempdir().unwrap());
    let header = Header { cluster: 1, member: None, applied: None, revision: 4, membership: Bytes::new() };
    let file = directory.path().join("snapshot");
    snapshot_file::create(&*store.engine.snapshot(), &header, &file).unwrap();
    let (engine, mut batch) = (Arc::new(MemEngine::new()), Batch::default());
    snapshot_file::load_scope(&file, &*engine, Scope { digest: true, history: false }).unwrap();
    super::bump_revision(&*engine, 100, &mut batch).unwrap();
    engine.write(batch).unwrap();
    assert_eq!(check(&rows_of(&*engine.snapshot())), Ok(()));
    assert_eq!(Store::open(engine).range(&all(0)), store.range(&all(0)));
}

#[test]
fn rebuild_takes_a_lost_value_from_a_backup_of_the_same_version_only() {
    let mut backup = Store::new(3);
    backup.put("a", 1);
    backup.put("b", 2);
    for (lost, with_backup, keys) in [(0, false, 2), (2, false, 1), (2, true, 2), (4, true, 1)] {
        let store = with_values_in_both_families();
        let whole = store.range(&all(0)).kvs;
        store.lose(lost, lost + 1);
        let missing = inline_values(&*store.engine, with_backup.then_some(&*backup.engine)).unwrap();
        let (with_stand_ins, into) = (MemEngine::new(), Arc::new(MemEngine::new()));
        let rebuilt = rebuild(&*store.engine, None, &with_stand_ins).unwrap();
        let lost = rebuilt.lost_values.remaining(&View::at(&*with_stand_ins.snapshot())).unwrap();
        assert_eq!((missing, lost.len(), rebuilt.keys), (2 - keys, 2 - keys, 2));
        rebuild_without(&with_stand_ins, &lost, &*into).unwrap();
        let kept = Store::open(into).range(&all(0)).kvs;
        assert!(kept.len() == keys && kept.iter().all(|kv| whole.contains(kv)));
    }
}
