//! Restore: its options, the directories that it accepts, and the files that it rejects.

use std::path::PathBuf;

use fairlead_proto::served::etcdserverpb as pb;

use super::*;
use crate::state::mvcc::{Mvcc, Writer, revision_of};
use crate::state::snapshot_file::{AppliedId, Header};
use crate::storage::engine::mem::MemEngine;
use crate::storage::engine::{Engine, schema};

/// A backup at revision 5, and where to restore it.
struct Case {
    backup: PathBuf,
    config: Config,
    /// The engine that the last restore filled.
    restored: Arc<MemEngine>,
    directory: tempfile::TempDir,
}

fn put(writer: &mut Writer, key: &'static str, value: &'static str) {
    let mut group = writer.begin();
    group
        .put(&pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() }, &|_| true)
        .unwrap()
        .unwrap();
    group.commit().unwrap();
}

fn save(engine: &dyn Engine, path: &Path) {
    let snapshot = engine.snapshot();
    let applied = meta::applied(&*snapshot).unwrap().map(|(term, index)| AppliedId { term, index });
    let revision = revision_of(&*snapshot).unwrap();
    let header = Header { cluster: 1, member: None, applied, revision, membership: Bytes::new() };
    snapshot_file::create(&*snapshot, &header, path).unwrap();
}

impl Case {
    /// The backup lacks the row `lost`.
    fn new(lost: Option<(Family, Bytes)>) -> Case {
        let engine = Arc::new(MemEngine::new());
        let (_, mut writer) = Mvcc::open(engine.clone(), mvcc::Config::default()).unwrap();
        [("a", "1"), ("b", "1"), ("a", "2"), ("c", "1")].into_iter().for_each(|(k, v)| put(&mut writer, k, v));
        let ops = lost.map(|(family, key)| engine::Op::Delete(family, key)).into_iter().collect();
        engine.write(Batch { ops }).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let backup = directory.path().join("backup");
        save(&*engine, &backup);
        let config = Config { data_dir: directory.path().join("data"), ..Config::default() };
        Case { backup, config, restored: engine, directory }
    }

    fn restore(&mut self, bump_revision: u64, skip_hash_check: bool) -> Result<(), String> {
        self.restored = Arc::new(MemEngine::new());
        let engine = self.restored.clone();
        let open: OpenEngine = Arc::new(move |_| Ok(engine.clone() as Arc<dyn Engine>));
        let restored =
            restore(&self.backup, &self.config, open, Options { bump_revision, skip_hash_check, ..Options::default() });
        restored.map(drop).map_err(|error| format!("{error}: {error:?}"))
    }
}

#[test]
fn bump_moves_the_revision_compacts_there_and_keeps_the_keys() {
    let mut case = Case::new(None);
    case.restore(1_000, false).unwrap();
    let (mvcc, mut writer) = Mvcc::open(case.restored.clone(), mvcc::Config::default()).unwrap();
    assert_eq!((mvcc.revision(), mvcc.compact_revision(), mvcc.keys()), (1_005, 1_005, 3));
    let get =
        |revision| mvcc.read(|view| view.range(&pb::RangeRequest { key: "a".into(), revision, ..Default::default() }));
    let restored = get(0).unwrap();
    assert!(matches!(get(1_004), Err(mvcc::Error::Compacted)));
    let again = case.directory.path().join("again");
    save(&*case.restored, &again);
    snapshot_file::verify_contents(&again).expect("a backup right after the bump is complete");
    put(&mut writer, "a", "3");
    assert_eq!((restored.count, get(1_005).unwrap()), (1, restored));
    let events = mvcc.read(|view| view.events(1_005, 9, 999)).unwrap();
    assert_eq!(events.iter().map(|events| events.revision).collect::<Vec<_>>(), [1_006]);
    save(&*case.restored, &again);
    snapshot_file::verify_contents(&again).expect("and so is a later one");
}

#[test]
fn failed_restore_leaves_directories_as_it_found_them() {
    let mut case = Case::new(None);
    let wal = case.directory.path().join("wal");
    case.config.wal_dir = Some(wal.clone());
    assert!(case.restore(u64::MAX, false).unwrap_err().contains("revision 5 plus"));
    assert!(!case.config.data_dir.exists() && !wal.exists());
    fs::create_dir(&case.config.data_dir).unwrap();
    case.restore(1 << 62, false).unwrap_err();
    assert_eq!(fs::read_dir(&case.config.data_dir).unwrap().count(), 0);
    case.restore(0, false).expect("an empty directory is accepted");
    assert!(case.restore(0, false).unwrap_err().contains("exists and is not empty"));
    assert!(case.config.data_dir.join("member/IDENTITY").exists());
}

#[test]
fn skip_hash_check_ignores_only_the_final_digest() {
    for damage in
        [|file: &mut Vec<u8>| file.truncate(file.len() - 32), |file: &mut Vec<u8>| *file.last_mut().unwrap() ^= 1]
    {
        let mut case = Case::new(None);
        let mut file = fs::read(&case.backup).unwrap();
        damage(&mut file);
        fs::write(&case.backup, &file).unwrap();
        assert!(case.restore(0, false).unwrap_err().contains("is damaged"));
        case.restore(0, true).unwrap();
        fs::remove_dir_all(&case.config.data_dir).unwrap();
        file[100] ^= 1;
        fs::write(&case.backup, &file).unwrap();
        assert!(case.restore(0, true).unwrap_err().contains("is damaged"));
    }
}

#[test]
fn incomplete_history_is_restored_only_with_both_a_bump_and_skip_hash_check() {
    let mut case = Case::new(Some((Family::History, schema::revision(3, 0).to_vec().into())));
    for (bump, skip) in [(0, false), (0, true), (10, false)] {
        assert!(case.restore(bump, skip).unwrap_err().contains("revision 3 is missing from the history"));
        assert!(!case.config.data_dir.exists());
    }
    case.restore(10, true).unwrap();
    save(&*case.restored, &case.backup);
    assert_eq!(snapshot_file::verify_contents(&case.backup).unwrap().records_of(Family::Latest), 3);
    let mut case = Case::new(Some((Family::Latest, schema::key(b"b"))));
    assert!(case.restore(10, true).unwrap_err().contains("2 live keys instead of 3"));
}

#[test]
fn a_mount_point_whose_member_was_deleted_counts_as_empty() {
    let mut case = Case::new(None);
    let (found, guard) = (case.config.data_dir.join("lost+found"), case.config.data_dir.join("proxy"));
    fs::create_dir_all(&found).unwrap();
    fs::write(&guard, "").unwrap();
    case.restore(u64::MAX, false).unwrap_err();
    assert!(found.is_dir() && guard.is_file());
    case.restore(0, false).unwrap();
}
