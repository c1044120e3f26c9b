//! The files of a lone member, which has no peer to recover from.

use std::collections::BTreeMap;

use fairlead_etcd_client::{self as etcd, kv};
use fairlead_store::offline::integrity;
use fairlead_test_support::damage::cases::{Damage, Tree, is_exhaustive, record_starts};
use fairlead_test_support::damage::subject::Subject;
use fairlead_test_support::member::{addresses, as_flags, free_ports};
use fairlead_test_support::wait::{PATIENCE, eventually};
use rustix::process::Signal;

use crate::node::READY;

/// Two such values do not fit into one segment.
const LARGE_BYTES: usize = 40 << 10;

struct Member {
    subject: Subject,
    port: u16,
    acknowledged: BTreeMap<String, Vec<u8>>,
}

impl Member {
    fn new() -> Member {
        let ports = free_ports();
        let line = "store --log-segment-bytes=65536 --snapshot-count=280 --experimental-snapshot-catchup-entries=10";
        let args = line.split(' ').map(str::to_owned).chain(as_flags(&addresses("http", ports))).collect();
        let subject = Subject { directory: tempfile::tempdir().unwrap(), args, ready: READY };
        Member { subject, port: ports.0, acknowledged: BTreeMap::new() }
    }

    /// Some keys are only in tables. After `Signal::KILL`, others are only in the log.
    async fn with_purged_log(signal: Signal) -> (Member, Tree) {
        let (member, _, stopped) = Member::with_purged_log_around_stop(signal).await;
        (member, stopped)
    }

    /// Also returns the files of the state as they were just before the stop.
    async fn with_purged_log_around_stop(signal: Signal) -> (Member, Tree, Tree) {
        let mut member = Member::new();
        let process = member.subject.start().await.unwrap();
        member.put("early", 300, 200).await;
        let first = member.subject.data().join("member/log/0000000000000001.log");
        assert!(eventually(async || !first.exists()).await, "the log is not purged");
        // The end of a read must not make RocksDB replace the tables that it has just flushed.
        member.verify().await;
        member.put("large", 2, LARGE_BYTES).await;
        member.put("last", 1, 200).await;
        let running = Tree::read(&member.subject.data().join("member/state"));
        member.subject.stop(process, signal).await;
        let stopped = Tree::read(&member.subject.data());
        (member, running, stopped)
    }

    fn client(&self) -> etcd::Client {
        let options = etcd::Options { request_timeout: PATIENCE, read_attempt_timeout: PATIENCE, ..Default::default() };
        etcd::Client::connect([format!("http://127.0.0.1:{}", self.port)], options).unwrap()
    }

    async fn put(&mut self, prefix: &str, count: usize, bytes: usize) {
        let client = self.client();
        for key in (0..count).map(|number| format!("/{prefix}-{number}")) {
            let value: Vec<u8> = key.bytes().cycle().take(bytes).collect();
            client.put(kv::put(key.clone(), value.clone())).await.unwrap();
            self.acknowledged.insert(key, value);
        }
    }

    async fn verify(&self) {
        let served = self.client().range(kv::prefix("/")).await.unwrap();
        let expected = self.acknowledged.iter().map(|(key, value)| (key.as_bytes(), &value[..]));
        let is_complete = served.kvs.iter().map(|kv| (&kv.key[..], &kv.value[..])).eq(expected);
        assert!(is_complete, "it serves {} of {} keys", served.count, self.acknowledged.len());
        assert_eq!(served.header.unwrap().revision, served.count + 1);
    }
}

#[tokio::test]
async fn each_file_after_a_clean_stop() {
    let (member, tree) = Member::with_purged_log(Signal::TERM).await;
    member.subject.run_all(&tree, &tree.cases(0), &async || member.verify().await).await;
}

#[tokio::test]
async fn each_file_after_a_kill() {
    let (member, tree) = Member::with_purged_log(Signal::KILL).await;
    member.subject.run_all(&tree, &tree.cases(2), &async || member.verify().await).await;
}

#[tokio::test]
async fn a_changed_byte_before_the_applied_entry_does_not_reset_the_log() {
    let mut member = Member::new();
    for (prefix, bytes, signal) in [("first", 10, Signal::TERM), ("large", LARGE_BYTES, Signal::KILL)] {
        let process = member.subject.start().await.unwrap();
        member.put(prefix, 2, bytes).await;
        member.subject.stop(process, signal).await;
    }
    let tree = Tree::read(&member.subject.data());
    let (path, offset) = tree.find("member/log", "/first-0");
    let error = member.subject.run(&tree, &path, Damage::Changed(offset, 1), &async || member.verify().await).await;
    let (error, repair) = (error.unwrap(), format!("member repair --data-dir {}", member.subject.data().display()));
    assert!(error.contains("1.log at offset ") && error.contains(&repair), "{error}");
}

#[tokio::test]
async fn a_segment_that_has_lost_the_whole_last_run_is_refused() {
    let (mut member, mut trees) = (Member::new(), Vec::new());
    for (prefix, signal) in [("first", Signal::TERM), ("second", Signal::KILL)] {
        let process = member.subject.start().await.unwrap();
        member.put(prefix, 2, 10).await;
        member.subject.stop(process, signal).await;
        trees.push(Tree::read(&member.subject.data()));
    }
    trees[0].put_back(&trees[1].find("member/log", "/second-0").0);
    let error = member.subject.start().await.unwrap_err();
    assert!(error.contains("lacks later votes and entries"), "{error}");
}

#[tokio::test]
async fn losses_that_resemble_a_crash_or_a_new_member_are_refused() {
    let (member, tree) = Member::with_purged_log(Signal::KILL).await;
    let (newest, last_put) = tree.find("member/log", "/last-0");
    let (table, _) = tree.find(".sst", "/early-0");
    let (identity, field) = tree.find("member/IDENTITY", "\"cluster\": ");
    let doctor = format!("`{} doctor", crate::settings::program().file_name().unwrap().display());
    for (path, damage, expected) in [
        (tree.find("CURRENT", "MANIFEST").0, Damage::Missing, "is missing"),
        (member.subject.data().join("member/state"), Damage::Missing, doctor.as_str()),
        (newest.clone(), Damage::Changed(last_put, 1), "had been synced"),
        (newest, Damage::Missing, "is missing"),
        (table.clone(), Damage::Missing, "MANIFEST"),
        (table, Damage::Changed(20, 1), ".sst at offset 0"),
        (identity, Damage::Changed(field + 22, 1), "checksum"),
    ] {
        let error = member.subject.run(&tree, &path, damage, &async || member.verify().await).await.unwrap();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_manifest_cut_between_records_is_accepted_only_if_the_log_has_the_rest() {
    let (member, running, mut tree) = Member::with_purged_log_around_stop(Signal::TERM).await;
    let (path, _) = tree.find("MANIFEST", "lease_keys");
    // After the flush at the stop, RocksDB may have merged the tables that an earlier end of the manifest names.
    let length = running.0[&path].as_ref().unwrap().len();
    tree.0.extend(running.0.into_iter().filter(|(path, _)| path.extension().is_some_and(|it| it == "sst")));
    tree.put_back(&member.subject.data());
    let starts: Vec<usize> = record_starts(tree.0[&path].as_ref().unwrap()).filter(|at| *at <= length).collect();
    let accepted = starts.partition_point(|length| {
        tree.put_back(&path);
        Damage::Cut(*length).apply(&path);
        !integrity::check(&member.subject.data(), None).problems.is_empty()
    });
    let run =
        async |length| member.subject.run(&tree, &path, Damage::Cut(length), &async || member.verify().await).await;
    assert!(run(starts[accepted - 1]).await.unwrap().contains("in neither the database nor the raft log"));
    assert_eq!(run(starts[accepted]).await, None);
}

#[tokio::test]
async fn a_changed_byte_in_any_block_of_a_table_is_attributed_to_that_table() {
    let member = Member::new();
    member.subject.stop(member.subject.start().await.unwrap(), Signal::TERM).await;
    let tree = Tree::read(&member.subject.data());
    let (table, _) = tree.find(".sst", "fairlead state 1");
    let mut problems = Vec::new();
    for offset in (0..tree.0[&table].as_ref().unwrap().len()).step_by(if is_exhaustive() { 1 } else { 23 }) {
        Damage::Changed(offset, 1 << (offset % 8)).apply(&table);
        problems.extend(integrity::check(&member.subject.data(), None).problems);
        tree.put_back(&table);
    }
    assert!(problems.iter().any(|problem| !problem.reason.contains(".sst")), "RocksDB has always named the table");
    problems.retain(|problem| problem.path != table);
    assert_eq!(problems, []);
}

#[tokio::test]
async fn a_table_that_is_damaged_while_the_member_runs_is_named_by_the_failed_read() {
    let (member, tree) = Member::with_purged_log(Signal::TERM).await;
    let _process = member.subject.start().await.unwrap();
    let (table, _) = tree.find(".sst", "k/early-0");
    Damage::Changed(20, 1).apply(&table);
    member.client().range(kv::prefix("/")).await.unwrap_err();
    let log = std::fs::read_to_string(member.subject.directory.path().join("stderr")).unwrap();
    let line = log.lines().find(|line| line.contains("failed to read the database")).expect(&log);
    assert!(line.contains(table.to_str().unwrap()) && line.contains("checksum mismatch"), "{line}");
}
