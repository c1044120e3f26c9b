//! Snapshots between members: as `files` if both sides can, and otherwise as rows straight from the engine into a stream.
//!
//! ```text
//! frame 1   vote          frames 2…   pieces of a snapshot file (`snapshot_file`), as they are written
//! ```
//! Promises: memory is bounded by [`SNAPSHOT_CHUNKS_MAX`] pieces of [`SNAPSHOT_CHUNK_BYTES`] on each side; what arrives is
//! verified whole before openraft hears of it; a transfer ends with its term, or when the sender's [`Patience`] does.

use std::future::Future;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fairlead_proto::peer::state_files_client::StateFilesClient;
use fairlead_proto::peer::{Frame, snapshot_client::SnapshotClient};
use openraft::errors::{ReplicationClosed, StreamingError, Unreachable};
use openraft::raft::SnapshotResponse;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::client::{Greeted, Peers};
use super::files;
use super::patience::{Patience, SNAPSHOT_STALL_MAX, state_bytes};
use crate::base::simulated;
use crate::raft::base::types::{TypeConfig, Vote};
use crate::raft::base::wire;
use crate::raft::storage::snapshot::Exporter;

/// Bytes of one piece.
const SNAPSHOT_CHUNK_BYTES: usize = 256 * 1024;
/// Pieces written but not yet sent.
pub(crate) const SNAPSHOT_CHUNKS_MAX: usize = 4;

/// A peer with little space is asked so many times before a snapshot is tried anyway: it may be small enough.
const SPACE_CHECKS_MAX: usize = 60;
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Spares this member an export that the peer could not take. Fails if it does not respond within `deadline`.
pub(super) async fn wait_for_receiver(
    peers: &Peers,
    target: u64,
    deadline: Duration,
) -> Result<(), StreamingError<TypeConfig>> {
    for _ in 0..SPACE_CHECKS_MAX {
        let bulletin = peers.bulletin_of(target, deadline).await.ok_or_else(|| failed("the peer does not respond"))?;
        if bulletin.is_none_or(|it| !it.vitals.lacks_space) {
            break;
        }
        tokio::time::sleep(SPACE_CHECK_INTERVAL).await;
    }
    Ok(())
}

/// Both forms use the same channel.
pub(super) struct Clients {
    files: StateFilesClient<Greeted>,
    rows: SnapshotClient<Greeted>,
    patience: Patience,
}

impl Clients {
    pub(super) fn new(channel: impl Fn() -> Greeted) -> Self {
        let (files, rows) = (StateFilesClient::new(channel()), SnapshotClient::new(channel()));
        Self { files, rows, patience: Patience::default() }
    }
}

/// Sends the state as of now, which has applied at least `applied_min` entries, and waits until the peer has installed it.
pub(super) async fn send(
    clients: &mut Clients,
    target: u64,
    (vote, applied_min): (Vote, u64),
    exporter: &Exporter,
    cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
    tracing::info!(target: "raft", peer = %format_args!("{target:x}"), "sending a snapshot");
    let network = exporter.metrics().network.clone();
    let label = format!("{target:x}");
    network.snapshot_send_inflights_total.with_label_values(&[&label]).inc();
    let started = std::time::Instant::now();
    let install = async {
        if exporter.state.engine().has_files() {
            let state = Arc::clone(&exporter.state);
            let sent = files::send(&mut clients.files, &mut clients.patience, &label, &vote, applied_min, state).await;
            if let Some(vote) = sent.map_err(failed)? {
                return Ok(SnapshotResponse::new(vote));
            }
        }
        send_rows(clients, vote, exporter.clone()).await.map(SnapshotResponse::new)
    };
    let result = tokio::select! {
        biased;
        closed = cancel => Err(StreamingError::Closed(closed)),
        result = install => result,
    };
    network.snapshot_send_inflights_total.with_label_values(&[&label]).dec();
    match &result {
        Ok(_) => {
            network.snapshot_send_success.with_label_values(&[&label]).inc();
            let seconds = started.elapsed().as_secs_f64();
            network.snapshot_send_total_duration_seconds.with_label_values(&[&label]).observe(seconds);
        }
        Err(error) => {
            network.snapshot_send_failures.with_label_values(&[&label]).inc();
            tracing::warn!(target: "raft", peer = %format_args!("{target:x}"), %error, "the peer did not install the snapshot");
        }
    }
    result
}

async fn send_rows(clients: &mut Clients, vote: Vote, exporter: Exporter) -> Result<Vote, StreamingError<TypeConfig>> {
    let (bytes, (transport, taken)) = (state_bytes(exporter.state.engine()).await, mpsc::channel(1));
    let (frames, outgoing) = mpsc::channel(simulated::room(SNAPSHOT_CHUNKS_MAX));
    let writer = fairlead_task::spawn(simulated::blocking(move || write(&exporter, &vote, frames)));
    let reply = clients.patience.upload(outgoing, transport, bytes, clients.rows.install(ReceiverStream::new(taken)));
    let reply = reply.await.map_err(|status| failed(status.message()))?;
    let vote = wire::decode_vote(reply.into_inner().body).map_err(failed)?;
    writer.await.map_err(failed)?.map_err(failed)?.map_err(failed)?;
    Ok(vote)
}

fn failed(reason: impl ToString) -> StreamingError<TypeConfig> {
    StreamingError::Unreachable(Unreachable::from_string(reason))
}

/// Writes vote and file into the channel. Blocks; ends when the receiver is gone.
fn write(exporter: &Exporter, vote: &Vote, frames: mpsc::Sender<Frame>) -> io::Result<()> {
    let mut pieces = Pieces { frames, piece: BytesMut::new() };
    pieces.send(wire::encode_vote(vote))?;
    exporter.export(&mut pieces)?;
    pieces.flush()
}

/// Cuts what is written into frames.
struct Pieces {
    frames: mpsc::Sender<Frame>,
    piece: BytesMut,
}

impl Pieces {
    fn send(&self, body: Bytes) -> io::Result<()> {
        simulated::send(&self.frames, Frame { body }).map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))
    }
}

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A row can be larger than any message that the peer accepts.
        let bytes = &bytes[..bytes.len().min(SNAPSHOT_CHUNK_BYTES - self.piece.len())];
        self.piece.extend_from_slice(bytes);
        if self.piece.len() >= SNAPSHOT_CHUNK_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if !self.piece.is_empty() {
            let body = self.piece.split().freeze();
            self.send(body)?;
        }
        Ok(())
    }
}

/// The next frame of an incoming snapshot, within the stall bound.
pub(crate) async fn next_frame(incoming: &mut tonic::Streaming<Frame>) -> Result<Option<Bytes>, tonic::Status> {
    match tokio::time::timeout(SNAPSHOT_STALL_MAX, incoming.message()).await {
        Ok(frame) => Ok(frame?.map(|frame| frame.body)),
        Err(_) => Err(tonic::Status::deadline_exceeded("the snapshot transfer stalled")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_row_is_split_into_bounded_frames() {
        let row: Vec<u8> = (0..5 << 20).map(|at: u32| (at % 251) as u8).collect();
        let (frames, mut received) = mpsc::channel(64);
        let mut pieces = Pieces { frames, piece: BytesMut::new() };
        pieces.write_all(b"header").unwrap();
        pieces.write_all(&row).unwrap();
        pieces.flush().unwrap();
        let bodies: Vec<Bytes> = std::iter::from_fn(|| received.try_recv().ok()).map(|frame| frame.body).collect();
        assert!(bodies.iter().all(|body| body.len() <= SNAPSHOT_CHUNK_BYTES));
        assert!(bodies.concat() == [b"header".as_slice(), &row].concat());
    }
}
