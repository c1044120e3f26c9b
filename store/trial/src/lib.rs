//! The trial: a learner in a running etcd cluster that applies etcd's log with Fairlead's state machine, and compares the results.
//!
//! ```text
//! etcd's peers ◀─▶ peer ─▶ follower (raft) ─▶ log ─▶ applier ─▶ migration::Replica
//! etcd's clients' API ◀── preflight, membership, compare, measure ──┘
//! ```
//! Guarantees: it never campaigns, proposes nothing through Raft, writes no key, publishes no client URL and gives etcd no hash.
//! What it acknowledges is durable. However it stops, it follows the leader until its member is removed, or says how to remove it.
//! Does not: serve clients, or keep etcd's data afterwards. The manual is `docs/trial.md`.

mod applier;
mod cluster;
mod compare;
mod deadman;
mod directory;
mod follower;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod measure;
mod membership;
mod observe;
mod peer;
mod preflight;
mod raft;
mod report;
mod session;
mod shared;
mod state;
mod wire;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fairlead_etcd_client::Client;
use fairlead_store::base::config::{Tls, Url};
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

pub use report::{Report, Table, Verdict};
pub use session::run;

/// Creates a client of one URL, with the user's credentials.
pub type Connect = Box<dyn Fn(&str) -> Result<Client, String> + Send + Sync>;

/// What a trial is run on, and for how long.
#[non_exhaustive]
pub struct Settings {
    /// Client URLs of the cluster, each with a scheme. The other members are found through them.
    pub endpoints: Vec<String>,
    /// Creates the clients.
    pub connect: Connect,
    /// TLS for the members' `/metrics`.
    pub https: Option<Arc<rustls::ClientConfig>>,
    /// etcdctl with its connection flags except `--endpoints`, for the commands that remove the member.
    pub etcdctl: String,
    /// An empty directory, or that of a trial to resume.
    pub data_dir: PathBuf,
    /// Where the members reach the trial.
    pub advertise_peer_urls: Vec<Url>,
    /// Where it listens for them.
    pub listen_peer_urls: Vec<Url>,
    /// The certificate that it shows to members, and the checks of theirs.
    pub peer_tls: Tls,
    /// How long it follows etcd once it has caught up.
    pub length: Duration,
    /// The time between two comparisons.
    pub interval: Duration,
}

impl Settings {
    /// A trial of 10 minutes without TLS, which listens on the URLs that it advertises.
    pub fn new(endpoints: Vec<String>, connect: Connect, data_dir: PathBuf, peer_urls: Vec<Url>) -> Settings {
        Settings {
            endpoints,
            connect,
            https: None,
            etcdctl: "etcdctl".to_owned(),
            data_dir,
            advertise_peer_urls: peer_urls.clone(),
            listen_peer_urls: peer_urls,
            peer_tls: Tls::default(),
            length: Duration::from_secs(600),
            interval: Duration::from_secs(300),
        }
    }
}

/// The user's side of a trial.
pub trait Console: Send + Sync {
    /// Shows a line. It must not block, or a terminal could hold up etcd's leader.
    fn show(&self, line: &str);

    /// Returns once everything has been shown, with whether the user wants the trial to join.
    fn confirm(&self) -> BoxFuture<'_, bool>;

    /// Cancelled when the user wants the trial to stop.
    fn interrupted(&self) -> &CancellationToken;

    /// Cancelled when the user does not want to wait for a learner's removal.
    fn aborted(&self) -> &CancellationToken;
}

/// Why a trial did not begin.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A prerequisite is missing, or the user has declined. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// The member may have been added. The same command finds out.
    #[error("{0}")]
    Unknown(String),
}
