//! Pipelined appends: one bidirectional stream a peer, many requests outstanding, replies in order.
//!
//! openraft waits for ever on a stream that hangs while heartbeats pass, so each outstanding reply has a deadline here, and
//! a late one ends the stream: openraft then probes afresh. An idle stream has none. A reply that the commit waits for gets
//! longer if the peer reports slow syncs, because a new stream would wait for the same disk.
//!
//! openraft's request stream holds the lock of its log reader while it reads from the files, and the core waits for that lock
//! before a purge. So the session's own task polls the stream, and finishes each read whether or not the peer takes anything.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use fairlead_proto::peer::{Frame, raft_client::RaftClient};
use futures::future::{BoxFuture, Either, pending, poll_fn};
use futures::{FutureExt, Stream, StreamExt, stream};
use openraft::base::BoxStream;
use openraft::errors::RPCError;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::client::Greeted;
use super::contact::Contact;
use super::network::unreachable;
use crate::base::planted::{self, Bug};
use crate::raft::base::timing::Timing;
use crate::raft::base::types::{AppendError, AppendRequest, AppendResult, LogId, TypeConfig, term_of};
use crate::raft::base::wire;
use crate::raft::storage::catch_up::CatchUp;
use crate::raft::storage::observed::Observed;

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

/// A large request gets the time that it takes at this rate on top of the deadline.
const BYTES_PER_SECOND_MIN: f64 = (64 << 10) as f64;

/// A request without a reply.
struct Sent {
    deadline_begins: Instant,
    on_wire: Duration,
    last_entry: Option<LogId>,
}

/// The requests without a reply, oldest first. openraft bounds how many there are.
#[derive(Default)]
struct Outstanding {
    sent: Mutex<VecDeque<Sent>>,
    /// The last entry that was sent, for [`Bug::AppendAssumed`] alone.
    assumed: Mutex<Option<LogId>>,
}

impl Outstanding {
    fn push(&self, bytes: usize, last_entry: Option<LogId>) {
        let mut sent = self.sent.lock().expect("no holder panics");
        let on_wire = Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND_MIN);
        sent.push_back(Sent { deadline_begins: Instant::now(), on_wire, last_entry });
    }

    fn pop(&self) {
        let mut sent = self.sent.lock().expect("no holder panics");
        sent.pop_front();
        // It had to wait for the one before it.
        if let Some(next) = sent.front_mut() {
            next.deadline_begins = Instant::now();
        }
    }

    fn assume(&self, request: &AppendRequest) {
        if planted::is(Bug::AppendAssumed) {
            let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
            *self.assumed.lock().expect("no holder panics") = last;
        }
    }

    /// The end of a stream that has failed.
    fn failed(&self, error: RPCError<TypeConfig>) -> RpcResult<AppendResult> {
        match *self.assumed.lock().expect("no holder panics") {
            None => Err(error),
            assumed => Ok(Ok(assumed)),
        }
    }

    fn unopened<'s>(&self, error: RPCError<TypeConfig>) -> RpcResult<BoxStream<'s, RpcResult<AppendResult>>> {
        let last = self.failed(error)?;
        Ok(Box::pin(stream::iter([Ok(last)])))
    }

    /// Resolves when the oldest request is late. Only the task that pushes may poll this, after its pushes.
    async fn overdue(&self, timing: Timing, follower: &Follower) {
        let oldest = poll_fn(|_| self.oldest().map_or(Poll::Pending, Poll::Ready)).await;
        tokio::time::sleep_until(oldest + timing.sync_deadline()).await;
        let last_entry = self.sent.lock().expect("no holder panics").front().and_then(|it| it.last_entry);
        let is_slow = *follower.contact.slowest_sync() > timing.election;
        if is_slow && last_entry > follower.observed.position().committed {
            tokio::time::sleep_until(oldest + timing.slow_sync_deadline()).await;
        }
    }

    fn oldest(&self) -> Option<Instant> {
        self.sent.lock().expect("no holder panics").front().map(|it| it.deadline_begins + it.on_wire)
    }
}

/// The member at the other end of a stream.
pub(super) struct Follower {
    pub(super) id: u64,
    pub(super) contact: Arc<Contact>,
    pub(super) catch_up: Arc<CatchUp>,
    pub(super) observed: Arc<Observed>,
}

impl Follower {
    /// Records a response to the leader of `term`.
    fn responded(&self, term: u64, result: AppendResult) -> RpcResult<AppendResult> {
        match &result {
            Ok(Some(id)) if self.catch_up.is_abandoned(id.index()) => {
                return Err(unreachable("the peer is too far behind for the log to be kept"));
            }
            // Only an entry of the leader's own term counts towards a commit.
            Ok(Some(id)) if term_of(id) == term => self.contact.acknowledge(*id),
            Err(AppendError::Conflict { log_id, .. }) => self.contact.report_if_forgotten(self.id, term, *log_id),
            _ => {}
        }
        Ok(result)
    }
}

/// Opens the stream; the result yields a reply per request until one is an error.
pub(super) async fn pipelined<'s>(
    client: &'s mut RaftClient<Greeted>,
    input: impl Stream<Item = AppendRequest> + Send + Unpin + 'static,
    (timing, open_within): (Timing, Duration),
    follower: Follower,
) -> RpcResult<BoxStream<'s, RpcResult<AppendResult>>> {
    let outstanding = Arc::new(Outstanding::default());
    let sent = Arc::clone(&outstanding);
    let mut requests = Box::pin(input.peekable());
    let Some(term) = requests.as_mut().peek().await.map(|first| first.vote.leader_id.term) else {
        return Ok(Box::pin(stream::empty()));
    };
    let frames = requests.map(move |request| {
        fail::fail_point!("raftBeforeLeaderSend");
        let body = wire::encode_append(&request);
        sent.push(body.len(), request.last_log_id());
        sent.assume(&request);
        Frame { body }
    });
    let (frames, mut relay) = relay(frames);
    let opened = tokio::select! {
        biased;
        never = &mut relay => match never {},
        opened = tokio::time::timeout(open_within, client.stream_append(frames)) => opened,
    };
    let replies = match opened {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) => return outstanding.unopened(unreachable(status.message())),
        Err(_) => return outstanding.unopened(unreachable("timed out opening the append stream")),
    };
    let state = Some((replies, relay, outstanding, follower));
    Ok(Box::pin(stream::unfold(state, move |state| async move {
        let (mut replies, mut relay, outstanding, follower) = state?;
        let reply = tokio::select! {
            biased;
            never = &mut relay => match never {},
            reply = next_reply(&mut replies, &outstanding) => reply?,
            () = outstanding.overdue(timing, &follower) => {
                Err(unreachable("timed out waiting for an append response"))
            }
        };
        let reply = reply.and_then(|result| follower.responded(term, result));
        let go_on = matches!(reply, Ok(Ok(_)));
        let reply = reply.or_else(|error| outstanding.failed(error));
        let rest = go_on.then_some((replies, relay, outstanding, follower));
        Some((reply, rest))
    })))
}

/// Returns a stream for the transport, and a future that feeds it and owns `frames`. It is at most two frames ahead.
fn relay<S>(mut frames: S) -> (Either<ReceiverStream<Frame>, S>, BoxFuture<'static, Infallible>)
where
    S: Stream<Item = Frame> + Send + Unpin + 'static,
{
    if planted::is(Bug::AppendsAtPeersPace) {
        return (Either::Right(frames), pending().boxed());
    }
    let (transport, taken) = mpsc::channel(1);
    let feed = async move {
        while let Some(frame) = frames.next().await {
            if transport.send(frame).await.is_err() {
                break;
            }
        }
        drop((frames, transport));
        pending().await
    };
    (Either::Left(ReceiverStream::new(taken)), feed.boxed())
}

/// The next reply; `None` where the peer ended the stream with nothing outstanding.
async fn next_reply(replies: &mut Streaming<Frame>, outstanding: &Outstanding) -> Option<RpcResult<AppendResult>> {
    let reply = replies.message().await;
    let was_idle = outstanding.oldest().is_none();
    outstanding.pop();
    match reply {
        Ok(Some(frame)) => Some(wire::decode_stream_result(frame.body).map_err(unreachable)),
        Ok(None) if was_idle => None,
        Ok(None) => Some(Err(unreachable("the peer closed the append stream"))),
        Err(status) => Some(Err(unreachable(status.message()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::base::types::{Peer, log_id};
    use crate::raft::peers::{Contacts, Identity, Incarnations, Peers};

    #[tokio::test(start_paused = true)]
    async fn a_large_append_extends_its_own_deadline_and_that_of_the_next() {
        let (outstanding, sent) = (Outstanding::default(), Instant::now());
        outstanding.push(5 * (64 << 10), None);
        outstanding.push(0, None);
        assert_eq!(outstanding.oldest(), Some(sent + Duration::from_secs(5)));
        tokio::time::advance(Duration::from_secs(4)).await;
        outstanding.pop();
        assert_eq!(outstanding.oldest(), Some(sent + Duration::from_secs(4)));
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_uncommitted_entry_at_a_slow_disk_gets_more_time() {
        let families = crate::base::metrics::Metrics::new(prometheus::Registry::new()).expect("a new registry").network;
        let (contact, observed) = (Contacts::new(1, families).to(2), Arc::new(Observed::new(None)));
        let follower = Follower { id: 2, contact, catch_up: Arc::default(), observed };
        follower.observed.committing(Some(log_id(1, 5)));
        for (index, sync, seconds) in [(6, 0, 3), (6, 2, 12), (5, 2, 3)] {
            *follower.contact.slowest_sync() = Duration::from_secs(sync);
            let (outstanding, sent) = (Outstanding::default(), Instant::now());
            outstanding.push(0, Some(log_id(1, index)));
            outstanding.overdue(Timing::new(&crate::base::config::Config::default()), &follower).await;
            assert_eq!(sent.elapsed().as_secs(), seconds);
        }
    }

    #[tokio::test]
    async fn a_dead_peer_is_not_called_before_there_is_something_to_send() {
        let dial = Arc::new(|url: &str| {
            crate::raft::peers::Way::Connection(
                tonic::transport::Endpoint::from_shared(url.to_owned()).expect("a URL").connect_lazy(),
            )
        });
        let me = Identity { cluster: 1, member: 1, incarnation: 1 };
        let families = crate::base::metrics::Metrics::new(prometheus::Registry::new()).expect("a new registry").network;
        let contacts = Contacts::new(me.member, families);
        let peers = Peers::new(me, Incarnations::default(), dial, contacts, 1 << 20);
        let closed = std::net::TcpListener::bind("127.0.0.1:0").and_then(|socket| socket.local_addr());
        let peer = Peer { urls: vec![format!("http://{}", closed.expect("a free port"))] };
        let mut client = peers.client(2, &peer, false);
        let nothing = stream::pending::<AppendRequest>();
        let follower = Follower {
            id: 2,
            contact: peers.contacts().to(2),
            catch_up: Arc::default(),
            observed: Arc::new(Observed::new(None)),
        };
        let timing = Timing::new(&crate::base::config::Config::default());
        let called = pipelined(&mut client.raft, nothing, (timing, timing.election), follower);
        assert!(tokio::time::timeout(Duration::from_millis(300), called).await.is_err(), "it was called");
    }
}
