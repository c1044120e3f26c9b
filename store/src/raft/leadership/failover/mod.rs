//! Starts an election as soon as a majority has lost the leader, and chooses one candidate so that the vote does not split.
//!
//! A voter suspects **death** when the leader's append stream is closed and its process is gone from its address, and **silence**
//! after an election timeout without a message. It then asks the other voters, who check for themselves. All of them apply
//! `rule` to the responses, and the one that it names campaigns.
//!
//! This only decides when an ordinary election begins. A wrong suspicion costs a term, and no safety. If no candidate
//! emerges, as among members of 0.3.0, openraft's timers start the election later.

mod rule;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::base::planted::{self, Bug};
use crate::base::simulated;
use crate::raft::base::consensus::MemberId;
use crate::raft::base::types::{TransferRequest, Vote, VoteRequest, term_of};
use crate::raft::leadership::Leadership;
use crate::raft::peers::messages::Term;
use crate::raft::peers::messages::{Cause, LeaderLossReport, Suspicion};

/// The first pause after a call to the leader's address has broken off. A dying process closes its sockets one by one.
const REDIAL_MIN: Duration = Duration::from_millis(1);
/// A message that is handled so soon after the stream has closed was sent before that.
const LATE_MESSAGE_MAX: Duration = Duration::from_millis(10);
/// Election timeouts of silence after which only openraft's timers go on.
const SILENT_ELECTIONS_MAX: u32 = 3;

/// The append streams of each peer to this member.
#[derive(Default)]
pub(super) struct Streams(watch::Sender<BTreeMap<u64, PeerStreams>>);

#[derive(Clone, Copy, Default)]
struct PeerStreams {
    open: usize,
    last_closed: Option<Instant>,
}

/// Counts in [`Streams`] until it is dropped.
pub(crate) struct OpenStream(watch::Sender<BTreeMap<u64, PeerStreams>>, u64);

impl Streams {
    pub(super) fn open(&self, peer: u64) -> OpenStream {
        self.0.send_modify(|all| all.entry(peer).or_default().open += 1);
        OpenStream(self.0.clone(), peer)
    }

    fn of(&self, peer: u64) -> PeerStreams {
        self.0.borrow().get(&peer).copied().unwrap_or_default()
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.0.send_modify(|all| {
            let streams = all.entry(self.1).or_default();
            (streams.open, streams.last_closed) = (streams.open - 1, Some(Instant::now()));
        });
    }
}

/// Runs until shutdown.
pub(crate) async fn run(leadership: Arc<Leadership>) {
    let (me, mut changes) = (leadership.replica.me, leadership.replica.role_changes());
    loop {
        let is_voter = leadership.replica.effective_membership().voter_ids().any(|id| id == me);
        let following = async {
            let Some(term) = leadership.named_term().filter(|term| is_voter && term.leader != me) else {
                return std::future::pending().await;
            };
            follow(&leadership, term).await;
            // If openraft has ignored the campaign, the leader's next message begins the watch anew.
            let mut metrics = leadership.replica.raft.server_metrics();
            metrics.borrow_and_update();
            metrics.changed().await.ok();
        };
        tokio::select! {
            biased;
            () = leadership.replica.shutdown.cancelled() => return,
            changed = changes.changed() => if changed.is_err() { return },
            () = following => {}
        }
    }
}

/// Returns once this member has campaigned to end `term`.
async fn follow(leadership: &Leadership, term: Term) {
    tokio::select! {
        biased;
        () = await_death(leadership, term) => {
            tracing::warn!(target: "raft", leader = %MemberId(term.leader), "a majority reports that the leader's process is gone; campaigning");
            // Only the election of a transfer overrides the leader's lease. openraft ignores this in any other term.
            let request = TransferRequest::new(leader_vote(term), leadership.replica.me, None);
            leadership.replica.raft.handle_transfer_leader(request).await.ok();
        }
        () = await_silence(leadership, term) => {}
    }
}

fn leader_vote(term: Term) -> Vote {
    Vote::new_committed(term.number, term.leader)
}

/// Returns once a majority reports the leader's death, and this member is the candidate.
async fn await_death(leadership: &Leadership, term: Term) {
    let timing = leadership.replica.timing;
    loop {
        let mut streams = leadership.streams.0.subscribe();
        let is_recent = leadership.heard.silent_for() < timing.election;
        let is_suspected = simulated::detector_lie().unwrap_or(is_recent && leadership.is_disconnected(term.leader));
        if is_suspected && is_candidate(leadership, Suspicion { term, cause: Cause::Death }).await {
            return;
        }
        timeout(timing.heartbeat, streams.changed()).await.ok();
    }
}

/// Asks for pre-votes whenever a majority reports silence and this member is the candidate. It never returns.
async fn await_silence(leadership: &Leadership, term: Term) {
    let timing = leadership.replica.timing;
    loop {
        let silent_for = leadership.heard.silent_for();
        if silent_for < timing.election {
            sleep(timing.election - silent_for).await;
            continue;
        }
        if silent_for < SILENT_ELECTIONS_MAX * timing.election
            && is_candidate(leadership, Suspicion { term, cause: Cause::Silence }).await
        {
            leadership.replica.raft.trigger().elect(true).await.ok();
            // Another round would discard the responses to this one.
            sleep(timing.election).await;
        }
        sleep(timing.heartbeat).await;
    }
}

/// Whether a majority shares the suspicion, and the rule names this member.
async fn is_candidate(leadership: &Leadership, suspicion: Suspicion) -> bool {
    let (me, timing) = (leadership.replica.me, leadership.replica.timing);
    let Some(own) = leadership.witness(suspicion).await else { return false };
    if planted::is(Bug::LoneWitness) {
        return true;
    }
    let membership = Arc::clone(&leadership.replica.raft.server_metrics().borrow_watched().membership_config);
    let others = membership.voter_ids().filter(|id| *id != me && *id != suspicion.term.leader);
    let ask = |id| async move { (id, leadership.peers.witness(id, suspicion).await) };
    let mut asking: FuturesUnordered<_> = others.map(ask).collect();
    let (mut witnesses, mut deadline) =
        (BTreeMap::from([(me, own)]), Instant::now() + leadership.peers.with_distance(timing.election));
    let mut candidate = None;
    while let Ok(Some((id, witness))) = timeout_at(deadline, asking.next()).await {
        witnesses.extend(witness.map(|witness| (id, witness)));
        candidate = rule::candidate(membership.get_joint_config(), &witnesses);
        if candidate.is_some() {
            // Voters that count the same witnesses name the same candidate.
            deadline = deadline.min(Instant::now() + timing.heartbeat / 2);
        }
    }
    candidate == Some(me)
}

impl Leadership {
    /// This member's standing for the election, if it shares the suspicion.
    pub(crate) async fn witness(&self, Suspicion { term, cause }: Suspicion) -> Option<LeaderLossReport> {
        // A member that has started from an old copy of its disk learns that only from a leader's call (`voting`).
        if !self.heard.ever() {
            return None;
        }
        let is_lost = match (cause, simulated::detector_lie()) {
            (Cause::Silence, _) => self.heard.silent_for() >= self.replica.timing.lease(),
            (Cause::Death, Some(lie)) => lie,
            (Cause::Death, None) => timeout(self.replica.timing.lease() / 2, self.sees_death(term)).await == Ok(true),
        };
        if !is_lost {
            return None;
        }
        // A pre-vote for term 0 changes nothing, and is handled after the leader's last appends.
        let query = VoteRequest::new(Vote::new(0, 0), None);
        let forgotten = self.replica.voting.reject_if_behind(&query).and_then(|response| response.last_log_id);
        let state = self.replica.raft.pre_vote(query).await.ok().filter(|state| state.vote == leader_vote(term))?;
        let voting = &self.replica.voting;
        Some(LeaderLossReport {
            last_log_id: state.last_log_id.max(forgotten).map(|id| (term_of(&id), id.index())),
            may_campaign: voting.may_campaign() && !voting.is_paused() && !voting.is_stopping(),
            is_fit: self.problem().is_none(),
            priority: self.fitness.priority(),
        })
    }

    /// Whether the leader's stream is closed, and it sends no heartbeats either: an idle leader does not reopen its stream.
    fn is_disconnected(&self, leader: u64) -> bool {
        let (streams, silent_for) = (self.streams.of(leader), self.heard.silent_for());
        let is_silent_since =
            streams.last_closed.is_some_and(|closed| silent_for + LATE_MESSAGE_MAX >= closed.elapsed());
        streams.open == 0 && (is_silent_since || silent_for > 2 * self.replica.timing.heartbeat)
    }

    /// A closed stream or a time-out alone is no evidence, nor is a refusal alone: a firewall may send it.
    async fn sees_death(&self, term: Term) -> bool {
        let (mut pause, mut streams) = (REDIAL_MIN, self.streams.0.subscribe());
        loop {
            if self.is_disconnected(term.leader)
                && let Some(is_gone) = self.peers.is_gone(term).await
            {
                return is_gone && self.is_disconnected(term.leader);
            }
            timeout(pause, streams.changed()).await.ok();
            pause = (2 * pause).min(self.replica.timing.heartbeat / 4);
        }
    }
}
