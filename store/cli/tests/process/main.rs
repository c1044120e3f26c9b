//! The binary as a process: exit statuses, texts, signals, certificates, and data that is not its own or damaged.

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

mod auth;
mod binary;
mod chaos;
mod chaos_endpoints;
mod compression;
mod damage;
mod data;
mod demo;
mod flags;
mod gateway;
mod guards;
mod http2;
mod manual;
mod membership;
mod migration;
mod pki;
mod pod;
mod profile;
mod races;
mod released;
mod released_archive;
mod restore;
mod tls;
mod tools;
mod wire;

use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use fairlead_chaos_tests::cluster::process::Target;
use fairlead_test_support::member::{Member, addresses, as_flags, free_ports};
use fairlead_test_support::{node, settings};

/// The binary under test.
const PROGRAM: &str = env!("CARGO_BIN_EXE_etcd");
/// The top of the tree, from the directory in which the tests run.
const TOP: &str = "../..";

/// `FAIRLEAD_ETCD_BIN`, or `etcd` in `PATH`.
fn real_etcd() -> PathBuf {
    Target::etcd().expect("etcd is installed (apt-get install etcd-server)").program().to_owned()
}

fn fairlead(args: &[&str]) -> Output {
    Command::new(PROGRAM).arg("store").args(args).output().unwrap()
}

#[test]
fn a_wrong_command_line_ends_with_status_two_and_says_what_to_try() {
    let output = fairlead(&["--lisen-client-urls=x"]);
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(text.contains("unknown flag --lisen-client-urls") && text.contains("try: --listen-client-urls"), "{text}");
    let output = fairlead(&["--listen-client-urls=http://127.0.0.1:1"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(output.stdout.is_empty());
}

#[test]
fn version_and_help_go_to_stdout_with_status_zero_also_under_etcds_name() {
    assert_eq!(fairlead_test_support::binary().canonicalize().unwrap(), std::fs::canonicalize(PROGRAM).unwrap());
    let folder = tempfile::tempdir().unwrap();
    let etcd = folder.path().join("etcd");
    std::os::unix::fs::symlink(PROGRAM, &etcd).unwrap();
    let version = Command::new(&etcd).arg("--version").output().unwrap();
    assert!(version.status.success() && version.stdout.starts_with(b"etcd Version: 3.7.1\nGit SHA: "));
    assert!(fairlead(&["--help"]).status.success());
}

#[test]
fn a_port_in_use_ends_with_status_one_and_names_the_port() {
    let folder = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let ports = (taken.local_addr().unwrap().port(), free_ports().1);
    let output = Command::new(PROGRAM)
        .arg("store")
        .args(as_flags(&addresses("http", ports)))
        .current_dir(folder.path())
        .output()
        .unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(
        text.contains(&format!("cannot listen on http://127.0.0.1:{}", ports.0)) && text.contains("ss -ltnp"),
        "{text}"
    );
}

#[tokio::test]
async fn a_lone_member_gets_ready_and_ends_in_time_when_terminated() {
    let folder = tempfile::tempdir().unwrap();
    for _ in 0..2 {
        // The second time on the data it left behind.
        let mut member = Member::start(folder.path(), &as_flags(&addresses("http", free_ports())), &[]);
        member.logged("ready to serve client requests").await;
        let pid = i32::try_from(member.process.id().unwrap()).unwrap();
        let asked = Instant::now();
        rustix::process::kill_process(rustix::process::Pid::from_raw(pid).unwrap(), rustix::process::Signal::TERM)
            .unwrap();
        let status = member.process.wait().await.unwrap();
        assert_eq!(std::os::unix::process::ExitStatusExt::signal(&status), Some(15));
        // The member gives up after 1.4 s, but a slow fsync delays even that exit. `docker stop` waits for 10 s.
        let limit_ms = if settings::is_proof() { 1_500 } else { 10_000 };
        assert!(asked.elapsed() < Duration::from_millis(limit_ms), "{:?}", asked.elapsed());
    }
}

#[tokio::test]
async fn a_member_logs_its_tasks_at_sigusr2_and_its_held_warnings_at_exit() {
    use std::io::{Read as _, Write as _};

    use rustix::process::{Pid, Signal, kill_process};

    let (directory, ports) = (tempfile::tempdir().unwrap(), free_ports());
    let flags = [as_flags(&addresses("http", ports)), vec!["--host-whitelist=allowed".to_owned()]].concat();
    let mut member = Member::start(directory.path(), &flags, &[]);
    member.logged("ready to serve client requests").await;
    let pid = Pid::from_raw(member.process.id().unwrap().cast_signed()).unwrap();
    kill_process(pid, Signal::USR2).unwrap();
    member.logged("async tasks alive: ").await;
    for _ in 0..3 {
        let mut stream = std::net::TcpStream::connect(("127.0.0.1", ports.0)).unwrap();
        stream.write_all(b"GET /version HTTP/1.1\r\nHost: other\r\n\r\n").unwrap();
        stream.read_exact(&mut [0]).unwrap();
    }
    kill_process(pid, Signal::TERM).unwrap();
    member.logged(r#""host":"other","repeated":"#).await;
}
