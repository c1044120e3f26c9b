//! A member process with a directory, ports and a log file of its own, for tests that poll its state.

use std::cell::RefCell;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Stdio;

use fairlead_chaos_tests::cluster::process::Port;
use fairlead_chaos_tests::page::Page;
use fairlead_etcd_client as etcd;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::member::{addresses, as_flags};
use crate::settings::program;
use crate::wait::{PATIENCE, eventually};

pub const READY: &str = "ready to serve client requests";

/// Ports that stay reserved until the test's thread ends. The kernel would hand an ephemeral one out again before it is bound.
pub fn ports<const N: usize>() -> [u16; N] {
    thread_local!(static RESERVED: RefCell<Vec<Port>> = const { RefCell::new(Vec::new()) });
    let reserved = [(); N].map(|()| Port::reserve().unwrap());
    let numbers = reserved.each_ref().map(|port| port.address().port());
    RESERVED.with_borrow_mut(|all| all.extend(reserved));
    numbers
}

/// One member. Its process is killed when it is dropped.
pub struct Node {
    process: Option<Child>,
    directory: TempDir,
    pub client_port: u16,
    pub peer_port: u16,
    pub peer_url: String,
    pub args: Vec<String>,
    pub environment: Vec<(String, String)>,
}

impl Node {
    /// A member that is not started yet, with client and peer URLs of `scheme` and the flags in `args`.
    pub fn new(scheme: &str, args: &str) -> Node {
        let [client_port, peer_port] = ports();
        let directory = tempfile::tempdir().unwrap();
        let urls = as_flags(&addresses(scheme, (client_port, peer_port)));
        let peer_url = format!("{scheme}://127.0.0.1:{peer_port}");
        let mut node =
            Node { process: None, directory, client_port, peer_port, peer_url, args: urls, environment: Vec::new() };
        node.add("--log-outputs=member.log");
        node.add(args);
        node
    }

    /// Adds flags, separated by white space.
    pub fn add(&mut self, args: &str) {
        self.args.extend(args.split_whitespace().map(str::to_owned));
    }

    /// Has the cluster add this member as a learner, starts it as `etcdctl member add` says, and has it promoted. Returns its id.
    pub async fn join(&mut self, name: &str, cluster: &etcd::Client) -> u64 {
        let urls = vec![self.peer_url.clone()];
        let mut members = Vec::new();
        let added = eventually(async || {
            // Rejected until the voters have been connected for a while. After a timeout, the list shows the outcome.
            cluster.member_add(urls.clone(), true).await.ok();
            members = cluster.member_list(true).await.map(|list| list.members).unwrap_or_default();
            members.iter().any(|member| member.peer_ur_ls == urls)
        });
        assert!(added.await, "{name} is not added");
        let id = members.iter().find(|member| member.peer_ur_ls == urls).unwrap().id;
        let named =
            members.iter().map(|it| format!("{}={}", if it.id == id { name } else { &it.name }, it.peer_ur_ls[0]));
        let initial = named.collect::<Vec<_>>().join(",");
        self.add(&format!("--initial-cluster={initial} --initial-cluster-state=existing"));
        self.launch().await;
        self.ready().await;
        let promoted = eventually(async || {
            cluster.member_promote(id).await.ok();
            let listed = cluster.member_list(true).await;
            listed.is_ok_and(|list| list.members.iter().any(|member| member.id == id && !member.is_learner))
        });
        assert!(promoted.await, "{name} is not promoted: {}", self.log());
        id
    }

    pub fn pid(&self) -> u32 {
        self.process.as_ref().unwrap().id().unwrap()
    }

    pub fn signal(&self, signal: rustix::process::Signal) {
        let pid = rustix::process::Pid::from_raw(self.pid().cast_signed()).unwrap();
        fairlead_chaos_tests::cluster::process::signal_child(pid, signal).unwrap();
    }

    /// Kills the process, if it runs.
    pub async fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().await.unwrap();
        }
    }

    /// Starts the process with an empty log, in place of one that runs, and does not wait for it.
    pub async fn launch(&mut self) {
        self.launch_with(Command::new(program()).arg("store")).await;
    }

    /// Like [`Node::launch`], with any program that takes etcd's flags.
    pub async fn launch_with(&mut self, command: &mut Command) {
        self.kill().await;
        std::fs::write(self.path("member.log"), "").unwrap();
        command.args(&self.args).envs(self.environment.iter().cloned()).current_dir(self.directory.path());
        self.process = Some(command.stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap());
    }

    /// Like [`Node::launch`], and waits until its client port is bound.
    pub async fn spawn(&mut self) {
        self.launch().await;
        let bound = eventually(async || {
            let status = self.process.as_mut().unwrap().try_wait().unwrap();
            assert!(status.is_none(), "{:?} exited: {}", self.args, self.log());
            TcpStream::connect(("127.0.0.1", self.client_port)).is_ok()
        });
        assert!(bound.await, "{}", self.log());
    }

    pub async fn ready(&self) {
        assert!(self.logs(&[READY]).await, "{}", self.log());
    }

    /// Like [`Node::spawn`], and waits until the member is ready.
    pub async fn start(&mut self) {
        self.spawn().await;
        self.ready().await;
    }

    /// Waits until the process exits by itself, and returns its status.
    pub async fn exit(&mut self) -> Option<i32> {
        let status = tokio::time::timeout(PATIENCE, self.process.take().unwrap().wait()).await;
        status.unwrap_or_else(|_| panic!("it does not exit: {}", self.log())).unwrap().code()
    }

    /// Runs the member with `args` added, expects exit status 1, and returns its standard error.
    pub async fn fails_with(&self, args: &str) -> String {
        let mut command = Command::new(program());
        command.arg("store").args(&self.args).args(args.split_whitespace()).current_dir(self.directory.path());
        let output = tokio::time::timeout(PATIENCE, command.kill_on_drop(true).output()).await;
        let output = output.expect("the member exits").unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{stderr}");
        stderr
    }

    /// A path in the member's working directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.path("member.log")).unwrap()).into_owned()
    }

    /// Whether a line that contains all of `parts` is logged in time.
    pub async fn logs(&self, parts: &[&str]) -> bool {
        eventually(async || self.log().lines().any(|line| parts.iter().all(|part| line.contains(part)))).await
    }

    pub fn client(&self) -> etcd::Client {
        let options = etcd::Options { request_timeout: PATIENCE, read_attempt_timeout: PATIENCE, ..Default::default() };
        etcd::Client::connect([format!("http://127.0.0.1:{}", self.client_port)], options).unwrap()
    }

    pub async fn metrics(&self) -> Page {
        Page::of(&format!("http://127.0.0.1:{}", self.client_port)).await.unwrap()
    }
}

pub fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

/// A stall of the machine must not cause an election, which would fail a command that is run only once.
pub fn patient() -> String {
    format!("--unsafe-no-fsync {}", fairlead_chaos_tests::cluster::process::PATIENT.join(" "))
}

/// The members `m0`, `m1`, … of one cluster, not started yet.
pub fn cluster<const N: usize>() -> [Node; N] {
    let flags = |at| format!("--name=m{at} {}", patient());
    let mut nodes: [Node; N] = std::array::from_fn(|at| Node::new("http", &flags(at)));
    let members: Vec<_> = nodes.iter().enumerate().map(|(at, node)| format!("m{at}={}", url(node.peer_port))).collect();
    for node in &mut nodes {
        node.add(&format!("--initial-cluster={}", members.join(",")));
    }
    nodes
}
