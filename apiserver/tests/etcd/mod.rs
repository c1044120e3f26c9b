//! A real etcd for tests with whole apiservers. Debian has it as `etcd-server`; `FAIRLEAD_ETCD_BIN` names another.

use std::ffi::OsString;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::net::TcpStream;

/// An etcd of its own, gone with the test.
pub(crate) struct Etcd {
    process: Child,
    /// Where it listens.
    pub(crate) url: String,
    peer: String,
    folder: tempfile::TempDir,
}

/// The port is left in TIME_WAIT: for a minute the kernel assigns it to no other test, but etcd can bind it.
pub(crate) fn free_port() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let _client = std::net::TcpStream::connect(address).unwrap();
    drop(listener.accept().unwrap());
    address.port()
}

fn free_url() -> String {
    format!("http://127.0.0.1:{}", free_port())
}

fn spawn(folder: &Path, url: &str, peer: &str, flags: &[&str]) -> Child {
    let binary = std::env::var_os("FAIRLEAD_ETCD_BIN").unwrap_or_else(|| OsString::from("etcd"));
    Command::new(binary)
        .arg("--data-dir")
        .arg(folder.join("data"))
        .args(["--listen-client-urls", url, "--advertise-client-urls", url])
        .args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer])
        .args(["--initial-cluster", &format!("default={peer}")])
        .args(flags)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("etcd is installed (apt-get install etcd-server)")
}

impl Etcd {
    /// Starts one on free ports, with an empty folder.
    pub(crate) fn start() -> Etcd {
        Etcd::start_with(&["--unsafe-no-fsync"])
    }

    /// Starts one that loses nothing when it is stopped.
    pub(crate) fn start_durable() -> Etcd {
        Etcd::start_with(&[])
    }

    /// Starts one with further flags, which override those of the same name.
    pub(crate) fn start_with(flags: &[&str]) -> Etcd {
        let (folder, url, peer) = (tempfile::tempdir().unwrap(), free_url(), free_url());
        Etcd { process: spawn(folder.path(), &url, &peer, flags), url, peer, folder }
    }

    /// Starts the three members of one cluster.
    pub(crate) fn start_three() -> [Etcd; 3] {
        let peers = [free_url(), free_url(), free_url()];
        let cluster = format!("0={},1={},2={}", peers[0], peers[1], peers[2]);
        [0, 1, 2].map(|at| {
            let (folder, url, peer) = (tempfile::tempdir().unwrap(), free_url(), peers[at].clone());
            let flags = ["--name", &at.to_string(), "--initial-cluster", &cluster, "--pre-vote", "--unsafe-no-fsync"];
            Etcd { process: spawn(folder.path(), &url, &peer, &flags), url, peer, folder }
        })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    fn stop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    /// Stops it, and starts it at its URL.
    pub(crate) fn restart(&mut self) {
        self.stop();
        self.process = spawn(self.folder.path(), &self.url, &self.peer, &[]);
    }

    /// Stops it, copies its data directory, and starts it again.
    pub(crate) fn backup(&mut self) -> tempfile::TempDir {
        self.stop();
        let backup = tempfile::tempdir().unwrap();
        assert!(
            Command::new("cp")
                .arg("-a")
                .arg(self.folder.path().join("data"))
                .arg(backup.path())
                .status()
                .unwrap()
                .success()
        );
        self.process = spawn(self.folder.path(), &self.url, &self.peer, &[]);
        backup
    }

    /// Starts it from a backup at a URL that no client knows, which is returned, until the next [`Etcd::restart`].
    pub(crate) fn restore_elsewhere(&mut self, backup: tempfile::TempDir) -> String {
        self.stop();
        let url = free_url();
        self.folder = backup;
        self.process = spawn(self.folder.path(), &url, &self.peer, &[]);
        url
    }

    /// Waits until it takes connections, so that nobody measures its start.
    pub(crate) async fn listens(&self) {
        let address = self.url.trim_start_matches("http://");
        while TcpStream::connect(address).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
