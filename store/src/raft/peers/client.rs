//! The calling side: openraft's network traits over gRPC channels.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_proto::peer::failover_client::FailoverClient;
use fairlead_proto::peer::reads_client::ReadsClient;
use fairlead_proto::peer::{Frame, forward_client::ForwardClient, raft_client::RaftClient};
use futures::{Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, stream_append_sequential};
use openraft::raft::{SnapshotResponse, TransferLeaderResponse};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

use super::contact::{Contact, Contacts};
use super::heartbeat::Heartbeats;
use super::hello;
use super::hello::{Identity, Incarnations};
use super::line::{Dials, Line};
use super::metered::Called;
use super::way::Way;
use super::{append, snapshot};
use crate::member::Seats;
use crate::raft::base::ballot::Ballot;
use crate::raft::base::consensus::MemberId;
use crate::raft::base::timing::Timing;
use crate::raft::base::types::{
    AppendError, AppendRequest, AppendResult, Peer, TransferRequest, TypeConfig, Vote, VoteRequest, VoteResponse,
};
use crate::raft::base::wire;
use crate::raft::storage::catch_up::CatchUp;
use crate::raft::storage::lineage;
use crate::raft::storage::observed::Observed;
use crate::raft::storage::snapshot::{Exporter, SnapshotData};
use crate::raft::storage::voting::Voting;

/// Heartbeat intervals after which a heartbeat is late: this member is too busy to send it in time. etcd's measure.
const LATE_INTERVALS: u32 = 2;

/// Makes a way to a peer URL, lazily.
pub type Dial = Arc<dyn Fn(&str) -> Way + Send + Sync>;

/// Puts the hello on each call.
#[derive(Clone)]
pub(crate) struct Greeter {
    me: Identity,
    target: u64,
    incarnations: Incarnations,
    membership: Announced,
    contact: Arc<Contact>,
    lineage: Option<Arc<lineage::Shared>>,
}

/// The log id of this member's effective membership, as calls carry it.
type Announced = Arc<Mutex<Option<AsciiMetadataValue>>>;

impl tonic::service::Interceptor for Greeter {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        hello::put(request.metadata_mut(), self.me, self.target, &self.incarnations);
        if let Some(membership) = self.membership.lock().expect("no holder panics").clone() {
            request.metadata_mut().insert(hello::MEMBERSHIP_KEY, membership);
        }
        hello::put_acknowledged(request.metadata_mut(), self.contact.acknowledged());
        if let Some(lineage) = &self.lineage {
            hello::put_lineage(request.metadata_mut(), lineage);
        }
        Ok(request)
    }
}

pub(crate) type Greeted = InterceptedService<Called, Greeter>;

/// The channels to one peer. Separate, so that a snapshot or a flood of forwarded writes never delays a heartbeat.
/// Each has one way per URL.
#[derive(Default)]
struct Channels {
    urls: Mutex<Option<Vec<String>>>,
    raft: Ways,
    snapshot: Ways,
    forward: Ways,
    reads: Ways,
}

type Ways = watch::Sender<Vec<Line>>;

/// All peers: who we are, how to call them.
#[derive(Clone)]
pub(crate) struct Peers {
    me: Identity,
    incarnations: Incarnations,
    membership: Announced,
    lineage: Arc<lineage::Shared>,
    dial: Dial,
    dials: Dials,
    channels: Arc<Mutex<BTreeMap<u64, Arc<Channels>>>>,
    added: Arc<Notify>,
    contacts: Contacts,
    /// Largest message, bytes: a batch of requests and its frame.
    message_bytes_max: usize,
}

impl Peers {
    pub(crate) fn new(
        me: Identity,
        incarnations: Incarnations,
        dial: Dial,
        contacts: Contacts,
        message_bytes_max: usize,
    ) -> Self {
        let (membership, lineage, channels, added) = Default::default();
        Self {
            me,
            incarnations,
            membership,
            lineage,
            dials: Dials::of(&dial),
            dial,
            channels,
            added,
            contacts,
            message_bytes_max,
        }
    }

    pub(crate) fn with_dials(self, dials: Dials) -> Self {
        Self { dials, ..self }
    }

    pub(crate) fn with_lineage(self, lineage: Arc<lineage::Shared>) -> Self {
        Self { lineage, ..self }
    }

    pub(crate) fn identity(&self) -> Identity {
        self.me
    }

    pub(crate) fn incarnations(&self) -> &Incarnations {
        &self.incarnations
    }

    pub(crate) fn lineage(&self) -> &Arc<lineage::Shared> {
        &self.lineage
    }

    pub(crate) fn contacts(&self) -> &Contacts {
        &self.contacts
    }

    /// The members that this one can call, by their ids.
    pub(crate) fn known(&self) -> Vec<u64> {
        self.channels.lock().expect("no holder panics").keys().copied().collect()
    }

    /// Waits until a member has become known. Only one task may wait.
    pub(super) async fn added(&self) {
        self.added.notified().await;
    }

    /// The version in the last call or response of `member`.
    pub(crate) fn last_version(&self, member: u64) -> u32 {
        self.contacts.to(member).version()
    }

    fn channels(&self, target: u64, urls: &[String]) -> Arc<Channels> {
        let mut all = self.channels.lock().expect("no holder panics");
        let channels = Arc::clone(all.entry(target).or_default());
        let before = channels.urls.lock().expect("no holder panics").replace(urls.to_vec());
        if before.as_deref() != Some(urls) {
            // A peer without a URL gets a way that is never reached.
            let dialled = || urls.iter().map(String::as_str).chain(urls.is_empty().then_some(""));
            channels.forward.send_replace(dialled().map(|url| (self.dial)(url).into()).collect());
            for ways in [&channels.raft, &channels.reads] {
                ways.send_replace(dialled().map(&*self.dials.streams).collect());
            }
            channels.snapshot.send_replace(dialled().map(&*self.dials.snapshots).collect());
            self.added.notify_one();
        }
        channels
    }

    fn known_channels(&self, target: u64) -> Option<Arc<Channels>> {
        self.channels.lock().expect("no holder panics").get(&target).cloned()
    }

    /// For forwarded requests and probes. They are many, and change nothing in the caller's state.
    fn greet(&self, target: u64, ways: &Ways) -> Greeted {
        self.greet_with(target, ways, None)
    }

    fn greet_with_lineage(&self, target: u64, ways: &Ways) -> Greeted {
        self.greet_with(target, ways, Some(Arc::clone(&self.lineage)))
    }

    fn greet_with(&self, target: u64, ways: &Ways, lineage: Option<Arc<lineage::Shared>>) -> Greeted {
        let (incarnations, membership) = (self.incarnations.clone(), Arc::clone(&self.membership));
        let contact = self.contacts.to(target);
        let greeter = Greeter { me: self.me, target, incarnations, membership, contact: Arc::clone(&contact), lineage };
        InterceptedService::new(Called::new(ways.subscribe(), contact), greeter)
    }

    /// The way for plain HTTP calls to `target`.
    pub(super) fn http(&self, target: u64) -> Option<Greeted> {
        Some(self.greet(target, &self.known_channels(target)?.forward))
    }

    /// The client for requests that only `target` can serve; `None` where its address is not known yet.
    pub(crate) fn forward(&self, target: u64) -> Option<ForwardClient<Greeted>> {
        let client = ForwardClient::new(self.greet(target, &self.known_channels(target)?.forward));
        let client = client.max_decoding_message_size(self.message_bytes_max);
        Some(client.max_encoding_message_size(self.message_bytes_max))
    }

    /// As [`Peers::forward`], for the calls that releases up to 0.3.0 lack.
    pub(super) fn failover(&self, target: u64) -> Option<FailoverClient<Greeted>> {
        let client = FailoverClient::new(self.greet(target, &self.known_channels(target)?.forward));
        Some(client.max_encoding_message_size(self.message_bytes_max))
    }

    /// One client for each URL of `target`, in their order.
    pub(super) fn forward_by_url(&self, target: u64) -> Vec<ForwardClient<Greeted>> {
        let Some(channels) = self.known_channels(target) else { return Vec::new() };
        let ways = channels.forward.borrow().clone();
        ways.into_iter().map(|way| ForwardClient::new(self.greet(target, &Ways::new(vec![way])))).collect()
    }

    /// A client on each channel that a follower uses to call its leader.
    pub(super) fn follower_clients(&self, target: u64) -> Option<[ForwardClient<Greeted>; 2]> {
        let channels = self.known_channels(target)?;
        Some([&channels.forward, &channels.reads].map(|ways| ForwardClient::new(self.greet(target, ways))))
    }

    /// The client for the stream of read rounds.
    pub(crate) fn reads(&self, target: u64) -> Option<ReadsClient<Greeted>> {
        Some(ReadsClient::new(self.greet_with_lineage(target, &self.known_channels(target)?.reads)))
    }

    /// A client for small raft calls, on the channel of read rounds.
    pub(crate) fn raft(&self, target: u64) -> Option<RaftClient<Greeted>> {
        Some(RaftClient::new(self.greet(target, &self.known_channels(target)?.reads)))
    }

    /// Makes the channels of all members known before openraft first needs them.
    pub(crate) fn learn(&self, members: &Seats) {
        for (id, seat) in members {
            if *id != self.me.member && !seat.peer_urls.is_empty() {
                self.channels(*id, &seat.peer_urls);
            }
        }
    }

    /// Closes the channels to removed members.
    pub(super) fn forget(&self, removed: &BTreeSet<u64>) {
        self.channels.lock().expect("no holder panics").retain(|id, _| !removed.contains(id));
        self.contacts.forget(removed);
    }

    /// Sets the log id of the membership that calls carry.
    pub(super) fn announce(&self, membership: Option<(u64, u64)>) {
        let value = membership.and_then(|(term, index)| format!("{term}.{index}").parse().ok());
        *self.membership.lock().expect("no holder panics") = value;
    }

    /// Resolves once a peer has responded that this member is removed.
    pub(crate) async fn reported_removed(&self) {
        self.contacts.removed.cancelled().await;
    }

    pub(super) fn client(&self, target: u64, peer: &Peer, unary: bool) -> Client {
        let channels = self.channels(target, &peer.urls);
        let raft = RaftClient::new(self.greet_with_lineage(target, &channels.raft));
        let raft = raft.max_decoding_message_size(self.message_bytes_max);
        let raft = raft.max_encoding_message_size(self.message_bytes_max);
        let snapshot = snapshot::Clients::new(|| self.greet_with_lineage(target, &channels.snapshot));
        Client { target, unary, raft, snapshot, contact: self.contacts.to(target) }
    }
}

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

pub(super) struct Client {
    target: u64,
    /// Heartbeats ask one thing at a time: a stream per heartbeat would be opened and closed each time.
    unary: bool,
    pub(super) raft: RaftClient<Greeted>,
    snapshot: snapshot::Clients,
    contact: Arc<Contact>,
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
            pin!(call(self.timing.sync_deadline(), self.client.raft.vote(frame), wire::decode_vote_response));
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
            self.peers.with_distance(self.timing.election),
            (rpc.prev_log_id, rpc.last_log_id()),
        );
        let beat = async move {
            call(deadline, raft.append(frame), |body| wire::decode_append_response(body, prev, last)).await
        };
        // The response may be that to an earlier heartbeat, of which openraft uses only that it is a success.
        let answer = self.heartbeats.send(option.hard_ttl(), beat).await.map(|result| result.map(|_| last));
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
        let follower = append::Follower { id: self.client.target, contact, catch_up: Arc::clone(&self.catch_up) };
        Box::pin(append::pipelined(&mut self.client.raft, input, self.timing, follower))
    }

    async fn vote(&mut self, rpc: VoteRequest, _: RPCOption) -> RpcResult<VoteResponse> {
        let response = self.request_vote(&rpc).await;
        self.log_ballot("vote", &rpc, &response);
        response
    }

    async fn pre_vote(&mut self, rpc: VoteRequest, option: RPCOption) -> RpcResult<VoteResponse> {
        let (frame, began) = (self.campaign(&rpc)?, Instant::now());
        // A response that comes after openraft has begun its next round counts in that one.
        let deadline = self.peers.with_distance(self.timing.election.max(option.hard_ttl()));
        let response = call(deadline, self.client.raft.pre_vote(frame), wire::decode_vote_response).await;
        self.log_ballot("pre-vote", &rpc, &response);
        self.voting.give_way(began).await;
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
