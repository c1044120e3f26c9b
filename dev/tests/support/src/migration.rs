//! A member that runs as etcd or as Fairlead with the same flags, each one's offline tool, and data to move.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use fairlead_chaos_tests::cluster::process::{PATIENT, Port, Target};
use fairlead_etcd_client::{self as etcd, Credentials, kv};
use fairlead_proto::etcd::authpb::permission::Type;
use fairlead_proto::etcd::etcdserverpb as pb;
use rustix::process::{Pid, Signal};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::wait::{PATIENCE, eventually};

pub fn fairlead() -> Target {
    crate::settings::ours()
}

/// Returns the standard output of a success, or the standard error of a failure.
pub async fn output(command: &mut Command) -> Result<String, String> {
    let output = tokio::time::timeout(PATIENCE, command.kill_on_drop(true).output()).await.unwrap().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Runs the etcdutl of `target` in `directory`. etcd 3.4 has those commands in etcdctl.
pub async fn etcdutl(target: &Target, directory: &Path, args: &str) -> Result<String, String> {
    let beside = target.program().with_file_name("etcdutl");
    let mut command = match target {
        Target::Fairlead(program) => {
            let mut command = Command::new(program);
            command.arg0("etcdutl");
            command
        }
        Target::Etcd(_) => Command::new(if beside.exists() { beside } else { "etcdctl".into() }),
    };
    output(command.args(args.split_whitespace()).current_dir(directory)).await
}

/// One member. Its data directory is `data` in its working directory.
pub struct Server {
    pub name: String,
    pub flags: String,
    timing: [&'static str; 2],
    ports: [Port; 2],
    directory: TempDir,
    process: Option<Child>,
}

impl Server {
    /// A cluster of `count` members that are not started yet.
    pub fn cluster(count: usize) -> Vec<Server> {
        // A member that is alone waits for an election at each start. With peers, a slow fsync must not cause one.
        let timing = match count {
            1 => ["--heartbeat-interval=50", "--election-timeout=500"],
            _ => PATIENT,
        };
        let server = |number| Server {
            name: format!("m{number}"),
            flags: String::new(),
            timing,
            ports: [(); 2].map(|()| Port::reserve().unwrap()),
            directory: tempfile::tempdir().unwrap(),
            process: None,
        };
        let mut servers: Vec<Server> = (0..count).map(server).collect();
        let all: Vec<String> = servers.iter().map(|it| format!("{}={}", it.name, it.peer_url())).collect();
        for server in &mut servers {
            let (name, peer, all) = (&server.name, server.peer_url(), all.join(","));
            server.flags =
                format!("--data-dir=data --name={name} --initial-advertise-peer-urls={peer} --initial-cluster={all}");
        }
        servers
    }

    pub fn alone() -> Server {
        Server::cluster(1).remove(0)
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.ports[0].address())
    }

    pub fn peer_url(&self) -> String {
        format!("http://{}", self.ports[1].address())
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.path("log")).unwrap()).into_owned()
    }

    pub fn command(&self, target: &Target) -> Command {
        self.command_as(target.program(), matches!(target, Target::Fairlead(_)).then_some("store"))
    }

    /// `program` with this member's flags.
    pub fn command_as(&self, program: &Path, subcommand: Option<&str>) -> Command {
        let (mut command, url, peer) = (Command::new(program), self.url(), self.peer_url());
        command.args(subcommand).args(self.flags.split_whitespace());
        command.args(["--listen-client-urls", &url, "--advertise-client-urls", &url, "--listen-peer-urls", &peer]);
        command.arg("--bcrypt-cost=4").args(self.timing);
        command.current_dir(self.directory.path()).kill_on_drop(true);
        command
    }

    pub fn spawn(&mut self, target: &Target) {
        let log = File::create(self.path("log")).unwrap();
        self.process = Some(self.command(target).stdout(Stdio::null()).stderr(log).spawn().unwrap());
    }

    /// `Err` has the log of a member that has exited.
    async fn ready_or_exited(&mut self) -> Result<(), String> {
        let mut has_exited = false;
        let settled = eventually(async || {
            has_exited = self.process.as_mut().unwrap().try_wait().unwrap().is_some();
            has_exited
                || self.log().contains(crate::node::READY)
                    && std::net::TcpStream::connect(self.ports[0].address()).is_ok()
        });
        assert!(settled.await, "{}", self.log());
        if has_exited { Err(self.log()) } else { Ok(()) }
    }

    pub async fn ready(&mut self) {
        self.ready_or_exited().await.unwrap_or_else(|log| panic!("exited: {log}"));
    }

    pub async fn try_start(&mut self, target: &Target) -> Result<(), String> {
        self.spawn(target);
        self.ready_or_exited().await
    }

    pub async fn start(&mut self, target: &Target) {
        self.spawn(target);
        self.ready().await;
    }

    /// Expects a start to fail, and returns its message.
    pub async fn fails(&self, target: &Target) -> String {
        output(&mut self.command(target)).await.unwrap_err()
    }

    pub fn signal(&self, signal: Signal) {
        let pid = self.process.as_ref().unwrap().id().unwrap();
        fairlead_chaos_tests::cluster::process::signal_child(Pid::from_raw(pid.cast_signed()).unwrap(), signal)
            .unwrap();
    }

    pub async fn exited(&mut self) {
        tokio::time::timeout(PATIENCE, self.process.take().unwrap().wait()).await.unwrap().unwrap();
    }

    pub async fn stop(&mut self, signal: Signal) {
        self.signal(signal);
        self.exited().await;
    }

    pub fn client(&self) -> etcd::Client {
        let options = etcd::Options { request_timeout: PATIENCE, read_attempt_timeout: PATIENCE, ..Default::default() };
        etcd::Client::connect([self.url()], options).unwrap()
    }

    /// A client of a user that [`enable_auth`] adds.
    pub fn login(&self, user: &str) -> etcd::Client {
        self.client().with_credentials(Credentials::new(user, format!("{user}-password")))
    }

    pub async fn etcdutl(&self, target: &Target, args: &str) -> Result<String, String> {
        etcdutl(target, self.directory.path(), args).await
    }

    /// Saves `saved.db` with etcdctl.
    pub async fn save(&self, flags: &str) {
        let mut command = Command::new("etcdctl");
        command.args(["--endpoints", &self.url(), "snapshot", "save", "saved.db"]).args(flags.split_whitespace());
        output(command.current_dir(self.directory.path())).await.unwrap();
    }

    /// A new member of `target` that runs on a restore of `file`.
    pub async fn restored(target: &Target, file: &Path, flags: &str) -> Server {
        let mut server = Server::alone();
        server.etcdutl(target, &format!("snapshot restore {} {} {flags}", file.display(), server.flags)).await.unwrap();
        server.start(target).await;
        server
    }
}

/// Shows the end of the member's log when a test fails, because the log is deleted with the directory.
impl Drop for Server {
    fn drop(&mut self) {
        if std::thread::panicking() && self.path("log").exists() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("the log of {} ends:\n{}", self.name, lines[lines.len().saturating_sub(15)..].join("\n"));
        }
    }
}

/// Writes keys under `prefix`: several versions, a large value, a lease, and revisions with several changes. With `compact`,
/// compacts at a deletion in the middle of that.
pub async fn populate(client: &etcd::Client, prefix: &str, compact: bool) {
    let put = |key: String, bytes: usize| kv::put(format!("{prefix}/{key}"), vec![b'v'; bytes]);
    let (kept, revoked) = (client.lease_grant(3600, 0).await.unwrap().id, client.lease_grant(900, 0).await.unwrap().id);
    for round in 0..3 {
        let op = |key| pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(key)) };
        let success = (0..100).map(|key| op(put(format!("many/{}", key + 50 * round), key * 9))).collect();
        client.txn(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
    }
    client.put(put("large".into(), 70_000)).await.unwrap();
    for (key, lease) in [("leased", kept), ("revoked/b", revoked), ("revoked/a", revoked)] {
        client.put(pb::PutRequest { lease, ..put(key.into(), 1) }).await.unwrap();
    }
    let deleted = client.delete_range(kv::delete_prefix(format!("{prefix}/many/2"))).await.unwrap();
    client.put(put("many/1".into(), 0)).await.unwrap();
    client.put(put("many/2".into(), 5)).await.unwrap();
    client.lease_revoke(revoked).await.unwrap();
    if compact {
        client
            .compact(pb::CompactionRequest { revision: deleted.header.unwrap().revision, physical: true })
            .await
            .unwrap();
    }
}

/// Adds `root`, and `app`, which may use `/app/`.
pub async fn enable_auth(client: &etcd::Client) {
    for name in ["root", "app"] {
        client.user_add(name, Some(&format!("{name}-password"))).await.unwrap();
        client.role_add(name).await.unwrap();
        client.user_grant_role(name, name).await.unwrap();
    }
    client.role_grant_permission("app", Type::Readwrite, kv::prefix("/app/")).await.unwrap();
    client.auth_enable().await.unwrap();
}

/// Asserts that what [`enable_auth`] set up is in force. The attempts change nothing.
pub async fn assert_auth(server: &Server) {
    assert!(server.client().put(kv::put("/app/k", "")).await.unwrap_err().message().contains("user name is empty"));
    let app = server.login("app");
    app.range(kv::prefix("/app/")).await.unwrap();
    assert!(app.put(kv::put("/denied", "")).await.unwrap_err().message().contains("permission denied"));
}
