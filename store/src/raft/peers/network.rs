//! openraft's network traits over the clients of a peer.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use fairlead_proto::peer::Frame;
use futures::{Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, stream_append_sequential};
use openraft::raft::{SnapshotResponse, TransferLeaderResponse};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use tokio::time::Instant;
use tonic::Status;

use super::client::{Client, Peers};
use super::heartbeat::Heartbeats;
use super::{append, snapshot};
use crate::raft::base::ballot::Ballot;
use crate::raft::base::consensus::MemberId;
use crate::raft::base::timing::Timing;
use crate::raft::base::types::{
    AppendError, AppendRequest, AppendResult, Peer, TransferRequest, TypeConfig, Vote, VoteRequest, VoteResponse,
};
use crate::raft::base::wire;
use crate::raft::storage::catch_up::CatchUp;
use crate::raft::storage::observed::Observed;
use crate::raft::storage::snapshot::{Exporter, SnapshotData};
use crate::raft::storage::voting::Voting;

/// Heartbeat intervals after which a heartbeat is late: this member is too busy to send it in time. etcd's measure.
const LATE_INTERVALS: u32 = 2;

/// openraft's maker of clients.
pub(crate) struct Factory {
    pub(crate) peers: Peers,
    pub(crate) exporter: Exporter,
    pub(crate) timing: Timing,
    pub(crate) voting: Arc<Voting>,
    pub(crate) catch_up: Arc<CatchUp>,
    pub(crate) observed: Arc<Observed>,
}

impl RaftNetworkFactory<TypeConfig> for Factory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, node: &Peer) -> Network {
        self.network(target, node, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Peer) -> Network {
        self.network(target, node, true)
    }
}

impl Factory {
    fn network(&self, target: u64, node: &Peer, unary: bool) -> Network {
        Network {
            client: self.peers.client(target, node, unary),
            peers: self.peers.clone(),
            exporter: self.exporter.clone(),
            timing: self.timing,
            voting: Arc::clone(&self.voting),
            catch_up: Arc::clone(&self.catch_up),
            observed: Arc::clone(&self.observed),
            regular: false,
            heartbeats: Heartbeats::default(),
        }
    }
}

/// openraft's client to one peer.
pub(crate) struct Network {
    client: Client,
    peers: Peers,
    exporter: Exporter,
    timing: Timing,
    voting: Arc<Voting>,
    catch_up: Arc<CatchUp>,
    observed: Arc<Observed>,
    /// The last heartbeat was answered, so that the next one is due after the interval.
    regular: bool,
    heartbeats: Heartbeats,
}

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

/// A failed call. Everything backs off: a peer that refuses or times out is not asked again at once.
pub(super) fn unreachable(reason: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(reason))
}

/// Runs a unary call within `deadline`, and decodes its answer.
async fn call<T>(
    deadline: Duration,
    call: impl Future<Output = Result<tonic::Response<Frame>, Status>>,
    decode: impl FnOnce(bytes::Bytes) -> Result<T, wire::Error>,
) -> RpcResult<T> {
    match tokio::time::timeout(deadline, call).await {
        Ok(Ok(reply)) => decode(reply.into_inner().body).map_err(unreachable),
        Ok(Err(status)) => Err(unreachable(status.message())),
        Err(_) => Err(unreachable("timed out waiting for the peer's response")),
    }
}

impl Network {
    fn campaign(&self, request: &VoteRequest) -> RpcResult<Frame> {
        if !self.voting.may_campaign() {
            return Err(unreachable("this member lacks entries that it acknowledged, and cannot lead"));
        }
        Ok(Frame { body: wire::encode_vote_request(request) })
    }

    async fn request_vote(&mut self, request: &VoteRequest) -> RpcResult<VoteResponse> {
        let frame = self.campaign(request)?;
        let mut response =
            pin!(call(self.timing.slow_sync_deadline(), self.client.raft.vote(frame), wire::decode_vote_response));
        // The next pre-vote would wait for the voter's disk too. Without one, the next term would begin before the response.
        if !self.timing.pre_vote {
            tokio::select! {
                biased;
                response = &mut response => return response,
                () = self.voting.pause().end_after(self.timing.election * 2 / 3, 1) => {}
            }
        }
        response.await
    }

    fn log_ballot(&self, round: &'static str, request: &VoteRequest, response: &RpcResult<VoteResponse>) {
        Ballot { round, voter: self.client.target, request }.log(response.as_ref().map_err(|error| error as _));
    }
}

impl RaftNetworkV2<TypeConfig> for Network {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, rpc: AppendRequest, option: RPCOption) -> RpcResult<AppendResult> {
        self.observed.committing(rpc.leader_commit);
        let frame = Frame { body: wire::encode_append(&rpc) };
        let since = self.client.contact.appends();
        if self.regular && since.is_some_and(|since| since > LATE_INTERVALS * self.timing.heartbeat) {
            self.exporter.metrics().server.heartbeat_send_failures_total.inc();
            let (peer, gap_ms) = (MemberId(self.client.target), since.map(|it| it.as_millis() as u64));
            tracing::debug!(target: "raft", %peer, gap_ms, "sending a heartbeat late; this member lacks CPU time or was paused");
        }
        let (mut raft, deadline, (prev, last)) = (
            self.client.raft.clone(),
            self.peers.with_distance(self.timing.sync_deadline()),
            (rpc.prev_log_id, rpc.last_log_id()),
        );
        let beat = async move {
            call(deadline, raft.append(frame), |body| wire::decode_append_response(body, prev, last)).await
        };
        let (interval, lease) = (option.hard_ttl(), self.timing.lease());
        // Long enough for a round trip of one election timeout. A leader that hears later than that should be replaced.
        let age = self.voting.since_quorum().filter(|age| *age < lease && *age + 2 * interval >= lease);
        let last_chance = age.map(|age| (self.timing.election + 3 * interval).saturating_sub(age));
        // The response may be that to an earlier heartbeat, of which openraft uses only that it is a success.
        let answer = self.heartbeats.send(interval, last_chance, beat).await.map(|result| result.map(|_| last));
        if let Ok(Err(AppendError::Conflict { log_id, .. })) = &answer {
            self.client.contact.report_if_forgotten(self.client.target, rpc.vote.leader_id.term, *log_id);
        }
        self.regular = answer.is_ok();
        answer
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> openraft::base::BoxFuture<'s, RpcResult<openraft::base::BoxStream<'s, RpcResult<AppendResult>>>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        if self.client.unary {
            return stream_append_sequential(self, input, option);
        }
        let (contact, observed) = (Arc::clone(&self.client.contact), Arc::clone(&self.observed));
        let input = input.inspect(move |request| {
            observed.committing(request.leader_commit);
            contact.appends();
        });
        let contact = Arc::clone(&self.client.contact);
        let (catch_up, observed) = (Arc::clone(&self.catch_up), Arc::clone(&self.observed));
        let follower = append::Follower { id: self.client.target, contact, catch_up, observed };
        let open_within = self.peers.with_distance(self.timing.election);
        Box::pin(append::pipelined(&mut self.client.raft, input, (self.timing, open_within), follower))
    }

    async fn vote(&mut self, rpc: VoteRequest, _: RPCOption) -> RpcResult<VoteResponse> {
        let response = self.request_vote(&rpc).await;
        self.log_ballot("vote", &rpc, &response);
        response
    }

    async fn pre_vote(&mut self, rpc: VoteRequest, option: RPCOption) -> RpcResult<VoteResponse> {
        let (frame, began, before) = (self.campaign(&rpc)?, Instant::now(), self.observed.position());
        // A response that comes after openraft has begun its next round counts in that one.
        let deadline = self.peers.with_distance(self.timing.election.max(option.hard_ttl()));
        let response = call(deadline, self.client.raft.pre_vote(frame), wire::decode_vote_response).await;
        self.log_ballot("pre-vote", &rpc, &response);
        self.voting.give_way(began).await;
        // It would also count in a round that a later loss of the leader begins.
        let now = self.observed.position();
        if (now.term, now.leader) != (before.term, before.leader) {
            return Err(unreachable("the leader has changed since the pre-vote was requested"));
        }
        response
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        // openraft resumes after its own snapshot, although the state that is sent is newer.
        let transfer = self.catch_up.sending(self.client.target, snapshot.meta.last_log_id.map_or(0, |id| id.index()));
        let mut cancel = Box::pin(cancel);
        tokio::select! {
            biased;
            closed = &mut cancel => return Err(StreamingError::Closed(closed)),
            ready = snapshot::wait_for_receiver(&self.peers, self.client.target, self.timing.sync_deadline()) => ready?,
        }
        let applied_min = snapshot.meta.last_log_id.map_or(0, |id| id.index() + 1);
        let response =
            snapshot::send(&mut self.client.snapshot, self.client.target, (vote, applied_min), &self.exporter, cancel)
                .await?;
        self.catch_up.installed(&transfer);
        Ok(response)
    }

    async fn transfer_leader(
        &mut self,
        req: TransferRequest,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        let frame = Frame { body: wire::encode_transfer(&req) };
        call(
            self.peers.with_distance(option.hard_ttl()),
            self.client.raft.transfer_leader(frame),
            wire::decode_transfer_response,
        )
        .await
    }

    fn backoff(&self) -> Option<Backoff> {
        let first = Duration::from_millis(20);
        let max = Duration::from_millis(200);
        Some(Backoff::new(std::iter::successors(Some(first), move |last| Some((*last * 2).min(max)))))
    }
}
