//! A snapshot that is being received, and its families: one that is dropped before it was installed has failed.

use std::fmt::Display;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fairlead_proto::peer::{FilePiece, OfferedFile};
use tokio::sync::{Mutex, OwnedMutexGuard, mpsc};

use super::Replica;
use super::files::{Parts, Rejection};
use super::snapshot::{SnapshotData, Staging};
use super::state_dir::{Generation, StateDir};
use super::succession::{Claim, Succession};
use crate::base::metrics::{Disk, Network};
use crate::base::simulated;
use crate::raft::base::types::{SnapshotMeta, Vote};

/// How long the files of a broken transfer are kept, from its end or from the member's start.
const RESUME_WITHIN: Duration = Duration::from_secs(600);

/// Admits one transfer at a time, since each fills a whole state. It has the time at which the last one ended.
type Turns = Arc<Mutex<tokio::time::Instant>>;

/// Work on the received files takes this along to its thread, which goes on if the call is cancelled.
struct Turn(OwnedMutexGuard<tokio::time::Instant>);

impl Drop for Turn {
    fn drop(&mut self) {
        *self.0 = tokio::time::Instant::now();
    }
}

/// A snapshot on its way in.
pub(crate) struct Incoming {
    staging: Staging,
    receiving: Receiving,
    _turn: Turn,
}

impl Incoming {
    pub(crate) async fn write(&mut self, piece: Bytes) -> io::Result<()> {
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

    fn end<T, E: Display>(self, result: Result<T, E>, disk: &Disk) -> Result<T, E> {
        match &result {
            Ok(_) => self.succeeded(disk),
            Err(error) => tracing::warn!(target: "raft", peer = self.from, %error, "failed to install the snapshot"),
        }
        result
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
    turns: Turns,
    succession: Succession,
}

/// An accepted offer of files.
pub(crate) struct IncomingFiles {
    pub(crate) parts: Parts,
    receiving: Receiving,
    turn: Turn,
}

impl Inbox {
    pub(crate) fn new(replica: Arc<Replica>, state: Arc<StateDir>, folder: PathBuf) -> Self {
        let turns = Arc::new(Mutex::new(tokio::time::Instant::now()));
        Self { replica, state, folder, turns, succession: Succession::default() }
    }

    /// Cancels an earlier transfer for the one that is offered under `vote`. Every step of that must run under the claim. It still
    /// waits for its turn, since the earlier one's thread may be writing files of the same names.
    pub(crate) fn claim(&self, vote: &Vote) -> Claim {
        self.succession.claim(vote.leader_id.term, Arc::clone(&self.replica))
    }

    async fn begin(&self, from: u64) -> (Turn, Receiving) {
        let turn = Turn(Arc::clone(&self.turns).lock_owned().await);
        tracing::info!(target: "raft", peer = %format_args!("{from:x}"), "receiving a snapshot");
        (turn, Receiving::new(&self.replica.metrics.network, from))
    }

    /// A place for a snapshot from a peer.
    pub(crate) async fn stage_snapshot(&self, from: u64) -> io::Result<Incoming> {
        let ((turn, receiving), files) = (self.begin(from).await, self.state.incoming());
        let removed = simulated::blocking(move || {
            StateDir::remove_leftover(&files);
            turn
        });
        let _turn = removed.await.map_err(io::Error::other)?;
        Ok(Incoming { staging: Staging::create(&self.folder)?, receiving, _turn })
    }

    /// Installs what was received, and answers with this member's vote.
    pub(crate) async fn install_snapshot(&self, vote: Vote, incoming: Incoming) -> io::Result<Vote> {
        let (Incoming { staging, receiving, _turn: turn }, state) = (incoming, Arc::clone(&self.state));
        let (filled, _turn) = fairlead_task::spawn(async move { (staging.fill(state).await, turn) }).await?;
        let installed = async { self.install(vote, filled?).await };
        receiving.end(installed.await, &self.replica.metrics.disk)
    }

    /// Whether this member's engine can be opened on another's files.
    pub(crate) fn takes_files(&self) -> bool {
        self.state.engine().has_files()
    }

    /// Prepares for the files that a peer offers.
    pub(crate) async fn accept_files(&self, from: u64, files: Vec<OfferedFile>) -> Result<IncomingFiles, Rejection> {
        let ((turn, receiving), state) = (self.begin(from).await, Arc::clone(&self.state));
        let prepared = simulated::blocking(move || (Parts::prepare(&state, files), turn));
        match prepared.await.map_err(io::Error::other)? {
            (Ok(parts), turn) => Ok(IncomingFiles { parts, receiving, turn }),
            (Err(rejection), _) => receiving.end(Err(rejection), &self.replica.metrics.disk),
        }
    }

    /// Receives the rest of the files, installs them, and returns this member's vote.
    pub(crate) async fn install_files(
        &self,
        vote: Vote,
        applied_min: u64,
        IncomingFiles { parts, receiving, turn }: IncomingFiles,
        mut pieces: mpsc::Receiver<io::Result<FilePiece>>,
    ) -> Result<Vote, Rejection> {
        let state = Arc::clone(&self.state);
        let completed = simulated::blocking(move || {
            let mut next = || pieces.blocking_recv().unwrap_or_else(|| Err(io::Error::other("the transfer broke off")));
            (parts.complete(&state, applied_min, &mut next), turn)
        });
        let (completed, _turn) = completed.await.map_err(io::Error::other)?;
        let installed = async { Ok(self.install(vote, completed?).await?) };
        receiving.end(installed.await, &self.replica.metrics.disk)
    }

    async fn install(&self, vote: Vote, (meta, generation): (SnapshotMeta, Generation)) -> io::Result<Vote> {
        let snapshot = openraft::Snapshot { meta, snapshot: SnapshotData::Staged(generation) };
        let response = self.replica.raft.install_full_snapshot(vote, snapshot).await.map_err(io::Error::other)?;
        Ok(response.vote)
    }

    /// Removes the files of a transfer that has not resumed, as when another leader had the log. Runs until shutdown.
    pub(crate) fn remove_abandoned_files(&self) -> impl Future<Output = ()> + use<> {
        let (removing, shutdown) =
            (remove_abandoned(Arc::clone(&self.turns), self.state.incoming()), self.replica.shutdown.clone());
        async move {
            shutdown.run_until_cancelled(removing).await;
        }
    }
}

async fn remove_abandoned(turns: Turns, files: PathBuf) {
    let mut due = tokio::time::Instant::now();
    loop {
        tokio::time::sleep_until(due).await;
        let last_used = Arc::clone(&turns).lock_owned().await;
        due = *last_used + RESUME_WITHIN;
        if due <= tokio::time::Instant::now() {
            let (turn, files) = (Turn(last_used), files.clone());
            let remove = move || {
                StateDir::remove_leftover(&files);
                drop(turn);
            };
            simulated::blocking(remove).await.ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn files_go_once_no_transfer_has_used_them_for_a_while() {
        let files = tempfile::tempdir().unwrap();
        let turns = Arc::new(Mutex::new(tokio::time::Instant::now()));
        let turn = Turn(Arc::clone(&turns).lock_owned().await);
        let _removing = fairlead_task::spawn(remove_abandoned(turns, files.path().to_owned()));
        tokio::time::sleep(3 * RESUME_WITHIN).await;
        drop(turn);
        tokio::time::sleep(RESUME_WITHIN / 2).await;
        assert!(files.path().exists());
        tokio::time::sleep(RESUME_WITHIN).await;
        assert!(!files.path().exists());
    }
}
