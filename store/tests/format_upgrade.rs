//! The states of each release, and a backup of the first, keep their format until the cluster version is raised, and stay whole
//! from then on.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use fairlead_proto::served::etcdserverpb as pb;
use fairlead_store::offline::backup::either_form;
use fairlead_store::state::mvcc::{Config, Mvcc, Writer};
use fairlead_store::state::snapshot_file::{self, Header};
use fairlead_store::state::watch::RevisionEvents;
use fairlead_store::storage::engine::rocks::{self, RocksEngine};
use fairlead_store::storage::engine::{Batch, Engine, Family, schema};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

/// Relative to the crate, where cargo runs its tests.
const FIXTURES: &str = "cli/tests/fixtures";

fn unpack(name: &str) -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(format!("{FIXTURES}/{name}.tar.gz")).arg("-C").arg(directory.path());
    assert!(tar.status().expect("tar runs").success());
    directory
}

fn open(directory: &Path) -> Arc<RocksEngine> {
    Arc::new(RocksEngine::open(directory, &rocks::Config::default()).expect("opens"))
}

fn format(engine: &dyn Engine) -> String {
    let record = engine.get(Family::Meta, schema::META_FORMAT).expect("read").expect("a format");
    String::from_utf8_lossy(&record).into_owned()
}

/// The hash and all keys at each revision from `first` on, and the events since.
fn served(mvcc: &Mvcc, first: i64) -> (Vec<(u32, String)>, Vec<RevisionEvents>) {
    mvcc.read(|view| {
        let at = |revision| {
            let all = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), revision, ..Default::default() };
            (view.hash_kv(revision).expect("hashed").hash, format!("{:?}", view.range(&all).expect("read").kvs))
        };
        ((first..=view.revision()).map(at).collect(), view.events(first, usize::MAX, usize::MAX).expect("read"))
    })
}

/// Creates, updates and deletes keys of the release and new ones, with values long enough to be deferred, or apart.
fn change(writer: &mut Writer, round: u8) {
    let mut group = writer.begin();
    for key in ["/b".to_owned(), format!("/new/{round}"), format!("/new/{}", round / 2), format!("/short/{round}")] {
        let put = pb::PutRequest {
            key: key.into(),
            value: vec![round; if round % 2 == 1 { 2_000 } else { 500 }].into(),
            ..Default::default()
        };
        group.put(&put, &|_| true).expect("applied").expect("put");
    }
    let delete = pb::DeleteRangeRequest { key: "/c".into(), range_end: "/e".into(), prev_kv: false };
    for delete in [delete, pb::DeleteRangeRequest { key: format!("/short/{}", round - 1).into(), ..Default::default() }]
    {
        group.delete_range(&delete).expect("applied").expect("deleted");
    }
    group.commit().expect("committed");
}

async fn compact(mvcc: &Mvcc, writer: &mut Writer, revision: i64) {
    let mut group = writer.begin();
    group.compact(revision).expect("applied").expect("recorded");
    group.commit().expect("committed");
    tokio::select! {
        ended = mvcc.compactor().run(CancellationToken::new()) => panic!("{ended:?}"),
        () = mvcc.physical_done(revision) => {}
    }
}

/// Upgrades one of two copies of a state, applies the same changes to both, and compares what they serve.
async fn assert_upgrades(
    [kept, upgraded]: [Arc<RocksEngine>; 2],
    version: u32,
    header: impl Fn(i64) -> Option<Header>,
) {
    let formats = [format(&*kept), format!("fairlead state {}", if version < 5 { 2 } else { 3 })];
    let (old, mut old_writer) = Mvcc::open(kept.clone(), Config::default()).expect("opens");
    assert!(old.compact_revision() > 1 && old.revision() > old.compact_revision(), "the fixture has history");
    change(&mut old_writer, 1);
    change(&mut Mvcc::open(upgraded.clone(), Config::default()).expect("opens").1, 1);
    let mut raise = Batch::default();
    raise.put(Family::Meta, "cluster-version", version.to_be_bytes().to_vec());
    upgraded.write(raise).expect("written");
    let (new, mut new_writer) = Mvcc::open(upgraded.clone(), Config::default()).expect("opens");
    let directory = tempfile::tempdir().expect("a directory");
    for round in 2..8 {
        change(&mut old_writer, round);
        change(&mut new_writer, round);
        if round % 3 == 0 {
            let revision = old.revision() - 7;
            compact(&old, &mut old_writer, revision).await;
            compact(&new, &mut new_writer, revision).await;
        }
        assert_eq!(served(&new, old.compact_revision()), served(&old, old.compact_revision()), "round {round}");
        assert_eq!(new.sizes(), old.sizes());
    }
    assert_eq!([format(&*kept), format(&*upgraded)], formats);
    let Some(header) = header(new.revision()) else { return };
    let file = directory.path().join("backup");
    snapshot_file::create(&*upgraded.snapshot(), &header, &file).expect("written");
    snapshot_file::verify_contents(&file).expect("whole");
    let loaded = open(&directory.path().join("state"));
    either_form::load(&file, &*loaded).expect("loaded");
    assert_eq!(format(&*loaded), formats[1]);
    let (loaded, _) = Mvcc::open(loaded, Config::default()).expect("opens");
    assert_eq!(served(&loaded, old.compact_revision()), served(&old, old.compact_revision()));
}

#[tokio::test]
async fn the_state_of_a_released_member_upgrades() {
    for (release, version) in [("469ad0c", 3), ("469ad0c", 5), ("993ad326", 5), ("c4f97095", 5)] {
        let copies = [(); 2].map(|()| unpack(&format!("{release}/stopped")));
        let engines = copies.each_ref().map(|copy| open(&copy.path().join("m1.etcd/member/state/gen-0000000001")));
        assert_upgrades(engines, version, |_| None).await;
    }
}

#[tokio::test]
async fn a_released_backup_loads_and_upgrades() {
    let directory = unpack("469ad0c/backup");
    let file = directory.path().join("backup.snap");
    let header = either_form::read_header(&file).expect("a header");
    for version in [3, 5] {
        let engines = ["kept", "upgraded"].map(|name| {
            let engine = open(&directory.path().join(format!("{name}-{version}")));
            either_form::load(&file, &*engine).expect("loaded");
            engine
        });
        assert_upgrades(engines, version, |revision| Some(Header { revision, ..header.clone() })).await;
    }
}
