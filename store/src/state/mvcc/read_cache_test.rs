//! The read cache: shared between writes, current after each, and never in the way of freeing the disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::compact::run_to_end;
use super::compact_test::{fill, record};
use super::{Config, Mvcc, View};
use crate::storage::engine::mem::MemEngine;
use crate::storage::engine::rocks::{self, RocksEngine};
use crate::storage::engine::{Engine, Family, schema};

fn address(view: &View<'_>) -> usize {
    std::ptr::from_ref(view.snapshot()).addr()
}

#[test]
fn reads_share_one_snapshot_until_the_next_write() {
    let directory = tempfile::tempdir().unwrap();
    let engine = Arc::new(RocksEngine::open(directory.path(), &rocks::Config::default()).unwrap());
    let (mvcc, mut writer) = Mvcc::open(engine, Config::default()).unwrap();
    fill(&mut writer, 3);
    mvcc.read(|first| {
        assert_eq!(mvcc.read(address), address(first));
        let before = first.revision();
        fill(&mut writer, 2);
        assert_eq!(mvcc.read(|view| view.revision()), writer.revision());
        assert_eq!(first.events(before + 1, 9, 999).unwrap(), [], "a read in flight keeps its snapshot");
    });
}

#[test]
fn read_beside_a_writer_sees_every_reported_revision_and_never_goes_back() {
    let (mvcc, mut writer) = Mvcc::open(Arc::new(MemEngine::new()), Config::default()).unwrap();
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let mut seen = 0;
                while !is_done.load(Ordering::Acquire) {
                    let reported = mvcc.revision();
                    let read = mvcc.read(|view| view.revision());
                    assert!(read >= reported.max(seen), "read {read} after {seen}, with {reported} reported");
                    seen = read;
                }
            });
        }
        fill(&mut writer, 500);
        is_done.store(true, Ordering::Release);
    });
}

#[test]
fn cached_snapshot_of_an_idle_store_does_not_keep_compacted_files() {
    let engine = Arc::new(MemEngine::new());
    let (mvcc, mut writer) = Mvcc::open(engine.clone(), Config::default()).unwrap();
    fill(&mut writer, 20);
    record(&mut writer, 15);
    assert_eq!(mvcc.read(|view| view.compact_revision()), 15);
    run_to_end(&mvcc.shared).unwrap();
    // Flushed before it was deleted: only dropping its file removes it from the durable state.
    assert_eq!(engine.get_durable(Family::History, &schema::revision(2, 0)).unwrap(), None);
}

#[test]
fn snapshot_install_replaces_the_cached_snapshot_and_releases_the_old_engine() {
    let directory = tempfile::tempdir().unwrap();
    let old = Arc::new(RocksEngine::open(directory.path(), &rocks::Config::default()).unwrap());
    let (mvcc, mut writer) = Mvcc::open(old.clone(), Config::default()).unwrap();
    assert_eq!(mvcc.read(|view| view.revision()), 1);
    let installed = Arc::new(MemEngine::new());
    let (leader, mut leaders_writer) = Mvcc::open(installed.clone(), Config::default()).unwrap();
    fill(&mut leaders_writer, 5);
    mvcc.replace_engine(&mut writer, installed).unwrap();
    assert_eq!(Arc::strong_count(&old), 1);
    assert_eq!(mvcc.read(|view| view.revision()), leader.revision());
}
