//! Snapshots as openraft sees them: the state itself, flushed.
//!
//! Building one is an atomic flush: the durable state then covers the snapshot's log id, and the log may be purged behind
//! it. A file is made only when a follower needs one, streamed straight from an engine snapshot taken at that moment, and
//! carries its own metadata, which may be newer than what openraft was told. Installing one swaps a generation that was
//! filled and verified before (`state_dir`).

use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::RaftSnapshotBuilder;

use super::state_dir::{Generation, StateDir};
use crate::base::metrics::{Disk, Metrics};
use crate::base::simulated;
use crate::raft::base::types::{SnapshotMeta, TypeConfig, log_id, term_of};
use crate::raft::base::wire;
use crate::state::data_dir::INCOMING_PREFIX;
use crate::state::snapshot_file::{self, AppliedId, Header, Scope, Verified};
use crate::storage::engine::Family;
use crate::storage::{disk, engine, meta};

type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// Bytes written to a client's snapshot file at once.
const EXPORT_BUFFER_BYTES: usize = 1 << 20;

/// The pause before a flush that found the disk full is tried again.
const NO_SPACE_PAUSE: Duration = Duration::from_secs(1);

/// Pods take this many times as much in tables with LZ4 as in a snapshot file inside zstd.
const LZ4_FACTOR: u64 = 4;

/// A snapshot's content.
pub(crate) enum SnapshotData {
    /// This member's own state.
    Here,
    /// A generation that was received and verified.
    Staged(Generation),
}

/// Writes this member's state as a snapshot file.
#[derive(Clone)]
pub(crate) struct Exporter {
    pub(crate) state: Arc<StateDir>,
    /// Where files for clients are made.
    pub(crate) folder: PathBuf,
    pub(crate) cluster: u64,
    pub(crate) member: u64,
    pub(crate) metrics: Metrics,
}

impl Exporter {
    pub(crate) fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Writes the state as of now. Blocks.
    ///
    /// # Errors
    /// Of the engine, or of `out`.
    pub(crate) fn export(&self, out: &mut impl Write) -> io::Result<()> {
        self.write(&*self.state.engine().snapshot(), out)
    }

    pub(crate) fn write(&self, snapshot: &dyn engine::Snapshot, out: &mut impl Write) -> io::Result<()> {
        let applied = meta::applied(snapshot).map_err(io::Error::other)?;
        let membership = meta::membership(snapshot).map_err(io::Error::other)?.unwrap_or_default();
        let header = Header {
            cluster: self.cluster,
            member: Some(self.member),
            applied: applied.map(|(term, index)| AppliedId { term, index }),
            revision: crate::state::mvcc::revision_of(snapshot).map_err(io::Error::other)?,
            membership,
        };
        snapshot_file::write(snapshot, &header, out).map_err(io::Error::other)?;
        Ok(())
    }

    pub(crate) fn write_file(&self, snapshot: &dyn engine::Snapshot) -> io::Result<File> {
        let mut file = tempfile::tempfile_in(&self.folder)?;
        let mut buffered = BufWriter::with_capacity(EXPORT_BUFFER_BYTES, &mut file);
        self.write(snapshot, &mut buffered)?;
        buffered.flush()?;
        drop(buffered);
        file.rewind()?;
        Ok(file)
    }
}

/// What a snapshot file's header means to openraft.
pub(crate) fn meta_of(header: &Header) -> Result<SnapshotMeta, wire::Error> {
    let last_log_id = header.applied.map(|id| log_id(id.term, id.index));
    Ok(SnapshotMeta { last_log_id, last_membership: wire::decode_stored_membership(header.membership.clone())? })
}

/// Builds a snapshot of `meta`: makes the state durable at least up to it.
pub(crate) struct Builder {
    pub(super) state: Arc<StateDir>,
    pub(super) meta: SnapshotMeta,
    pub(super) built: Arc<std::sync::Mutex<Option<SnapshotMeta>>>,
    pub(super) disk: Disk,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let _work = self.state.disk_work.begin();
        let saving = self.disk.snap_save_total_duration_seconds.start_timer();
        let syncing = self.disk.snap_fsync_duration_seconds.start_timer();
        fail::fail_point!("raftBeforeSaveSnap");
        flush(&self.state).await?;
        syncing.observe_duration();
        fail::fail_point!("raftAfterSaveSnap");
        let id = self.meta.last_log_id.as_ref();
        tracing::info!(target: "raft", term = id.map(term_of), index = id.map(|id| id.index()), "saved snapshot");
        let mut built = self.built.lock().expect("no holder panics");
        // A newer snapshot may have been installed during the flush.
        if built.as_ref().is_none_or(|built| built.last_log_id <= self.meta.last_log_id) {
            *built = Some(self.meta.clone());
        }
        drop(built);
        saving.observe_duration();
        Ok(Snapshot { meta: self.meta.clone(), snapshot: SnapshotData::Here })
    }
}

/// Flushes the current state. Waits for space when the disk is full: an error would stop openraft, and so the member.
async fn flush(state: &StateDir) -> io::Result<()> {
    loop {
        let engine = state.engine();
        match simulated::blocking(move || engine.flush()).await.map_err(io::Error::other)? {
            Err(error @ engine::Error::NoSpace { .. }) => {
                tracing::warn!(target: "raft", %error, "cannot save a snapshot yet; retrying");
                tokio::time::sleep(NO_SPACE_PAUSE).await;
            }
            flushed => return flushed.map_err(io::Error::other),
        }
    }
}

/// A snapshot being received: a compressed file beside the state, until it is whole.
pub(crate) struct Staging {
    /// `None` during a write, and after one that has failed.
    file: Option<zstd::Encoder<'static, File>>,
    path: tempfile::TempPath,
}

impl Staging {
    /// A file in `folder`, removed when this is dropped.
    pub(crate) fn create(folder: &std::path::Path) -> io::Result<Self> {
        std::fs::create_dir_all(folder)?;
        let (file, path) = tempfile::Builder::new().prefix(INCOMING_PREFIX).tempfile_in(folder)?.into_parts();
        Ok(Self { file: Some(snapshot_file::encoder(file)?), path })
    }

    fn take_file(&mut self) -> io::Result<zstd::Encoder<'static, File>> {
        self.file.take().ok_or_else(|| io::Error::other("an earlier write of the snapshot has failed"))
    }

    /// Appends a piece. Fails once the disk has less free space than the file takes, because the state will not be smaller.
    pub(crate) async fn write(&mut self, piece: Bytes) -> io::Result<()> {
        let mut file = self.take_file()?;
        let written = simulated::blocking(move || {
            file.write_all(&piece)?;
            let bytes = file.get_ref().metadata()?.len();
            disk::require_space(file.get_ref(), bytes, "the part of the snapshot that has arrived").map(|()| file)
        });
        self.file = Some(written.await.map_err(io::Error::other)??);
        Ok(())
    }

    /// Verifies the file and the state in it, then fills a generation of `state` from it.
    pub(crate) async fn fill(mut self, state: Arc<StateDir>) -> io::Result<(SnapshotMeta, Generation)> {
        let (file, path) = (self.take_file()?, self.path);
        let filled = simulated::blocking(move || {
            let file = file.finish()?;
            let verified = snapshot_file::verify_scope(&path, Scope::ALL).map_err(|error| match &error {
                snapshot_file::Error::File { source, .. } => {
                    io::Error::new(source.kind(), format!("{error}: {source}"))
                }
                _ => io::Error::other(error),
            })?;
            disk::require_space(&file, state_bytes(&verified, file.metadata()?.len()), "the received snapshot")?;
            let generation = state.stage().map_err(io::Error::other)?;
            let engine = &**generation.engine();
            if verified.is_compressed {
                engine::start_compression(engine).map_err(io::Error::other)?;
            }
            let summary = snapshot_file::load_scope(&path, engine, Scope::ALL).map_err(io::Error::other)?;
            let meta = meta_of(&summary.header).map_err(io::Error::other)?;
            Ok((meta, generation))
        });
        filled.await.map_err(io::Error::other)?
    }
}

/// Estimates the disk that a state takes, whose snapshot file has `staged_bytes` inside zstd.
fn state_bytes(verified: &Verified, staged_bytes: u64) -> u64 {
    let families = verified.summary.families.iter();
    let in_lz4 = families.filter(|it| it.family != Family::Base || !verified.is_compressed).map(|it| it.bytes);
    in_lz4.sum::<u64>().clamp(staged_bytes, staged_bytes.saturating_mul(LZ4_FACTOR))
}

#[cfg(test)]
#[path = "snapshot_test.rs"]
mod tests;
