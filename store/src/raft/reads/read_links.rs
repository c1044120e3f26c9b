//! The transport of ReadIndex rounds: one persistent stream per peer, on a connection of its own.
//!
//! A peer of version 1, or of unknown version, gets one unary call per request. Its term comes from a pre-vote for term 0,
//! which changes nothing there, and its index from `Forward.ReadIndex`. A stream has no deadline: rounds have one, and the
//! connection's keepalive ends a dead stream.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_proto::peer::{Frame, ReadReply, ReadRequest, read_reply::Value};
use fairlead_task::SpawnBoxed as _;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::{Event, Transport};
use crate::raft::base::types::{Vote, VoteRequest};
use crate::raft::base::wire;
use crate::raft::peers::Peers;
use crate::raft::peers::contact::Contact;
use crate::state::member::version;

/// Requests that wait for one peer's stream, or unary calls in flight to one peer. Further ones are not sent.
pub(crate) const REQUESTS_MAX: usize = 128;
/// Responses that the rounds have not taken yet. Beyond that, streams are not read.
const EVENTS_MAX: usize = 256;
/// The shortest time between two attempts to open a stream to one peer.
const REOPEN: Duration = Duration::from_millis(50);

struct Stream {
    requests: mpsc::Sender<ReadRequest>,
    opened: Instant,
    task: AbortHandle,
}

struct Link {
    contact: Arc<Contact>,
    stream: Option<Stream>,
    calls: Arc<Semaphore>,
}

/// The links to all peers. Dropping it ends their streams and calls.
pub(crate) struct ReadLinks {
    peers: Peers,
    /// The deadline of a unary call.
    deadline: Duration,
    links: BTreeMap<u64, Link>,
    events: mpsc::Sender<Event>,
    tasks: JoinSet<()>,
}

impl ReadLinks {
    pub(crate) fn new(peers: Peers, deadline: Duration) -> (Self, mpsc::Receiver<Event>) {
        let (events, received) = mpsc::channel(EVENTS_MAX);
        (Self { peers, deadline, links: BTreeMap::new(), events, tasks: JoinSet::new() }, received)
    }
}

impl Transport for ReadLinks {
    fn send(&mut self, peer: u64, request: ReadRequest) -> bool {
        if !self.links.contains_key(&peer) {
            // Dropping the link to a removed member ends its stream.
            let known = self.peers.known();
            self.links.retain(|id, _| known.contains(id));
        }
        let link = self.links.entry(peer).or_insert_with(|| Link {
            contact: self.peers.contacts().to(peer),
            stream: None,
            calls: Arc::new(Semaphore::new(REQUESTS_MAX)),
        });
        match &link.stream {
            Some(stream) if !stream.task.is_finished() => return stream.requests.try_send(request).is_ok(),
            Some(stream) if stream.opened.elapsed() < REOPEN => return false,
            _ => link.stream = None,
        }
        while self.tasks.try_join_next().is_some() {}
        let (peers, events) = (self.peers.clone(), self.events.clone());
        if link.contact.version() >= version::READ_STREAM {
            let (requests, outgoing) = mpsc::channel(REQUESTS_MAX);
            let sent = requests.try_send(request).is_ok();
            let task = self.tasks.spawn_boxed(stream(peers, peer, outgoing, events));
            link.stream = Some(Stream { requests, opened: Instant::now(), task });
            return sent;
        }
        let Ok(permit) = Arc::clone(&link.calls).try_acquire_owned() else { return false };
        let deadline = self.deadline;
        self.tasks.spawn_boxed(async move {
            let event = timeout(deadline, call(&peers, peer, request)).await.ok().flatten();
            events.send(event.unwrap_or(Event::Failed { peer, round: request.round })).await.ok();
            drop(permit);
        });
        true
    }
}

async fn stream(peers: Peers, peer: u64, outgoing: mpsc::Receiver<ReadRequest>, events: mpsc::Sender<Event>) {
    // The transport may keep a request stream after the call has failed, until that stream ends.
    let (requests, end) = futures::stream::abortable(ReceiverStream::new(outgoing));
    if let Some(mut client) = peers.reads(peer)
        && let Ok(response) = client.rounds(requests).await
    {
        let mut replies = response.into_inner();
        while let Ok(Some(ReadReply { round, value })) = replies.message().await {
            let event = match value {
                Some(Value::Term(term)) => Event::Term { peer, round, term },
                Some(Value::Index(index)) => Event::Index { peer, round, index, proved: true },
                None => Event::Failed { peer, round },
            };
            events.send(event).await.ok();
        }
    }
    end.abort();
    events.send(Event::Failed { peer, round: u64::MAX }).await.ok();
}

async fn call(peers: &Peers, peer: u64, request: ReadRequest) -> Option<Event> {
    let round = request.round;
    if request.wants_index {
        let index = peers.read_index(peer).await?;
        return Some(Event::Index { peer, round, index, proved: false });
    }
    let query = VoteRequest::new(Vote::new(0, 0), None);
    let reply = peers.raft(peer)?.pre_vote(Frame { body: wire::encode_vote_request(&query) }).await.ok()?;
    let response = wire::decode_vote_response(reply.into_inner().body).ok()?;
    Some(Event::Term { peer, round, term: response.vote.leader_id.term })
}
