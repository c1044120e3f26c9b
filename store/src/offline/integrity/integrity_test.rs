//! Combinations of log and state that a crash or a mix-up leaves. `store/cli/tests/process/damage` damages single files.

use std::fs;
use std::sync::Arc;

use bytes::Bytes;

use super::*;
use crate::base::config::Config;
use crate::raft;
use crate::raft::seed;
use crate::state::data_dir::DataDir;
use crate::storage::engine::open::rocks_engine;
use crate::storage::engine::{Batch, Engine, Family};
use crate::storage::log::{Disk as _, Entry, Log, MemDisk};
use crate::storage::meta;

struct Member {
    config: Config,
    _directory: tempfile::TempDir,
}

fn open_log(path: &Path, disk: impl log::Disk + 'static) -> Result<Log, log::Error> {
    let config = log::Config { segment_bytes: 8192, fatal: Arc::new(|_| {}), ..log::Config::default() };
    Log::open(path, Arc::new(disk), config, log::Metrics::default())
}

/// Appends ten entries of term 2, which fill more than one segment, and votes in term 3.
async fn fill(log: &Log) {
    let entry = |index| Entry { id: LogId { term: 2, index }, payload: Bytes::from(vec![1; 1000]) };
    log.append((0..10).map(entry).collect(), Box::new(drop));
    log.save_committed(LogId { term: 2, index: 5 });
    log.save_vote(seed::vote(3, 1)).await.unwrap();
}

impl Member {
    fn empty() -> Member {
        let directory = tempfile::tempdir().unwrap();
        Member {
            config: Config { data_dir: directory.path().join("data"), ..Config::default() },
            _directory: directory,
        }
    }

    async fn filled() -> Member {
        let member = Member::empty();
        member.start().unwrap().finish_creation().unwrap();
        let log = member.log();
        fill(&log).await;
        log.close().await;
        member.apply(2, 3);
        member
    }

    fn path(&self, name: &str) -> PathBuf {
        self.config.data_dir.join("member").join(name)
    }

    fn log(&self) -> Log {
        open_log(&self.path("log"), RealDisk::buffered(true)).unwrap()
    }

    fn engine(&self) -> Arc<dyn Engine> {
        raft::open_state(&self.path("state"), rocks_engine()).unwrap()
    }

    fn apply(&self, term: u64, index: u64) {
        let (engine, mut batch) = (self.engine(), Batch::default());
        batch.put(Family::Meta, meta::APPLIED, meta::encode_applied(term, index));
        batch.put(Family::Meta, meta::incarnation_key(1), 99_u64.to_be_bytes().to_vec());
        engine.write(batch).and_then(|()| engine.flush()).unwrap();
    }

    fn start(&self) -> Result<DataDir, data_dir::Error> {
        DataDir::open_checked(&self.config, 7, None, &Reading { is_quick: true, ..Reading::default() })
    }

    #[track_caller]
    fn assert_refused(&self, expected: &str) {
        let error = self.start().err().expect("a refusal").to_string();
        assert!(error.contains(expected), "{error}");
        assert!(error.contains(&check(&self.config.data_dir, None).problems[0].to_string()), "{error}");
    }
}

#[tokio::test]
async fn a_state_that_differs_from_the_log_is_accepted_only_if_a_crash_explains_it() {
    let member = Member::filled().await;
    for (term, index) in [(2, 20), (3, 7)] {
        member.apply(term, index);
        member.start().unwrap();
    }
    member.apply(3, 5);
    member.assert_refused("the raft log has committed 2-5");
    member.apply(4, 20);
    member.assert_refused("lacks later votes");
}

#[tokio::test]
async fn a_lost_last_vote_is_not_taken_for_a_torn_write() {
    let member = Member::filled().await;
    let path = member.path("log/0000000000000002.log");
    let earlier_run = fs::read(&path).unwrap();
    let log = member.log();
    let before_vote = fs::read(&path).unwrap();
    log.save_vote(seed::vote(4, 1)).await.unwrap();
    log.close().await;
    for (content, expected) in [(before_vote, "had been synced up to offset"), (earlier_run, "is an old copy")] {
        fs::write(&path, content).unwrap();
        member.assert_refused(expected);
    }
}

#[tokio::test]
async fn a_missing_last_segment_is_noticed_after_a_power_cut() {
    for seed in 0..20 {
        let (disk, path) = (MemDisk::new(true), Path::new("log"));
        let log = open_log(path, disk.clone()).unwrap();
        fill(&log).await;
        let disk = disk.power_cut(seed);
        disk.unlink(&path.join("0000000000000002.log")).unwrap();
        assert!(matches!(log::verify(&disk, path), Err(log::Error::Missing { .. })), "seed {seed}");
    }
}

#[tokio::test]
async fn log_and_state_may_be_absent_only_until_the_first_start_has_created_them() {
    let member = Member::empty();
    member.start().unwrap();
    member.start().unwrap();
    member.log().close().await;
    fs::create_dir_all(member.path("state/gen-0000000001")).unwrap();
    member.start().unwrap();
    member.engine();
    member.start().unwrap().finish_creation().unwrap();
    for name in ["state", "log"] {
        fs::remove_dir_all(member.path(name)).unwrap();
        member.assert_refused("is missing");
    }
}

#[test]
fn a_first_start_of_an_earlier_release_that_wrote_only_the_identity_continues() {
    let (member, identity) = (Member::empty(), Member::empty().start().unwrap().identity);
    fs::create_dir_all(member.path("")).unwrap();
    fs::write(member.path("IDENTITY"), serde_json::to_vec(&identity).unwrap()).unwrap();
    assert_eq!(member.start().unwrap().identity, identity);
}

#[test]
fn an_interrupted_restore_does_not_start_empty() {
    let member = Member::empty();
    DataDir::open_for_restore(&member.config, 7).unwrap();
    member.assert_refused("restore again");
}

#[tokio::test]
async fn an_identity_without_a_checksum_is_compared_with_the_state_and_gets_one() {
    let member = Member::filled().await;
    let own = member.start().unwrap().identity;
    let write =
        |identity: &Identity| fs::write(member.path("IDENTITY"), serde_json::to_vec(identity).unwrap()).unwrap();
    fs::remove_file(member.path("log/OWNER")).unwrap();
    write(&Identity { member: 1, ..own.clone() });
    member.assert_refused("another member id or incarnation");
    write(&own);
    member.start().unwrap().finish_creation().unwrap();
    let text = fs::read_to_string(member.path("IDENTITY")).unwrap();
    assert!(text.contains("checksum"), "{text}");
    assert_eq!(serde_json::from_str::<Identity>(&text).unwrap(), own, "as older releases read it");
}

#[tokio::test]
async fn damage_in_a_large_table_is_refused_once_a_read_has_met_it() {
    let member = Member::filled().await;
    let (engine, mut batch) = (member.engine(), Batch::default());
    (0..=250_000_u32).for_each(|row| batch.put(Family::History, row.to_be_bytes().to_vec(), ""));
    engine.write(batch).and_then(|()| engine.flush()).unwrap();
    drop(engine);
    let files = fs::read_dir(member.path("state/gen-0000000001")).unwrap().map(|entry| entry.unwrap().path());
    let table = files.max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let flip = || {
        let mut content = fs::read(&table).unwrap();
        content[20] ^= 1;
        fs::write(&table, content).unwrap();
    };
    flip();
    member.start().unwrap();
    assert_eq!(check(&member.config.data_dir, None).problems[0].path, table);
    member.engine().get(Family::History, &[0; 4]).unwrap_err();
    member.assert_refused(".sst at offset 0");
    flip();
    member.start().unwrap();
    assert!(!table.with_file_name("DAMAGED").exists());
}

#[tokio::test]
async fn opening_a_state_without_the_check_creates_nothing_over_its_tables() {
    let member = Member::filled().await;
    let (current, aside) = (member.path("state/gen-0000000001/CURRENT"), member.path("aside"));
    let is_rejected = || raft::open_state(&member.path("state"), rocks_engine()).is_err();
    fs::rename(&current, &aside).unwrap();
    assert!(is_rejected() && is_rejected());
    fs::rename(&aside, &current).unwrap();
    fs::write(member.path("state/CURRENT"), "gen-0000000003").unwrap();
    assert!(is_rejected());
    fs::write(member.path("state/CURRENT"), "gen-0000000001").unwrap();
    assert_eq!(check(&member.config.data_dir, None).applied, Some(LogId { term: 2, index: 3 }));
}
