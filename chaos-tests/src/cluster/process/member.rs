//! One member: its addresses, its data, and the process that runs it now.
//!
//! Ports, name and data folder stay the same over restarts; [`Supervised`] has the process.

use std::ffi::OsString;
use std::net::SocketAddrV4;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::{Mutex, PoisonError};

use super::ports::Port;
use super::supervised::{State, Supervised};
use super::{Error, Target};
use crate::cluster::proxy::{Proxy, Roster};

/// What etcd logs, and Fairlead too, once requests are answered.
pub(super) const READY_LINE: &str = "ready to serve client requests";

/// One member of a cluster. It has the methods of its [`Supervised`] process too.
pub struct Member {
    pub(super) process: Supervised,
    pub(super) target: Mutex<Target>,
    pub(super) wrapper: Vec<OsString>,
    pub(super) args: Vec<OsString>,
    /// Flags that override `args`.
    pub(super) own_flags: Mutex<Vec<String>>,
    /// Flags that override the cluster that `args` names.
    pub(super) cluster_flags: Mutex<Vec<String>>,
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

impl Deref for Member {
    type Target = Supervised;

    fn deref(&self) -> &Supervised {
        &self.process
    }
}

impl Member {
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

    /// Where the member keeps its data.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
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

    /// Starts the process and returns at once; [`ready`](Supervised::ready) waits.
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
        self.process.spawn(command, Some(&self.roster))
    }

    /// Refuses new connections at its peer URL until the next [`spawn`](Self::spawn). A kill does that; otherwise the proxy accepts for a
    /// dead member, and its peers have no proof of the death.
    pub fn refuse_peers(&self) {
        self.peer_proxy.set_refusing(true);
    }

    /// Starts the process and waits until it serves.
    ///
    /// # Errors
    /// As [`spawn`](Self::spawn) and [`ready`](Supervised::ready).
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

    /// Closes the proxies of a member whose process has ended.
    pub(super) async fn close(&mut self) {
        self.peer_proxy.stop().await;
        self.client_proxy.stop().await;
    }
}
