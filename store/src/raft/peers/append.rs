//! Pipelined appends: one bidirectional stream a peer, many requests outstanding, replies in order.
//!
//! openraft waits for ever on a stream that hangs while heartbeats pass, so each outstanding reply has a deadline here, and
//! a late one ends the stream: openraft then probes afresh. An idle stream has none.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_proto::peer::{Frame, raft_client::RaftClient};
use futures::{Stream, StreamExt, stream};
use openraft::base::BoxStream;
use openraft::errors::RPCError;
use tokio::sync::Notify;
use tokio::time::Instant;
use tonic::Streaming;

use super::client::{Greeted, unreachable};
use super::contact::Contact;
use crate::planted::{self, Bug};
use crate::raft::base::timing::Timing;
use crate::raft::base::types::{AppendError, AppendRequest, AppendResult, LogId, TypeConfig, term_of};
use crate::raft::base::wire;
use crate::raft::storage::catch_up::CatchUp;

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

/// A large request gets the time that it takes at this rate on top of the deadline.
const BYTES_PER_SECOND_MIN: f64 = (64 << 10) as f64;

/// When the deadline of each request without a reply begins, and its time on the wire, oldest first. openraft bounds how many there are.
#[derive(Default)]
struct Outstanding {
    sent: Mutex<VecDeque<(Instant, Duration)>>,
    first: Notify,
    /// The last entry that was sent, for [`Bug::AppendAssumed`] alone.
    assumed: Mutex<Option<LogId>>,
}

impl Outstanding {
    fn push(&self, bytes: usize) {
        let mut sent = self.sent.lock().expect("no holder panics");
        sent.push_back((Instant::now(), Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND_MIN)));
        if sent.len() == 1 {
            self.first.notify_one();
        }
    }

    fn pop(&self) {
        let mut sent = self.sent.lock().expect("no holder panics");
        sent.pop_front();
        // It had to wait for the one before it.
        if let Some((begins, _)) = sent.front_mut() {
            *begins = Instant::now();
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

    fn oldest(&self) -> Option<Instant> {
        self.sent.lock().expect("no holder panics").front().map(|(begins, on_wire)| *begins + *on_wire)
    }
}

/// The member at the other end of a stream.
pub(super) struct Follower {
    pub(super) id: u64,
    pub(super) contact: Arc<Contact>,
    pub(super) catch_up: Arc<CatchUp>,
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
    timing: Timing,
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
        sent.push(body.len());
        sent.assume(&request);
        Frame { body }
    });
    let opened = tokio::time::timeout(timing.election, client.stream_append(frames)).await;
    let replies = match opened {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) => return outstanding.unopened(unreachable(status.message())),
        Err(_) => return outstanding.unopened(unreachable("timed out opening the append stream")),
    };
    let state = Some((replies, outstanding, follower));
    Ok(Box::pin(stream::unfold(state, move |state| async move {
        let (mut replies, outstanding, follower) = state?;
        let reply = next_reply(&mut replies, &outstanding, timing.sync_deadline()).await?;
        let reply = reply.and_then(|result| follower.responded(term, result));
        let go_on = matches!(reply, Ok(Ok(_)));
        let reply = reply.or_else(|error| outstanding.failed(error));
        let rest = go_on.then_some((replies, outstanding, follower));
        Some((reply, rest))
    })))
}

/// The next reply; `None` where the peer ended the stream with nothing outstanding.
async fn next_reply(
    replies: &mut Streaming<Frame>,
    outstanding: &Outstanding,
    deadline: Duration,
) -> Option<RpcResult<AppendResult>> {
    loop {
        let oldest = outstanding.oldest();
        let due = oldest.map(|sent| sent + deadline);
        tokio::select! {
            biased;
            reply = replies.message() => {
                outstanding.pop();
                return match reply {
                    Ok(Some(frame)) => Some(wire::decode_stream_result(frame.body).map_err(unreachable)),
                    Ok(None) if outstanding.oldest().is_none() && oldest.is_none() => None,
                    Ok(None) => Some(Err(unreachable("the peer closed the append stream"))),
                    Err(status) => Some(Err(unreachable(status.message()))),
                };
            }
            () = at(due) => return Some(Err(unreachable("timed out waiting for an append response"))),
            () = outstanding.first.notified(), if due.is_none() => {}
        }
    }
}

/// Sleeps until `due`, or for ever.
async fn at(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::base::types::Peer;
    use crate::raft::peers::{Contacts, Identity, Incarnations, Peers};

    #[tokio::test(start_paused = true)]
    async fn a_large_append_extends_its_own_deadline_and_that_of_the_next() {
        let (outstanding, sent) = (Outstanding::default(), Instant::now());
        outstanding.push(5 * (64 << 10));
        outstanding.push(0);
        assert_eq!(outstanding.oldest(), Some(sent + Duration::from_secs(5)));
        tokio::time::advance(Duration::from_secs(4)).await;
        outstanding.pop();
        assert_eq!(outstanding.oldest(), Some(sent + Duration::from_secs(4)));
    }

    #[tokio::test]
    async fn a_dead_peer_is_not_called_before_there_is_something_to_send() {
        let dial = Arc::new(|url: &str| {
            crate::raft::peers::Way::Connection(
                tonic::transport::Endpoint::from_shared(url.to_owned()).expect("a URL").connect_lazy(),
            )
        });
        let me = Identity { cluster: 1, member: 1, incarnation: 1 };
        let families = crate::metrics::Metrics::new(prometheus::Registry::new()).expect("a new registry").network;
        let contacts = Contacts::new(me.member, families);
        let peers = Peers::new(me, Incarnations::default(), dial, contacts, 1 << 20);
        let closed = std::net::TcpListener::bind("127.0.0.1:0").and_then(|socket| socket.local_addr());
        let peer = Peer { urls: vec![format!("http://{}", closed.expect("a free port"))] };
        let mut client = peers.client(2, &peer, false);
        let nothing = stream::pending::<AppendRequest>();
        let follower = Follower { id: 2, contact: peers.contacts().to(2), catch_up: Arc::default() };
        let called = pipelined(&mut client.raft, nothing, Timing::new(&crate::config::Config::default()), follower);
        assert!(tokio::time::timeout(Duration::from_millis(300), called).await.is_err(), "it was called");
    }
}
