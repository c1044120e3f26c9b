//! A state survives the way through etcd's form, and damaged files are rejected. The process tests compare with etcd itself.

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use fairlead_errors::chain;
use fairlead_etcdfile::bolt::{Database, Writer};
use fairlead_proto::served::{authpb, etcdserverpb as pb};
use prost::Message;

use super::buckets::{self, ours};
use super::*;
use crate::base::config::Config;
use crate::offline::{backup, restore};
use crate::state::lease;
use crate::state::mvcc::{Hashed, Mvcc, Revision};
use crate::storage::engine::mem::MemEngine;
use crate::storage::engine::{Engine, Family};

type Buckets = Vec<(Bytes, Vec<(Bytes, Bytes)>)>;

/// A snapshot at revision 7, compacted at 5, which is a tombstone.
struct Case {
    state: Arc<MemEngine>,
    path: PathBuf,
    directory: tempfile::TempDir,
}

impl Case {
    fn new() -> Case {
        let state = Arc::new(MemEngine::new());
        let (_, mut writer) = Mvcc::open(state.clone(), mvcc::Config::default()).unwrap();
        let mut group = writer.begin();
        for (key, lease) in [("a", 0), ("b", 0), ("c", 9), ("b", -1), ("a", 0), ("d", 0)] {
            if lease < 0 {
                group.delete_range(&pb::DeleteRangeRequest { key: key.into(), ..Default::default() }).unwrap().unwrap();
            } else {
                let put = pb::PutRequest { key: key.into(), value: "v".into(), lease, ..Default::default() };
                group.put(&put, &|_| true).unwrap().unwrap();
            }
        }
        group.compact(5).unwrap().unwrap();
        let (batch, (lease, ttl)) = (group.batch(), lease::record(9, 600, 70));
        batch.put(Family::Leases, lease, ttl);
        let user = authpb::User { name: "root".into(), password: "hash".into(), ..Default::default() };
        batch.put(Family::Meta, [ours::USER, b"root"].concat(), user.encode_to_vec());
        batch.put(Family::Meta, ours::AUTH_ENABLED, vec![1]);
        batch.put(Family::Meta, [ours::REMOVED, &0xab_u64.to_be_bytes()].concat(), "");
        batch.put(Family::Alarms, crate::state::alarm::key(3, pb::AlarmType::Nospace), "");
        group.commit().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let case = Case { state, path: directory.path().join("backup.db"), directory };
        case.save(&*case.state);
        case
    }

    fn save(&self, state: &dyn Engine) {
        let mut file = File::options().read(true).write(true).create(true).truncate(true).open(&self.path).unwrap();
        export(&*state.snapshot(), &mut file).unwrap();
    }

    fn buckets(&self) -> Buckets {
        let mut database = Database::open(File::open(&self.path).unwrap()).unwrap();
        let buckets = database.buckets().unwrap();
        buckets.iter().map(|it| (it.name.clone(), database.records(it).map(Result::unwrap).collect())).collect()
    }

    /// Changes the bucket `name`, and leaves the file without a digest.
    fn edit(&self, name: &str, change: impl FnOnce(&mut Vec<(Bytes, Bytes)>)) {
        let mut buckets = self.buckets();
        change(&mut buckets.iter_mut().find(|(found, _)| found == name).unwrap().1);
        let mut writer = Writer::new(File::create(&self.path).unwrap()).unwrap();
        for (name, mut records) in buckets {
            records.sort();
            writer.bucket(&name, |out| records.iter().try_for_each(|(key, value)| out.put(key, value))).unwrap();
        }
        writer.finish().unwrap();
    }

    fn restore(&self, bump_revision: u64, skip_hash_check: bool) -> Result<Arc<MemEngine>, String> {
        let (state, data_dir) = (Arc::new(MemEngine::new()), self.directory.path().join("data"));
        let opened = state.clone();
        let options = restore::Options { bump_revision, skip_hash_check, ..Default::default() };
        let config = Config { data_dir: data_dir.clone(), ..Config::default() };
        let restored = restore::restore(&self.path, &config, Arc::new(move |_| Ok(opened.clone())), options);
        assert_eq!(fs::remove_dir_all(data_dir).is_ok(), restored.is_ok(), "only a success leaves a directory");
        restored.map(|_| state).map_err(|error| chain(&error))
    }
}

fn hash(state: &Arc<MemEngine>) -> Hashed {
    Mvcc::open(state.clone(), mvcc::Config::default()).unwrap().0.read(|view| view.hash_kv(0)).unwrap()
}

#[test]
fn restore_keeps_history_leases_and_auth_and_drops_members_and_alarms() {
    let case = Case::new();
    let (saved, restored) = (case.buckets(), case.restore(0, false).unwrap());
    assert_eq!(hash(&restored), hash(&case.state));
    case.save(&*restored);
    for ((name, before), (_, after)) in saved.iter().zip(case.buckets()) {
        match std::str::from_utf8(name).unwrap() {
            buckets::ALARM | buckets::MEMBERS_REMOVED => assert_eq!((before.len(), after.len()), (1, 0)),
            buckets::MEMBERS => assert_eq!(after[0].0, "8e9e05c52164694d"),
            buckets::AUTH | buckets::AUTH_USERS | buckets::LEASE => assert!(*before == after && after.len() == 1),
            buckets::META => {}
            _ => assert_eq!(*before, after),
        }
    }
}

#[test]
fn bumped_revision_survives_another_snapshot() {
    let case = Case::new();
    assert!(case.restore(u64::MAX, false).err().unwrap().contains("revision 7 plus"));
    let bumped = case.restore(100, false).unwrap();
    assert_eq!((hash(&bumped).hash_revision, hash(&bumped).compact_revision), (107, 107));
    case.save(&*bumped);
    assert_eq!(inspect(&case.path, Digest::Required, None).unwrap().status(None).unwrap().revision, 107);
    assert_eq!(hash(&case.restore(0, false).unwrap()), hash(&bumped));
    assert_eq!(hash_kv(&case.path, 0, None).unwrap(), hash(&bumped));
}

#[test]
fn damaged_files_are_rejected_with_the_reason() {
    let case = Case::new();
    let file = fs::read(&case.path).unwrap();
    let flipped = |at: usize| [&file[..at], &[file[at] ^ 1], &file[at + 1..]].concat();
    for (damaged, expected) in [
        (file[..file.len() / 2].to_vec(), "is truncated"),
        (file[..file.len() - 32].to_vec(), "pass --skip-hash-check"),
        (flipped(17), "SHA-256 does not match"),
        (flipped(file.len() - 100), "SHA-256 does not match"),
        (b"text".repeat(5000), "is not a Fairlead snapshot"),
    ] {
        fs::write(&case.path, damaged).unwrap();
        for error in [case.restore(0, false).err().unwrap(), chain(&backup::verify(&case.path).unwrap_err())] {
            assert!(error.contains(expected) && error.contains("backup.db"), "{error}");
        }
    }
    let mut foreign = Writer::new(File::create(&case.path).unwrap()).unwrap();
    foreign.bucket(b"containers", |_| Ok(())).and_then(|()| foreign.finish()).unwrap();
    assert!(case.restore(0, true).err().unwrap().contains("a bbolt database, but not etcd's"));
}

#[test]
fn invalid_contents_are_rejected_even_without_the_hash_check() {
    type Change = fn(&mut Vec<(Bytes, Bytes)>);
    let cases: [(&str, Change, &str); 5] = [
        (buckets::KEY, |records| drop(records.remove(records.len() - 2)), "revision 6 is missing"),
        (buckets::KEY, |records| records[0].1 = "\x7f".into(), "of bucket key is malformed"),
        (buckets::AUTH, |records| records[0].1 = "\x03".into(), "of bucket auth is malformed"),
        (buckets::LEASE, |records| records[0].1 = Bytes::new(), "of bucket lease is malformed"),
        (buckets::META, |records| set_storage_version(records, Some("4.0.0")), "storage version \"4.0.0\""),
    ];
    for (bucket, change, expected) in cases {
        let case = Case::new();
        case.edit(bucket, change);
        for bump in [0, 10] {
            let error = case.restore(bump, true).err().unwrap();
            assert!(error.contains(expected), "{error}");
        }
    }
}

#[test]
fn unfinished_compaction_and_lost_lease_are_loaded() {
    let case = Case::new();
    let scheduled = buckets::revision_key(Revision { main: 7, sub: 0 }, false);
    case.edit(buckets::META, |records| {
        records.iter_mut().find(|(key, _)| key == buckets::SCHEDULED_COMPACTION).unwrap().1 = scheduled.into();
    });
    case.edit(buckets::LEASE, Vec::clear);
    let restored = case.restore(0, true).unwrap();
    assert_eq!(hash(&restored).compact_revision, 7);
    let granted = lease::Record { id: 9, granted: lease::TTL_MAX, remaining: 0 };
    assert_eq!(lease::load(&*restored.snapshot()).unwrap(), [granted]);
}

fn set_storage_version(records: &mut Vec<(Bytes, Bytes)>, version: Option<&'static str>) {
    records.retain(|(key, _)| key != "storageVersion");
    records.extend(version.map(|version| ("storageVersion".into(), version.into())));
}

#[test]
fn status_counts_live_keys_from_storage_version_3_6_on() {
    let case = Case::new();
    let inspected = || inspect(&case.path, Digest::IfPresent, None).unwrap();
    let ours = inspected().status(None).unwrap();
    assert_eq!((ours.total_keys, ours.version.as_deref()), (3, Some("3.5.0")));
    case.edit(buckets::META, |records| set_storage_version(records, None));
    let records: usize = case.buckets().iter().map(|(_, records)| records.len()).sum();
    assert_eq!(inspected().status(None).unwrap().total_keys, records as u64);
    case.edit(buckets::META, |records| records.push(("storageVersion".into(), "3.6.0".into())));
    let status = inspected().status(None).unwrap();
    assert_eq!((status.total_keys, status.version.as_deref()), (3, Some("3.6.0")));
    assert_eq!(inspected().live_keys(5, None).unwrap(), 3);
    assert_eq!(super::status(&case.path, None).unwrap(), status, "counted while it is verified");
}

#[test]
fn request_ids_are_saved_without_responses_for_a_replay_and_no_restore_keeps_them() {
    use crate::state::apply::{batches, requests};
    use crate::state::member::version;
    use crate::storage::meta;
    let (case, mut batch) = (Case::new(), engine::Batch::default());
    let (slot, head) = ([requests::TABLE, &[7; 16]].concat(), [1; requests::RECORD_HEAD_BYTES]);
    batch.put(Family::Meta, slot.clone(), [&head[..], b"\x02response"].concat());
    let process = [batches::TABLE, &[7; 16]].concat();
    batch.put(Family::Meta, process.clone(), vec![3; 16]);
    batch.put(Family::Meta, requests::EPOCH, vec![9; 8]);
    batch.put(Family::Meta, meta::CLUSTER_VERSION, version::REQUEST_IDS.to_be_bytes().to_vec());
    case.state.write(batch).unwrap();
    let assert_none_restored = || {
        let restored = case.restore(0, false).unwrap();
        assert_eq!(restored.get(Family::Meta, &slot).unwrap(), None);
        assert_eq!(restored.get(Family::Meta, &process).unwrap(), None);
        assert_eq!(requests::epoch(&*restored.snapshot()).unwrap(), 0);
        assert_eq!(meta::cluster_version(&*restored.snapshot()).unwrap(), Some(version::OPERATIONS));
    };

    case.save(&*case.state);
    let base = MemEngine::new();
    base.write(load::rows_for_replay(&case.path).unwrap()).unwrap();
    assert_eq!(base.get(Family::Meta, &slot).unwrap().as_deref(), Some(&head[..]));
    assert_eq!(base.get(Family::Meta, &process).unwrap().as_deref(), Some(&[3; 16][..]));
    assert_none_restored();

    let header = crate::state::snapshot_file::Header {
        cluster: 1,
        member: None,
        applied: None,
        revision: 7,
        membership: Bytes::new(),
    };
    fs::remove_file(&case.path).unwrap();
    crate::state::snapshot_file::create(&*case.state.snapshot(), &header, &case.path).unwrap();
    assert_none_restored();
}
