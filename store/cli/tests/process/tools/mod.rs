//! Discovery, `member`, `snapshot save`, `doctor`, `--memory-mlock`, and the start under Debian's systemd unit.

mod archive_health;
mod directories;
mod discovery;
mod doctor;
mod encryption;
mod exposure;
mod memory;
mod past;
mod quorum;
mod recover;
mod replace;
mod revisions;
mod s3;
mod salvage;
mod sharing;
mod space;
mod standby;
mod stops;
mod systemd;
mod undelete;

use std::process::Stdio;
use std::time::Duration;

use fairlead_test_support::wait::{PATIENCE, eventually, within};
use tokio::process::{Child, Command};
use tonic::transport::{Channel, Endpoint};

use crate::node::{Node, cluster, patient, ports, url};
use crate::settings::program;

crate::flags::scenarios! {
    memory::locked_memory => "memory-mlock";
    discovery::srv_records => "discovery-srv discovery-srv-name";
    discovery::registry_in_etcd => "discovery-token discovery-endpoints";
    discovery::secured_registry => "discovery-cacert discovery-cert discovery-key discovery-user discovery-password
        discovery-insecure-skip-tls-verify";
    discovery::silent_registry => "discovery-insecure-transport discovery-dial-timeout discovery-request-timeout
        discovery-keepalive-time discovery-keepalive-timeout";
}

/// What a program has printed, and its exit status.
#[derive(Debug)]
struct Finished {
    status: Option<i32>,
    stdout: String,
    stderr: String,
}

async fn finish(command: &mut Command) -> Finished {
    let output = tokio::time::timeout(PATIENCE, command.kill_on_drop(true).output()).await.expect("it exits").unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    Finished { status: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr) }
}

/// The binary with the arguments of `line`, in the directory of `node`.
fn fairlead(node: &Node, line: &str) -> Command {
    let mut command = Command::new(program());
    command.args(line.split_whitespace()).env_clear().current_dir(node.path("")).kill_on_drop(true);
    command
}

/// Runs a command that must end with `status` and print `expected`, and returns its standard output.
async fn run(node: &Node, line: &str, status: i32, expected: &str) -> String {
    let finished = finish(&mut fairlead(node, line)).await;
    let is_printed = finished.stdout.contains(expected) || finished.stderr.contains(expected);
    assert!(finished.status == Some(status) && is_printed, "{line}: {finished:?}");
    finished.stdout
}

/// The first line of `output` that contains `part`.
fn line_with<'a>(output: &'a str, part: &str) -> &'a str {
    output.lines().find(|line| line.contains(part)).expect(output)
}

/// Runs a script that must succeed in the directory of `node`, with the binary on its path, and returns its output.
async fn shell(node: &Node, script: &str) -> String {
    let mut command = Command::new("sh");
    command.args(["-ec", &format!("PATH=${{0%/*}}:$PATH\n{script}")]).arg(program());
    let finished = finish(command.current_dir(node.path(""))).await;
    assert_eq!(finished.status, Some(0), "{script}: {finished:?}");
    finished.stdout
}

/// Runs strace until the result is dropped. It lists the calls in the file `strace` of `node`.
/// `None`: that is not possible here.
async fn strace(node: &Node, arguments: &str) -> Option<Child> {
    let mut command = Command::new("strace");
    command.args(["-o", "strace"]).args(arguments.split_whitespace()).current_dir(node.path(""));
    let messages = std::fs::File::create(node.path("strace.log")).unwrap();
    if let Ok(mut strace) = command.stderr(messages).kill_on_drop(true).spawn() {
        let is_attached = || std::fs::read_to_string(node.path("strace.log")).unwrap().contains(" attached");
        assert!(eventually(async || is_attached() || strace.try_wait().unwrap().is_some()).await);
        if is_attached() {
            return Some(strace);
        }
    }
    fairlead_dev::skip!("strace cannot attach to a process here");
    None
}

/// Runs etcdctl until it succeeds, and returns its output.
async fn etcdctl(line: &str) -> String {
    let mut last = None;
    let succeeds = eventually(async || {
        last.insert(finish(Command::new("etcdctl").arg("--command-timeout=50s").args(line.split_whitespace())).await)
            .status
            == Some(0)
    });
    assert!(succeeds.await, "etcdctl {line}: {last:?}");
    last.unwrap().stdout
}

/// Waits until a timeline in the directory `archive` of `node` ends at `revision`.
async fn archived(node: &Node, revision: i64) {
    archived_within(PATIENCE, node, revision).await;
}

async fn archived_within(patience: Duration, node: &Node, revision: i64) {
    let (mut listed, end) = (String::new(), format!(" to {revision}, "));
    let is_there = async || {
        listed = finish(&mut fairlead(node, "snapshot ls archive")).await.stdout;
        listed.contains(&end)
    };
    assert!(within(patience, is_there).await, "{revision}: {listed}\n{}", node.log());
}

/// A connection whose calls are not repeated.
async fn channel(node: &Node) -> Channel {
    Endpoint::from_shared(url(node.client_port)).unwrap().connect().await.unwrap()
}

async fn start_all(nodes: &mut [Node]) {
    for node in &mut *nodes {
        node.spawn().await;
    }
    for node in &*nodes {
        node.ready().await;
    }
}

/// Waits until one of `nodes` leads, and returns its index.
async fn leader(nodes: &[Node]) -> usize {
    let mut found = None;
    let has_leader = eventually(async || {
        for (index, node) in nodes.iter().enumerate() {
            let status = node.client().status().await.unwrap();
            found = found.or((status.leader == status.header.unwrap().member_id).then_some(index));
        }
        found.is_some()
    });
    assert!(has_leader.await);
    found.unwrap()
}

async fn stop(node: &mut Node) {
    node.signal(rustix::process::Signal::TERM);
    node.exit().await;
}

/// The flags with which a restore makes `node` a cluster of one.
fn alone(node: &Node) -> String {
    format!("--initial-advertise-peer-urls={0} --initial-cluster=default={0}", url(node.peer_port))
}

/// Starts a real etcd with the URLs and the directory of `node`.
fn real_etcd(node: &Node) -> Child {
    let args = node.args.iter().filter(|arg| !arg.starts_with("--log-outputs"));
    let mut command = Command::new(crate::real_etcd());
    command.args(args).current_dir(node.path("")).stdout(Stdio::null()).stderr(Stdio::null());
    command.kill_on_drop(true).spawn().unwrap()
}

/// A URL that nothing listens on.
fn unused_url() -> String {
    url(ports::<1>()[0])
}
