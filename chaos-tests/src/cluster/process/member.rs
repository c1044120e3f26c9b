//! One member: its addresses, its data, and the process that runs it now.
//!
//! Ports, name and data folder stay the same over restarts; [`Supervised`] has the process.

use std::ffi::OsString;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::guard::Guard;
use super::ports::Port;
use super::supervised::{State, Supervised, Terminated};
use super::{Error, Target};
use crate::cluster::proxy::{Proxy, Roster};

/// What etcd logs, and Fairlead too, once requests are answered.
const READY_LINE: &str = "ready to serve client requests";

/// One member of a cluster.
pub struct Member {
    pub(super) process: Supervised,
    target: Mutex<Target>,
    pub(super) wrapper: Vec<OsString>,
    pub(super) args: Vec<OsString>,
    /// Flags that override `args`.
    own_flags: Mutex<Vec<String>>,
    /// Flags that override the cluster that `args` names.
    cluster_flags: Mutex<Vec<String>>,
    pub(super) env: Vec<(String, String)>,
    pub(super) data_dir: PathBuf,
    pub(super) client: Port,
    pub(super) peer: Port,
    pub(super) direct_peers: bool,
    pub(super) has_tls: bool,
    pub(super) peer_proxy: Proxy,
    pub(super) client_proxy: Proxy,
    pub(super) roster: Roster,
    /// Its peer address, if it runs in a network namespace. Peers then use no proxy.
    pub(super) namespaced_peer: Option<SocketAddrV4>,
}

/// The parts of a member that the cluster prepares.
pub(super) struct Parts {
    pub(super) name: String,
    pub(super) data_dir: PathBuf,
    pub(super) log: PathBuf,
    pub(super) wrapper: Vec<OsString>,
    pub(super) target: Target,
    pub(super) env: Vec<(String, String)>,
    pub(super) client: Port,
    pub(super) peer: Port,
    pub(super) direct_peers: bool,
    pub(super) has_tls: bool,
    pub(super) peer_proxy: Proxy,
    pub(super) client_proxy: Proxy,
    pub(super) ready_within: Duration,
    pub(super) roster: Roster,
    pub(super) guard: Arc<Guard>,
}

impl Member {
    pub(super) fn new(parts: Parts) -> Member {
        Member {
            process: Supervised::new(parts.name, parts.log, READY_LINE, parts.ready_within, parts.guard),
            data_dir: parts.data_dir,
            wrapper: parts.wrapper,
            target: Mutex::new(parts.target),
            args: Vec::new(),
            own_flags: Mutex::default(),
            cluster_flags: Mutex::default(),
            env: parts.env,
            client: parts.client,
            peer: parts.peer,
            direct_peers: parts.direct_peers,
            has_tls: parts.has_tls,
            peer_proxy: parts.peer_proxy,
            client_proxy: parts.client_proxy,
            roster: parts.roster,
            namespaced_peer: None,
        }
    }

    /// The member's name, `n1` and so on.
    pub fn name(&self) -> &str {
        self.process.name()
    }

    /// Its process, whether it runs or not.
    pub fn process(&self) -> &Supervised {
        &self.process
    }

    pub(super) fn url(&self, address: SocketAddrV4) -> String {
        format!("{}://{address}", if self.has_tls { "https" } else { "http" })
    }

    /// The address in [`client_url`](Self::client_url).
    pub fn client_address(&self) -> SocketAddrV4 {
        self.client.address()
    }

    /// Where clients reach the member itself; this is what it advertises.
    pub fn client_url(&self) -> String {
        self.url(self.client.address())
    }

    /// Where clients reach the member through its fault proxy (links between it and [`OUTSIDE`](crate::cluster::proxy::OUTSIDE)).
    pub fn client_proxy_url(&self) -> String {
        self.url(self.client_proxy.address())
    }

    /// Where peers reach the member: its fault proxy, unless the cluster has [`direct_peers`](super::Config::direct_peers).
    pub fn peer_url(&self) -> String {
        self.url(self.namespaced_peer.unwrap_or(if self.direct_peers {
            self.peer.address()
        } else {
            self.peer_proxy.address()
        }))
    }

    /// The pid of the process that runs now.
    pub fn pid(&self) -> Option<u32> {
        self.process.pid()
    }

    /// The file that has everything the member has written to its standard error, over all its runs.
    pub fn log_path(&self) -> &Path {
        self.process.log_path()
    }

    /// Where the member keeps its data.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// What the process is doing.
    pub fn state(&self) -> State {
        self.process.state()
    }

    /// How the last run ended, if it has.
    pub fn exit_status(&self) -> Option<ExitStatus> {
        self.process.exit_status()
    }

    /// The program that the next start runs.
    pub(crate) fn program(&self) -> Target {
        self.target.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets the program of every later start.
    pub(crate) fn set_program(&self, program: Target) {
        *self.target.lock().unwrap_or_else(PoisonError::into_inner) = program;
    }

    /// Sets flags that override the cluster's at every later start.
    pub(crate) fn set_flags(&self, flags: Vec<String>) {
        *self.own_flags.lock().unwrap_or_else(PoisonError::into_inner) = flags;
    }

    /// Sets `--initial-cluster` and `--initial-cluster-state` of every later start.
    pub(crate) fn set_cluster(&self, initial_cluster: &str, state: &str) {
        let flags = vec![format!("--initial-cluster={initial_cluster}"), format!("--initial-cluster-state={state}")];
        *self.cluster_flags.lock().unwrap_or_else(PoisonError::into_inner) = flags;
    }

    /// Starts the process and returns at once; [`ready`](Self::ready) waits.
    ///
    /// # Errors
    /// When it runs already, or cannot be started.
    pub fn spawn(&self) -> Result<(), Error> {
        self.spawn_with(&[])
    }

    /// As [`spawn`](Self::spawn), with flags of this run alone behind the member's own, which they override.
    ///
    /// # Errors
    /// As [`spawn`](Self::spawn).
    pub fn spawn_with(&self, flags: &[&str]) -> Result<(), Error> {
        let mut command = self.program().command(&self.wrapper);
        command.args(&self.args).args(&*self.cluster_flags.lock().unwrap_or_else(PoisonError::into_inner));
        command.args(&*self.own_flags.lock().unwrap_or_else(PoisonError::into_inner)).args(flags);
        command.envs(self.env.iter().map(|(name, value)| (name, value.replace("{name}", self.name()))));
        self.peer_proxy.set_refusing(false);
        let (roster, name) = (self.roster.clone(), self.name().to_owned());
        self.process.spawn(command, |pid| self.roster.enter(self.name(), pid), move || roster.leave(&name))
    }

    /// Refuses new connections at its peer URL until the next [`spawn`](Self::spawn). A kill does that; otherwise the proxy accepts for a
    /// dead member, and its peers have no proof of the death.
    pub fn refuse_peers(&self) {
        self.peer_proxy.set_refusing(true);
    }

    /// Waits until the member says that it serves.
    ///
    /// # Errors
    /// When it ends first or is not ready in time; the end of its log is in the message.
    pub async fn ready(&self) -> Result<(), Error> {
        self.process.ready().await
    }

    /// Starts the process and waits until it serves.
    ///
    /// # Errors
    /// As [`spawn`](Self::spawn) and [`ready`](Self::ready).
    pub async fn start(&self) -> Result<(), Error> {
        self.spawn()?;
        self.ready().await
    }

    /// Kills the process if there is one, starts it anew and waits until it serves.
    ///
    /// # Errors
    /// As [`kill`](Self::kill) and [`start`](Self::start).
    pub async fn restart(&self) -> Result<(), Error> {
        if self.state() != State::Stopped {
            self.kill().await?;
        }
        self.start().await
    }

    /// kill -9, and waits until the process is gone.
    ///
    /// One that ends by itself meanwhile has ended as well.
    ///
    /// # Errors
    /// When there has been no process.
    pub async fn kill(&self) -> Result<ExitStatus, Error> {
        self.refuse_peers();
        self.process.kill().await
    }

    /// kill -9 without waiting.
    ///
    /// # Errors
    /// When there is no process.
    pub fn kill_now(&self) -> Result<(), Error> {
        self.refuse_peers();
        self.process.kill_now()
    }

    /// SIGTERM, and waits for the end.
    ///
    /// # Errors
    /// When there is no process, or it is still there after `within`.
    pub async fn terminate(&self, within: Duration) -> Result<Terminated, Error> {
        self.process.terminate(within).await
    }

    /// SIGSTOP: the process holds its connections and says nothing.
    ///
    /// # Errors
    /// When there is no process.
    pub fn pause(&self) -> Result<(), Error> {
        self.process.pause()
    }

    /// SIGCONT.
    ///
    /// # Errors
    /// When there is no process.
    pub fn resume(&self) -> Result<(), Error> {
        self.process.resume()
    }

    /// Waits until the process has ended.
    ///
    /// # Errors
    /// When there has been none, or it is still there after `within`.
    pub async fn gone(&self, within: Duration) -> Result<ExitStatus, Error> {
        self.process.gone(within).await
    }

    /// Closes the proxies of a member whose process has ended.
    pub(super) async fn close(&mut self) {
        self.peer_proxy.stop().await;
        self.client_proxy.stop().await;
    }
}
