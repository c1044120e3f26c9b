//! A snapshot that is being received, and its families: one that is dropped before it was installed has failed.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Replica;
use super::snapshot::{SnapshotData, Staging};
use super::state_dir::StateDir;
use crate::metrics::{Disk, Network};
use crate::raft::base::types::Vote;

/// A snapshot on its way in.
pub(crate) struct Incoming {
    pub(super) staging: Staging,
    pub(super) receiving: Receiving,
    pub(super) _turn: OwnedSemaphorePermit,
}

impl Incoming {
    pub(crate) async fn write(&mut self, piece: Bytes) -> std::io::Result<()> {
        self.staging.write(piece).await
    }
}

/// What is counted of it.
pub(super) struct Receiving {
    network: Network,
    from: String,
    started: Instant,
    installed: bool,
}

impl Receiving {
    pub(super) fn new(network: &Network, from: u64) -> Receiving {
        let from = format!("{from:x}");
        network.snapshot_receive_inflights_total.with_label_values(&[&from]).inc();
        Receiving { network: network.clone(), from, started: Instant::now(), installed: false }
    }

    /// The sender, as labels and logs have it.
    pub(super) fn label(&self) -> &str {
        &self.from
    }

    /// The snapshot is this member's state.
    pub(super) fn succeeded(mut self, disk: &Disk) {
        self.installed = true;
        let seconds = self.started.elapsed().as_secs_f64();
        self.network.snapshot_receive_total_duration_seconds.with_label_values(&[&self.from]).observe(seconds);
        disk.snap_db_save_total_duration_seconds.observe(seconds);
    }
}

impl Drop for Receiving {
    fn drop(&mut self) {
        let ended = match self.installed {
            true => &self.network.snapshot_receive_success,
            false => &self.network.snapshot_receive_failures,
        };
        ended.with_label_values(&[&self.from]).inc();
        self.network.snapshot_receive_inflights_total.with_label_values(&[&self.from]).dec();
    }
}

/// Takes snapshots from peers.
pub(crate) struct Inbox {
    replica: Arc<Replica>,
    state: Arc<StateDir>,
    folder: PathBuf,
    /// One incoming snapshot at a time: each fills a whole state.
    incoming: Arc<Semaphore>,
}

impl Inbox {
    pub(crate) fn new(replica: Arc<Replica>, state: Arc<StateDir>, folder: PathBuf) -> Self {
        Self { replica, state, folder, incoming: Arc::new(Semaphore::new(1)) }
    }

    /// A place for a snapshot from a peer.
    pub(crate) async fn stage_snapshot(&self, from: u64) -> std::io::Result<Incoming> {
        let turn = Arc::clone(&self.incoming).acquire_owned().await.map_err(std::io::Error::other)?;
        tracing::info!(target: "raft", peer = %format_args!("{from:x}"), "receiving a snapshot");
        let staging = Staging::create(&self.folder)?;
        let receiving = Receiving::new(&self.replica.metrics.network, from);
        Ok(Incoming { staging, receiving, _turn: turn })
    }

    /// Installs what was received, and answers with this member's vote.
    pub(crate) async fn install_snapshot(&self, vote: Vote, incoming: Incoming) -> std::io::Result<Vote> {
        let Incoming { staging, receiving, _turn } = incoming;
        let installed = self.fill_and_install(vote, staging).await;
        match &installed {
            Ok(_) => receiving.succeeded(&self.replica.metrics.disk),
            Err(error) => {
                tracing::warn!(target: "raft", peer = receiving.label(), %error, "failed to install the snapshot")
            }
        }
        installed
    }

    async fn fill_and_install(&self, vote: Vote, staging: Staging) -> std::io::Result<Vote> {
        let (meta, generation) = staging.fill(Arc::clone(&self.state)).await?;
        let snapshot = openraft::Snapshot { meta, snapshot: SnapshotData::Staged(generation) };
        let response = self.replica.raft.install_full_snapshot(vote, snapshot).await.map_err(std::io::Error::other)?;
        Ok(response.vote)
    }
}
