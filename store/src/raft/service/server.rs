//! The called side: peers' messages into openraft, forwarded requests into this member's node.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use fairlead_proto::peer::failover_server::{Failover, FailoverServer};
use fairlead_proto::peer::forward_server::{Forward, ForwardServer};
use fairlead_proto::peer::raft_server::{self, RaftServer};
use fairlead_proto::peer::reads_server::{Reads, ReadsServer};
use fairlead_proto::peer::snapshot_server::{Snapshot, SnapshotServer};
use fairlead_proto::peer::state_files_server::StateFilesServer;
use fairlead_proto::peer::{
    Frame, LeaseRemainingReply, LeaseRemainingRequest, ProbeReply, ProbeRequest, ProposeReply, ProposeRequest,
    ReadIndexReply, ReadIndexRequest, ReadReply, ReadRequest, RenewLeaseReply, RenewLeaseRequest,
    propose_reply::Outcome,
};
use futures::{Stream, StreamExt, TryStreamExt};
use tonic::{Request, Response, Status, Streaming};

use super::syncing;
use crate::raft::base::ballot::Ballot;
use crate::raft::base::wire;
use crate::raft::membership::admission::Admitting;
use crate::raft::node::Node;
use crate::raft::peers::callback::{self, CALL_ALL_KEY, CALL_BACK_KEY, DEADLINE_MAX, ONE_WAY_KEY, UNREACHABLE_KEY};
use crate::raft::peers::forward::{AFTER_KEY, Forwarded, TERM_KEY};
use crate::raft::peers::hello;
use crate::raft::peers::hello::Caller;
use crate::raft::peers::metered::Serving;
use crate::raft::peers::snapshot::next_frame;
use crate::raft::peers::{Binding, NotProposed};
use crate::raft::reads::read_links::REQUESTS_MAX;
use crate::raft::writes::appender;

/// All peer services of one member.
#[derive(Clone)]
pub(crate) struct PeerService {
    pub(crate) node: Arc<Node>,
}

/// The peer services as routes for the peer listener.
pub(crate) fn services(node: Arc<Node>, message_bytes_max: usize) -> tonic::service::Routes {
    let service = PeerService { node: Arc::clone(&node) };
    let raft = RaftServer::new(service.clone());
    let raft = raft.max_decoding_message_size(message_bytes_max).max_encoding_message_size(message_bytes_max);
    let forward = ForwardServer::new(service.clone());
    let forward = forward.max_decoding_message_size(message_bytes_max);
    let failover = FailoverServer::new(service.clone()).max_decoding_message_size(message_bytes_max);
    // A member of version 1 sends a large row in one frame.
    let snapshots = SnapshotServer::new(service.clone()).max_decoding_message_size(message_bytes_max);
    tonic::service::Routes::new(for_members(&node, raft))
        .add_service(for_members(&node, snapshots))
        .add_service(for_members(&node, StateFilesServer::new(service.clone())))
        .add_service(for_members(&node, ReadsServer::new(service)))
        .add_service(for_members(&node, forward))
        .add_service(for_members(&node, failover))
}

fn for_members<S>(node: &Arc<Node>, service: S) -> Admitting<Serving<S>> {
    Admitting { service: Serving::new(service, node.peers.contacts().clone()), admission: Arc::clone(&node.admission) }
}

/// The member that was admitted with this request.
pub(super) fn caller<T>(request: &Request<T>) -> Result<u64, Status> {
    request.extensions().get().map(|Caller(id)| *id).ok_or_else(|| Status::internal("the call was not admitted"))
}

/// Keeps the lineage of a caller that appends. Returns whether its membership is outdated instead.
fn note_leader(node: &Node, headers: &http::HeaderMap) -> bool {
    let is_outdated = node.admission.is_outdated(headers);
    if !is_outdated {
        node.peers.lineage().lock().leader = hello::lineage(headers);
    }
    is_outdated
}

async fn respond_to_probe(node: &Node, caller: u64, request: Request<ProbeRequest>) -> Response<ProbeReply> {
    let (mut response, theirs) = (Response::new(ProbeReply {}), callback::bulletin(request.metadata().as_ref()));
    let wants_bulletin = theirs.is_some();
    if node.peers.probed_by(caller) {
        response.metadata_mut().insert(ONE_WAY_KEY, 1.into());
    }
    let millis = request.metadata().get(CALL_BACK_KEY).and_then(|millis| millis.to_str().ok()?.parse().ok());
    if let Some(deadline) = millis.map(Duration::from_millis) {
        node.leadership.surveyed(theirs);
        let deadline = deadline.min(DEADLINE_MAX);
        let unreachable = match request.metadata().contains_key(CALL_ALL_KEY) {
            true => node.peers.call_all(deadline).await,
            false => node.peers.call_back(caller, deadline).await,
        };
        for id in unreachable {
            response.metadata_mut().append(UNREACHABLE_KEY, id.into());
        }
    }
    if wants_bulletin {
        callback::put_bulletin(response.metadata_mut(), &node.leadership.bulletin());
    }
    response
}

fn bad(error: wire::Error) -> Status {
    Status::invalid_argument(error.to_string())
}

fn dead(error: impl ToString) -> Status {
    Status::unavailable(error.to_string())
}

#[tonic::async_trait]
impl raft_server::Raft for PeerService {
    type StreamAppendStream = Pin<Box<dyn Stream<Item = Result<Frame, Status>> + Send>>;

    async fn stream_append(
        &self,
        request: Request<Streaming<Frame>>,
    ) -> Result<Response<Self::StreamAppendStream>, Status> {
        let node = Arc::clone(&self.node);
        let is_outdated = note_leader(&node, request.metadata().as_ref());
        let open = node.leadership.open_stream(caller(&request)?);
        let frames = request.into_inner();
        // A frame that does not decode ends the stream, as a broken connection would.
        let requests = frames.scan((), move |(), frame| {
            let request = frame.ok().and_then(|frame| wire::decode_append(frame.body).ok());
            let request = request.filter(|request| !node.replica.end_if_diverged(request, is_outdated));
            if let Some(request) = &request {
                node.leadership.heard_leader(&request.vote);
            }
            std::future::ready(request)
        });
        let results = self.node.replica.raft.stream_append(requests);
        let replies = results.inspect(move |_| {
            let _until_the_call_ends = &open;
            fail::fail_point!("raftBeforeFollowerSend");
        });
        let replies = replies.map(|result| match result {
            Ok(result) => Ok(Frame { body: wire::encode_stream_result(&result) }),
            Err(fatal) => Err(dead(fatal)),
        });
        Ok(Response::new(Box::pin(replies)))
    }

    async fn append(&self, request: Request<Frame>) -> Result<Response<Frame>, Status> {
        let is_outdated = note_leader(&self.node, request.metadata().as_ref());
        let append = wire::decode_append(request.into_inner().body).map_err(bad)?;
        if self.node.replica.end_if_diverged(&append, is_outdated) {
            return Err(dead("the member has committed entries that the leader lacks"));
        }
        self.node.leadership.heard_leader(&append.vote);
        let response = match append.entries.is_empty() {
            true => syncing::respond(&self.node, append).await.map_err(dead)?,
            false => self.node.replica.raft.append_entries(append).await.map_err(dead)?,
        };
        Ok(Response::new(Frame { body: wire::encode_append_response(&response) }))
    }

    async fn vote(&self, request: Request<Frame>) -> Result<Response<Frame>, Status> {
        let vote =
            wire::decode_vote_request(request.into_inner().body, self.node.replica.observed.position().leader_vote());
        let vote = vote.map_err(bad)?;
        let response = match self.node.replica.voting.reject_if_behind(&vote) {
            Some(rejection) => rejection,
            None => self.node.replica.raft.vote(vote.clone()).await.map_err(dead)?,
        };
        Ballot { round: "vote", voter: self.node.replica.me, request: &vote }.log(Ok(&response));
        Ok(Response::new(Frame { body: wire::encode_vote_response(&response) }))
    }

    async fn pre_vote(&self, request: Request<Frame>) -> Result<Response<Frame>, Status> {
        let vote =
            wire::decode_vote_request(request.into_inner().body, self.node.replica.observed.position().leader_vote());
        let vote = vote.map_err(bad)?;
        let mut response = match self.node.replica.voting.reject_if_behind(&vote) {
            Some(rejection) => rejection,
            None => self.node.replica.raft.pre_vote(vote.clone()).await.map_err(dead)?,
        };
        response.vote_granted &= !self.node.replica.voting.is_paused();
        if response.vote_granted {
            self.node.replica.voting.granted_pre_vote(self.node.replica.me, &vote);
        }
        Ballot { round: "pre-vote", voter: self.node.replica.me, request: &vote }.log(Ok(&response));
        Ok(Response::new(Frame { body: wire::encode_vote_response(&response) }))
    }

    async fn transfer_leader(&self, request: Request<Frame>) -> Result<Response<Frame>, Status> {
        let transfer = wire::decode_transfer(request.into_inner().body).map_err(bad)?;
        self.node.leadership.expect_leader(transfer.from_leader().leader_id.term);
        self.node.leadership.transferring(transfer.from_leader().leader_id.term, *transfer.to_node_id());
        let response = self.node.replica.raft.handle_transfer_leader(transfer).await.map_err(dead)?;
        Ok(Response::new(Frame { body: wire::encode_transfer_response(&response) }))
    }
}

#[tonic::async_trait]
impl Snapshot for PeerService {
    async fn install(&self, request: Request<Streaming<Frame>>) -> Result<Response<Frame>, Status> {
        let from = caller(&request)?;
        let mut incoming = request.into_inner();
        let vote = next_frame(&mut incoming).await?.ok_or_else(|| Status::invalid_argument("empty snapshot"))?;
        let vote = wire::decode_vote(vote).map_err(bad)?;
        let installed = async {
            let mut staging = self.node.inbox.stage_snapshot(from).await.map_err(dead)?;
            while let Some(piece) = next_frame(&mut incoming).await? {
                staging.write(piece).await.map_err(dead)?;
            }
            self.node.inbox.install_snapshot(vote, staging).await.map_err(dead)
        };
        let vote = self.node.inbox.claim(&vote).run(installed).await.map_err(dead)??;
        Ok(Response::new(Frame { body: wire::encode_vote(&vote) }))
    }
}

#[tonic::async_trait]
impl Reads for PeerService {
    type RoundsStream = Pin<Box<dyn Stream<Item = Result<ReadReply, Status>> + Send>>;

    async fn rounds(&self, request: Request<Streaming<ReadRequest>>) -> Result<Response<Self::RoundsStream>, Status> {
        let (from, node) = (caller(&request)?, Arc::clone(&self.node));
        let stopped = node.replica.shutdown.clone().cancelled_owned();
        let replies = request.into_inner().map_ok(move |request| {
            let node = Arc::clone(&node);
            async move { Ok(node.reads.respond_to_round(from, request).await) }
        });
        Ok(Response::new(Box::pin(replies.try_buffer_unordered(REQUESTS_MAX).take_until(stopped))))
    }
}

fn propose_reply(node: &Node, appended: Result<Forwarded, NotProposed>) -> Result<Response<ProposeReply>, Status> {
    let (outcome, index) = match appended {
        Ok(Forwarded::Committed(index)) => (Outcome::Committed, index),
        Ok(Forwarded::NotAppended) => (Outcome::NotAppended, 0),
        Ok(Forwarded::Unknown) | Err(NotProposed::Dead) => (Outcome::Unknown, 0),
        Err(NotProposed::Invalid(reason)) => return Err(Status::invalid_argument(reason)),
        Err(NotProposed::Unsupported) => return Err(Status::unimplemented("too many proposers in this term")),
    };
    Ok(Response::new(ProposeReply { outcome: outcome.into(), index, leader: node.leadership.leader_hint() }))
}

#[tonic::async_trait]
impl Failover for PeerService {
    async fn propose(&self, request: Request<ProposeRequest>) -> Result<Response<ProposeReply>, Status> {
        let number = |key: &'static str| {
            let number = request.metadata().get(key).and_then(|value| value.to_str().ok()?.parse().ok());
            number.ok_or_else(|| Status::invalid_argument(format!("the proposal has no number in {key}")))
        };
        let binding = Binding { term: number(TERM_KEY)?, after: number(AFTER_KEY)? };
        propose_reply(&self.node, appender::append_once(&self.node.writes, binding, request.into_inner().payload).await)
    }

    async fn witness(&self, request: Request<Frame>) -> Result<Response<Frame>, Status> {
        let suspicion = serde_json::from_slice(&request.into_inner().body);
        let suspicion = suspicion.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let witness =
            serde_json::to_vec(&self.node.leadership.witness(suspicion).await).expect("numbers have a JSON form");
        Ok(Response::new(Frame { body: witness.into() }))
    }
}

#[tonic::async_trait]
impl Forward for PeerService {
    async fn propose(&self, request: Request<ProposeRequest>) -> Result<Response<ProposeReply>, Status> {
        propose_reply(&self.node, appender::append(&self.node.writes, request.into_inner().payload).await)
    }

    async fn probe(&self, request: Request<ProbeRequest>) -> Result<Response<ProbeReply>, Status> {
        Ok(respond_to_probe(&self.node, caller(&request)?, request).await)
    }

    async fn read_index(&self, _: Request<ReadIndexRequest>) -> Result<Response<ReadIndexReply>, Status> {
        let index = self.node.reads.read_index_as_leader().await;
        let reply = match index {
            Some(next) => ReadIndexReply { confirmed: true, index: next.checked_sub(1), leader: 0 },
            None => ReadIndexReply { confirmed: false, index: None, leader: self.node.leadership.leader_hint() },
        };
        Ok(Response::new(reply))
    }

    async fn renew_lease(&self, request: Request<RenewLeaseRequest>) -> Result<Response<RenewLeaseReply>, Status> {
        let renewed = self.node.leases.renew_as_leader(request.into_inner().id).await;
        Ok(Response::new(match renewed {
            Some(ttl) => RenewLeaseReply { confirmed: true, ttl: ttl.unwrap_or(0) },
            None => RenewLeaseReply { confirmed: false, ttl: 0 },
        }))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseRemainingRequest>,
    ) -> Result<Response<LeaseRemainingReply>, Status> {
        let time = self.node.leases.lease_time_as_leader(request.into_inner().id).await;
        Ok(Response::new(match time {
            Some(Some(time)) => {
                LeaseRemainingReply { confirmed: true, remaining: time.remaining, granted: time.granted }
            }
            Some(None) => LeaseRemainingReply { confirmed: true, remaining: -1, granted: 0 },
            None => LeaseRemainingReply { confirmed: false, remaining: -1, granted: 0 },
        }))
    }
}
