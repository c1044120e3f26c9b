//! The sending end of a snapshot that goes as files (`storage::files`).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use fairlead_proto::peer::state_files_client::StateFilesClient;
use fairlead_proto::peer::{FileOffer, HeldFile, TransferRequest, transfer_reply, transfer_request};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::client::Greeted;
use super::patience::{Patience, state_bytes};
use super::snapshot::SNAPSHOT_CHUNKS_MAX;
use crate::raft::base::types::Vote;
use crate::raft::base::wire;
use crate::raft::storage::files::Checkpoint;
use crate::raft::storage::state_dir::StateDir;
use crate::state::mvcc;
use crate::storage::engine::{Engine, Family, schema};
use crate::storage::meta;

/// Space does not come back quickly, so a peer without it is not asked again at once.
const NO_SPACE_PAUSE: Duration = Duration::from_secs(5);
/// How long a failed transfer waits for this side's error. A reader that has none may be busy with a large file.
const READER_WAIT_MAX: Duration = Duration::from_secs(1);
/// The space that rows take at the receiver, as a multiple of their size: it needs two copies, and small values are stored twice.
const ROW_SPACE_FACTOR: u64 = 4;

/// Sends the state, which has applied at least `applied_min` entries, and returns the peer's vote once it is installed.
///
/// `None` means that rows have to be sent instead. They need no space here, and reading them shows this member its own damage.
pub(super) async fn send(
    client: &mut StateFilesClient<Greeted>,
    patience: &mut Patience,
    peer: &str,
    vote: &Vote,
    applied_min: u64,
    state: Arc<StateDir>,
) -> Result<Option<Vote>, String> {
    let engine = state.engine();
    if is_ahead_of_cluster(&*engine) {
        tracing::info!(target: "raft", peer, "the files have a newer format than the cluster version; sending rows");
        return Ok(None);
    }
    let (requests, outgoing) = mpsc::channel(SNAPSHOT_CHUNKS_MAX);
    let ((tell_offer, offered), (tell_held, held)) = (oneshot::channel(), oneshot::channel());
    let offer = FileOffer { vote: wire::encode_vote(vote), applied_min, files: Vec::new() };
    let state_bytes = state_bytes(Arc::clone(&engine)).await;
    // The thread owns the checkpoint, and removes it however this future ends.
    let reader = fairlead_task::spawn_blocking(move || read(&state, offer, &requests, tell_offer, held));
    let installed = match offered.await {
        Ok(offer) => exchange(client, patience, offer, state_bytes, tell_held, outgoing).await,
        Err(_) => Err(Status::aborted("there is no checkpoint")),
    };
    let status = match installed {
        Ok(vote) => {
            let resumed_bytes = reader.await.ok().and_then(Result::ok).unwrap_or(0);
            tracing::info!(target: "raft", peer, resumed_bytes, "sent the snapshot as files");
            return Ok(Some(vote));
        }
        Err(status) => status,
    };
    let reason = match status.code() {
        Code::Unimplemented => return Ok(None),
        Code::DataLoss => status.message().to_owned(),
        Code::ResourceExhausted => {
            tokio::time::sleep(NO_SPACE_PAUSE).await;
            if fairlead_task::spawn_blocking(move || are_rows_smaller(&*engine)).await.unwrap_or(false) {
                tracing::info!(target: "raft", peer, "the peer has no room for the files, which hold mostly deleted data; sending rows");
                return Ok(None);
            }
            return Err(status.message().to_owned());
        }
        _ => match tokio::time::timeout(READER_WAIT_MAX, reader).await {
            Ok(Ok(Err(error))) if error.kind() != io::ErrorKind::BrokenPipe => error.to_string(),
            _ => return Err(status.message().to_owned()),
        },
    };
    tracing::warn!(target: "raft", peer, reason, "cannot send the snapshot as files; sending its rows");
    Ok(None)
}

/// A restored state has format 4 at any cluster version. With its files, a peer could not go back to an earlier release.
fn is_ahead_of_cluster(engine: &dyn Engine) -> bool {
    match [schema::META_FORMAT, meta::CLUSTER_VERSION].map(|key| engine.get(Family::Meta, key)) {
        [Ok(format), Ok(version)] => {
            format.is_some_and(|it| it == schema::FORMAT_4) && !version.is_some_and(|it| schema::has_format_4(&it))
        }
        _ => true,
    }
}

/// They can be, while a long read keeps the files of compacted values.
fn are_rows_smaller(engine: &dyn Engine) -> bool {
    mvcc::bytes_in_use(engine).is_ok_and(|in_use| in_use.saturating_mul(ROW_SPACE_FACTOR) < engine.disk_bytes())
}

async fn exchange(
    client: &mut StateFilesClient<Greeted>,
    patience: &mut Patience,
    offer: FileOffer,
    state_bytes: u64,
    tell_held: oneshot::Sender<Vec<HeldFile>>,
    pieces: mpsc::Receiver<TransferRequest>,
) -> Result<Vote, Status> {
    let (count, bytes) = (offer.files.len(), offer.files.iter().map(|file| file.bytes).sum());
    let (transport, taken) = mpsc::channel(1);
    let offer = tokio_stream::once(TransferRequest { part: Some(transfer_request::Part::Offer(offer)) });
    let unexpected = || Status::internal("the peer's response is out of order");
    let accepted = async {
        let mut replies = client.transfer(offer.chain(ReceiverStream::new(taken))).await?.into_inner();
        let mut held = Vec::with_capacity(count);
        while held.len() < count {
            match replies.message().await?.and_then(|reply| reply.part) {
                Some(transfer_reply::Part::Held(file)) => held.push(file),
                _ => return Err(unexpected()),
            }
        }
        Ok((replies, held))
    };
    let (mut replies, held) = patience.wait(bytes, accepted).await??;
    tell_held.send(held).ok();
    match patience.upload(pieces, transport, state_bytes, replies.message()).await?.and_then(|reply| reply.part) {
        Some(transfer_reply::Part::Vote(vote)) => {
            wire::decode_vote(vote).map_err(|error| Status::internal(error.to_string()))
        }
        _ => Err(unexpected()),
    }
}

/// Offers a checkpoint and reads its pieces. Fails with `BrokenPipe` if the call has ended.
fn read(
    state: &StateDir,
    offer: FileOffer,
    requests: &mpsc::Sender<TransferRequest>,
    tell_offer: oneshot::Sender<FileOffer>,
    held: oneshot::Receiver<Vec<HeldFile>>,
) -> io::Result<u64> {
    let ended = || io::Error::from(io::ErrorKind::BrokenPipe);
    let send = |part| requests.blocking_send(TransferRequest { part: Some(part) }).map_err(|_| ended());
    let checkpoint = Checkpoint::of(state, offer.applied_min)?;
    tell_offer.send(FileOffer { files: checkpoint.files().to_vec(), ..offer }).map_err(|_| ended())?;
    let held = held.blocking_recv().map_err(|_| ended())?;
    checkpoint.send(&held, &mut |piece| send(transfer_request::Part::Piece(piece)))
}

#[cfg(test)]
#[path = "files_test.rs"]
mod tests;
