//! The state that the trial's tasks share.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::directory::{Directory, Record};

/// The trial stops when its disk has less free space, because etcd may be on the same one.
pub(crate) const FREE_BYTES_MIN: u64 = 256 << 20;

/// How far the member has come.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Progress {
    /// The last entry that is both committed and durable here.
    pub(crate) committed: u64,
    /// The highest commit index that a leader has sent.
    pub(crate) leader_commit: u64,
    /// `None` until there is a state.
    pub(crate) applied: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) id: u64,
    pub(crate) cluster: u64,
    pub(crate) directory: std::sync::Arc<Directory>,
    pub(crate) progress: watch::Sender<Progress>,
    /// Cancelled when the trial must end early. The follower goes on until the member is removed.
    pub(crate) stopping: CancellationToken,
    /// Cancelled when the member is, or is about to be, a voter.
    pub(crate) promoted: CancellationToken,
    /// Cancelled when the member's removal is known to be committed.
    pub(crate) removed: CancellationToken,
    inner: Mutex<Inner>,
}

#[derive(Debug)]
pub(crate) struct Inner {
    /// With the members as last seen.
    pub(crate) record: Record,
    /// The cluster version as the members report it.
    pub(crate) cluster_version: Option<String>,
    /// The queue of each member's stream from this one.
    pub(crate) streams: BTreeMap<u64, mpsc::Sender<Bytes>>,
    /// When a leader could last be sent a response, or sent a part of a snapshot.
    pub(crate) contact: Instant,
    /// The first reason to stop.
    pub(crate) stop_reason: Option<String>,
}

impl Shared {
    pub(crate) fn new(id: u64, record: Record, directory: std::sync::Arc<Directory>) -> Shared {
        let (cluster, contact) = (record.cluster, Instant::now());
        let inner = Inner { record, cluster_version: None, streams: BTreeMap::new(), contact, stop_reason: None };
        let [stopping, promoted, removed] = [(); 3].map(|()| CancellationToken::new());
        let progress = watch::Sender::new(Progress::default());
        Shared { id, cluster, directory, progress, stopping, promoted, removed, inner: Mutex::new(inner) }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_peer(&self, id: u64) -> bool {
        self.lock().record.peers.contains_key(&id)
    }

    pub(crate) fn progress(&self) -> Progress {
        *self.progress.borrow()
    }

    /// Returns once the state has the entry at `index`.
    pub(crate) async fn applied(&self, index: u64) {
        // The sender lives as long as `self`.
        self.progress.subscribe().wait_for(|it| it.applied >= Some(index)).await.ok();
    }

    pub(crate) fn stop(&self, reason: impl Into<String>) {
        self.lock().stop_reason.get_or_insert_with(|| reason.into());
        self.stopping.cancel();
    }

    pub(crate) fn note_promotion(&self) {
        self.promoted.cancel();
        self.stop("something has promoted the trial's member to a voter");
    }

    pub(crate) fn note_removal(&self) {
        self.removed.cancel();
        self.stop("something has removed the trial's member");
    }

    /// Stops the trial, and gives the log the space of the ballast. Blocks.
    pub(crate) fn note_full_disk(&self) {
        self.stop(format!("the data directory's disk has less than {} MiB free", FREE_BYTES_MIN >> 20));
        if let Err(error) = crate::directory::absent(std::fs::remove_file(self.directory.ballast())) {
            tracing::warn!(%error, "cannot delete the reserve of disk space");
        }
    }
}

/// Runs `work` on a thread that may block. A panic is an error, so that the member is still removed.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> std::io::Result<T> {
    fairlead_task::spawn_blocking(work).await.map_err(std::io::Error::other)?
}

#[cfg(test)]
pub(crate) mod testing {
    use std::sync::Arc;

    use super::*;

    pub(crate) const ME: u64 = 0xb;
    pub(crate) const LEADER: u64 = 0xa;

    /// A member of cluster `c` with one peer.
    pub(crate) fn shared() -> (Arc<Shared>, tempfile::TempDir) {
        let temporary = tempfile::tempdir().unwrap();
        let directory = Directory::open(temporary.path()).unwrap();
        std::fs::create_dir_all(directory.snapshots()).unwrap();
        let version = crate::cluster::Version::parse("3.5.30-rc.1").unwrap();
        let record = Record::new(0xc, Vec::new(), [(LEADER, Vec::new())].into(), version);
        (Arc::new(Shared::new(ME, record, Arc::new(directory))), temporary)
    }
}
