//! The calling side: channels to each peer, and the gRPC clients on them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use fairlead_proto::peer::failover_client::FailoverClient;
use fairlead_proto::peer::reads_client::ReadsClient;
use fairlead_proto::peer::{forward_client::ForwardClient, raft_client::RaftClient};
use tokio::sync::{Notify, watch};
use tonic::metadata::AsciiMetadataValue;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

use super::contact::{Contact, Contacts};
use super::hello;
use super::hello::{Identity, Incarnations};
use super::line::{Dials, Line};
use super::metered::Called;
use super::snapshot;
use super::way::Way;
use crate::raft::base::types::Peer;
use crate::raft::storage::lineage;
use crate::state::member::Seats;

/// Makes a way to a peer URL, lazily.
pub(crate) type Dial = Arc<dyn Fn(&str) -> Way + Send + Sync>;

/// Puts the hello on each call.
#[derive(Clone)]
pub(crate) struct Greeter {
    me: Identity,
    target: u64,
    incarnations: Incarnations,
    membership: Announced,
    contact: Arc<Contact>,
    lineage: Arc<lineage::Shared>,
    /// Without this, a call names only the restore that the history begins with.
    has_whole_lineage: bool,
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
        if self.has_whole_lineage {
            hello::put_lineage(request.metadata_mut(), &self.lineage);
        } else {
            hello::put_origin(request.metadata_mut(), &self.lineage);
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
        self.greet_with(target, ways, false)
    }

    fn greet_with_lineage(&self, target: u64, ways: &Ways) -> Greeted {
        self.greet_with(target, ways, true)
    }

    fn greet_with(&self, target: u64, ways: &Ways, has_whole_lineage: bool) -> Greeted {
        let lineage = Arc::clone(&self.lineage);
        let (incarnations, membership) = (self.incarnations.clone(), Arc::clone(&self.membership));
        let contact = self.contacts.to(target);
        let greeter = Greeter {
            me: self.me,
            target,
            incarnations,
            membership,
            contact: Arc::clone(&contact),
            lineage,
            has_whole_lineage,
        };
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

pub(super) struct Client {
    pub(super) target: u64,
    /// Heartbeats ask one thing at a time: a stream per heartbeat would be opened and closed each time.
    pub(super) unary: bool,
    pub(super) raft: RaftClient<Greeted>,
    pub(super) snapshot: snapshot::Clients,
    pub(super) contact: Arc<Contact>,
}
