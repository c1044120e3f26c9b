//! The store-only binary as a process: its commands, its messages, and a cluster that the chaos suite's harness runs.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use fairlead_chaos_tests::cluster::process::{Cluster, Config};
use fairlead_chaos_tests::run::target::Candidate;
use fairlead_etcd_client::{Client, Options, kv};

use crate::PROGRAM;

/// Runs `program` in `directory`, and checks its exit status and that it prints `expected`. Returns all that it printed.
#[track_caller]
fn check(program: &str, directory: &Path, arguments: &str, status: i32, expected: &str) -> String {
    let output = Command::new(program).args(arguments.split(' ')).current_dir(directory).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.code() == Some(status) && text.contains(expected), "{arguments}: {}\n{text}", output.status);
    text
}

#[test]
fn the_binary_names_no_source_file_by_its_path_on_this_machine() {
    let binary = std::fs::read(PROGRAM).unwrap();
    let first = |pattern| {
        regex::bytes::Regex::new(pattern).unwrap().find(&binary).map(|it| it.as_bytes().escape_ascii().to_string())
    };
    assert!(first(r"/crates/tokio-[0-9.]+/src/").is_some() && first(r"db/db_impl/db_impl\.cc").is_some());
    assert_eq!(first(r"/registry/src/[^/]+/[^/]+/(src|rocksdb)/"), None);
}

#[test]
fn store_only_binary_has_the_store_commands_and_suggests_no_others() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    std::fs::write(directory.join("bad.yml"), "log-level: loud\n").unwrap();
    for (arguments, status, expected) in [
        ("--version", 0, "etcd Version: "),
        ("version", 0, "Worker threads: "),
        ("--help", 0, "Run and maintain the store:\n  snapshot  "),
        ("--config-file bad.yml", 1, "unrecognized level"),
        ("apiserver", 2, "is not a valid flag"),
        ("certs client admin", 1, "`certs init`"),
        ("certs init", 0, "ca.crt"),
        ("certs client admin", 0, "CN=admin"),
        ("member replace", 2, "Usage: etcd member replace"),
        ("doctor --help", 0, "Usage: etcd doctor"),
        ("snapshot save --help", 0, "\n  etcd snapshot save backup.db "),
        ("doctor -- --version", 2, "`etcd doctor --help` and `etcd --help`"),
    ] {
        let text = check(PROGRAM, directory, arguments, status, expected);
        assert!(!text.contains("`fairlead "), "{arguments}: {text}");
    }
    assert!(!check(PROGRAM, directory, "version -o json", 0, "\"formats\"").contains("kubernetes"));

    let link = directory.join("etcdutl");
    std::os::unix::fs::symlink(PROGRAM, &link).unwrap();
    check(link.to_str().unwrap(), directory, "version", 0, "etcdutl version: ");
}

// The links between the members are tasks of this runtime, and must run while `check` blocks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_only_binary_is_a_chaos_target_that_replicates_and_restores() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let candidate = Candidate::find(&format!("store={PROGRAM}"), directory).unwrap();
    assert!(candidate.is_ours());
    let cluster = Cluster::start(Config::new(candidate.program)).await.unwrap();
    cluster.wait_leader(Duration::from_secs(30)).await.unwrap();
    let urls = cluster.client_urls();
    let [writer, reader] = [0, 2].map(|member| Client::connect([&urls[member]], Options::default()).unwrap());
    writer.put(kv::put("greeting", "hello")).await.unwrap();
    assert_eq!(reader.range(kv::key("greeting")).await.unwrap().kvs[0].value, "hello");
    check(PROGRAM, directory, &format!("doctor --endpoints={}", urls.join(",")), 0, "3 of 3 voting members");

    let (mut stream, mut snapshot) = (reader.snapshot().await.unwrap(), Vec::new());
    while let Some(part) = stream.next().await.unwrap() {
        snapshot.extend_from_slice(&part.blob);
    }
    cluster.shutdown().await.unwrap();
    std::fs::write(directory.join("backup.db"), snapshot).unwrap();
    let restored = check(PROGRAM, directory, "snapshot restore backup.db --data-dir=d", 0, "restored revision 2 ");
    assert!(restored.contains("\n  etcd --name default"), "{restored}");
}
