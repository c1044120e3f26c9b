//! The receiving end of a snapshot that comes as files (`storage::files`).

use std::io;
use std::pin::pin;
use std::sync::Arc;

use fairlead_proto::peer::state_files_server::StateFiles;
use fairlead_proto::peer::{FilePiece, TransferReply, TransferRequest, transfer_reply, transfer_request};
use futures::stream::{self, BoxStream, StreamExt};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status, Streaming};

use super::server::{PeerService, caller};
use crate::raft::base::wire;
use crate::raft::peers::patience::SNAPSHOT_STALL_MAX;
use crate::raft::peers::snapshot::SNAPSHOT_CHUNKS_MAX;
use crate::raft::storage::files::Rejection;

#[tonic::async_trait]
impl StateFiles for PeerService {
    type TransferStream = BoxStream<'static, Result<TransferReply, Status>>;

    async fn transfer(
        &self,
        request: Request<Streaming<TransferRequest>>,
    ) -> Result<Response<Self::TransferStream>, Status> {
        let (from, node) = (caller(&request)?, Arc::clone(&self.node));
        if !node.inbox.takes_files() {
            return Err(Status::unimplemented("this member's state is not in files"));
        }
        let mut incoming = request.into_inner();
        let first = next_part(&mut incoming).await.map_err(broken)?;
        let transfer_request::Part::Offer(offer) = first else {
            return Err(Status::invalid_argument("a transfer begins with an offer"));
        };
        let vote = wire::decode_vote(offer.vote).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let claim = node.inbox.claim(&vote);
        let accepted = claim.run(node.inbox.accept_files(from, offer.files)).await.map_err(broken)?.map_err(status)?;
        let held: Vec<_> = accepted.parts.held().iter().map(|held| Ok(transfer_reply::Part::Held(*held))).collect();
        let installed = async move {
            let (pieces, received) = mpsc::channel(SNAPSHOT_CHUNKS_MAX);
            let mut install = pin!(node.inbox.install_files(vote, offer.applied_min, accepted, received));
            tokio::select! {
                installed = &mut install => installed,
                () = pass_pieces(incoming, pieces) => install.await,
            }
        };
        // The response is polled at the sender's pace, and the transfer must be able to end without it.
        let installed = AbortOnDropHandle::new(fairlead_task::spawn(async move { claim.run(installed).await }));
        let installed = async move {
            let vote = installed.await.map_err(broken)?.map_err(broken)?.map_err(status)?;
            Ok(transfer_reply::Part::Vote(wire::encode_vote(&vote)))
        };
        let parts = stream::iter(held).chain(stream::once(installed));
        Ok(Response::new(parts.map(|part| part.map(|part| TransferReply { part: Some(part) })).boxed()))
    }
}

/// Returns after the first error, which the stream's end is too: only the receiver knows whether it lacks a piece.
async fn pass_pieces(mut incoming: Streaming<TransferRequest>, pieces: mpsc::Sender<io::Result<FilePiece>>) {
    loop {
        let piece = next_part(&mut incoming).await.and_then(|part| match part {
            transfer_request::Part::Piece(piece) => Ok(piece),
            transfer_request::Part::Offer(_) => Err(io::Error::other("the peer has sent a second offer")),
        });
        let is_last = piece.is_err();
        if pieces.send(piece).await.is_err() || is_last {
            return;
        }
    }
}

async fn next_part(incoming: &mut Streaming<TransferRequest>) -> io::Result<transfer_request::Part> {
    let message = tokio::time::timeout(SNAPSHOT_STALL_MAX, incoming.message()).await;
    let message = message.map_err(|_| io::Error::other("the snapshot transfer stalled"))?;
    let message = message.map_err(|status| io::Error::other(status.message().to_owned()))?;
    message.and_then(|message| message.part).ok_or_else(|| io::Error::other("the transfer broke off"))
}

fn broken(error: impl ToString) -> Status {
    Status::unavailable(error.to_string())
}

/// The sender acts on the code.
fn status(rejection: Rejection) -> Status {
    match &rejection {
        Rejection::Broken(_) => Status::unavailable(rejection.to_string()),
        Rejection::NoSpace(_) => Status::resource_exhausted(rejection.to_string()),
        Rejection::Damaged(_) => Status::data_loss(rejection.to_string()),
    }
}
