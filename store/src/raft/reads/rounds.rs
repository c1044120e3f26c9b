//! The rounds in flight and the rules that confirm them. No I/O and no clock.
//!
//! The leader of term T confirms a round when a quorum has reported term T in response to this round or a later one. Any
//! later leader needs a vote from that quorum, so none was elected before the round began.
//!
//! A follower asks the leader. Its request carries its own term, read after its reads began, and so counts as its
//! acknowledgement: where the two are a quorum, the leader responds at once. A leader of version 1 returns an index
//! without a reliable proof; the follower then collects the quorum itself.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use fairlead_proto::peer::ReadRequest;
use tokio::time::Instant;

use super::{Batch, Proof, Queue, complete};
use crate::base::planted;
use crate::raft::base::types::{StoredMembership, term_of};
use crate::raft::storage::observed::Position;

/// A round that has taken this long goes to all voters, and the next round may overlap it. Until then it goes only to the
/// fastest quorum, and new reads gather for the next.
pub(super) const OVERDUE: Duration = Duration::from_millis(2);
/// A voter gets a request at least this often while there are rounds: it may have become the fastest, or lost a request.
pub(super) const RESEND: Duration = Duration::from_millis(100);
/// The pause after the leader has rejected a round or could not be reached, unless the leader changes.
pub(super) const RETRY: Duration = Duration::from_millis(50);
/// Rounds in flight. Beyond that, reads wait in one batch.
pub(super) const ROUNDS_MAX: usize = 64;

/// Sends requests to peers.
pub(crate) trait Transport {
    /// `false`: the request was not sent.
    fn send(&mut self, peer: u64, request: ReadRequest) -> bool;
}

/// What comes back from a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// The peer's term when it got the request of `round`.
    Term { peer: u64, round: u64, term: u64 },
    /// The leader's read index for `round`; `proved` unless the leader is of version 1.
    Index { peer: u64, round: u64, index: u64, proved: bool },
    /// No response will come to the requests up to `round`.
    Failed { peer: u64, round: u64 },
}

/// This member's raft state at one instant.
#[derive(Clone, Debug)]
pub(super) struct View {
    me: u64,
    term: u64,
    leader: Option<u64>,
    /// The commit index, if this member leads and may serve reads.
    index: Option<u64>,
    membership: Arc<StoredMembership>,
}

impl View {
    /// `membership` is the effective one as openraft last published it, read after `position`.
    pub(super) fn new(me: u64, position: Position, membership: Arc<StoredMembership>) -> Self {
        let Position { term, leader, committed, membership_index } = position;
        let published = membership.log_id().map(|id| id.index()) >= membership_index;
        // Until an entry of its own term is committed, a leader does not know how far its predecessors committed.
        let committed = committed.filter(|id| leader == Some(me) && published && term_of(id) == term);
        Self { me, term, leader, index: committed.map(|id| id.index() + 1), membership }
    }

    fn leads(&self) -> bool {
        self.leader == Some(self.me)
    }

    /// Whether this member and the peers that `agree` are a majority of each configuration.
    fn is_quorum(&self, agree: impl Fn(u64) -> bool) -> bool {
        let configs = self.membership.get_joint_config();
        let learners = self.miscounted_learners().filter(|id| agree(*id)).count();
        let count = |ids: &BTreeSet<u64>| learners + ids.iter().filter(|id| **id == self.me || agree(**id)).count();
        !configs.is_empty() && configs.iter().all(|ids| 2 * count(ids) > ids.len())
    }

    /// None, unless the bug is planted.
    fn miscounted_learners(&self) -> impl Iterator<Item = u64> {
        let learners =
            planted::is(planted::Bug::LearnerCounted).then(|| self.membership.membership().non_write_voter_ids());
        learners.into_iter().flatten()
    }

    /// The read index for a follower in `term`, if that follower and this leader are a quorum.
    pub(super) fn index_confirmed_by(&self, follower: u64, term: u64) -> Option<u64> {
        self.index.filter(|_| term == self.term && self.is_quorum(|id| id == follower))
    }
}

struct Round {
    number: u64,
    began: Instant,
    /// Known from the start on the leader; on a follower, once a leader of version 1 has responded.
    index: Option<u64>,
    batch: Batch,
}

#[derive(Default)]
struct Voter {
    /// The newest round that it was sent, and when.
    sent: Option<(u64, Instant)>,
    /// The newest round that it acknowledged.
    acknowledged: u64,
    /// It was in the quorum that confirmed the last round.
    fastest: bool,
}

/// The rounds of one member.
pub(super) struct Rounds {
    timeout: Duration,
    /// The term and the leader of the rounds in flight.
    epoch: (u64, Option<u64>),
    /// The newest round. Numbers start at 1 and are never used twice by a process.
    newest: u64,
    in_flight: VecDeque<Round>,
    voters: BTreeMap<u64, Voter>,
    paused_until: Option<Instant>,
}

impl Rounds {
    /// A round that is not confirmed within `timeout` fails.
    pub(super) fn new(timeout: Duration) -> Self {
        let (in_flight, voters) = (VecDeque::new(), BTreeMap::new());
        Self { timeout, epoch: (0, None), newest: 0, in_flight, voters, paused_until: None }
    }

    pub(super) fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Whether [`Rounds::step`] must be called every [`OVERDUE`].
    pub(super) fn is_busy(&self) -> bool {
        !self.in_flight.is_empty() || self.paused_until.is_some()
    }

    /// Handles an event, if any; completes rounds, begins one, and sends what is due.
    pub(super) fn step(
        &mut self,
        now: Instant,
        event: Option<Event>,
        queue: &Queue,
        view: impl Fn() -> View,
        transport: &mut impl Transport,
    ) {
        let mut current = view();
        self.enter(&current);
        if let Some(event) = event {
            self.receive(now, event, &current);
        }
        self.confirm(&current);
        if let Some(expired) = self.in_flight.iter().rfind(|round| round.began + self.timeout <= now) {
            self.fail_through(expired.number);
        }
        self.paused_until = self.paused_until.filter(|until| *until > now);
        if self.may_begin(now, &current)
            && let Some(batch) = queue.take()
        {
            // The term and the index must be read after the last read has joined, which another thread may just have done.
            current = view();
            self.enter(&current);
            self.begin(now, batch, &current, transport);
            self.confirm(&current);
        }
        self.request_terms(now, &current, transport);
    }

    /// Fails the rounds of another term or leader.
    fn enter(&mut self, view: &View) {
        if self.epoch != (view.term, view.leader) {
            self.epoch = (view.term, view.leader);
            self.fail_through(u64::MAX);
            self.voters.clear();
            self.paused_until = None;
        }
    }

    fn may_begin(&self, now: Instant, view: &View) -> bool {
        let ready = if view.leads() { view.index.is_some() } else { view.leader.is_some() };
        let overlaps = self.in_flight.back().is_none_or(|round| round.began + OVERDUE <= now);
        ready && overlaps && self.paused_until.is_none() && self.in_flight.len() < ROUNDS_MAX
    }

    fn begin(&mut self, now: Instant, batch: Batch, view: &View, transport: &mut impl Transport) {
        let Some(leader) = view.leader.filter(|_| !view.leads() || view.index.is_some()) else {
            return complete(&batch, None);
        };
        self.newest += 1;
        self.in_flight.push_back(Round { number: self.newest, began: now, index: view.index, batch });
        let request = ReadRequest { round: self.newest, term: view.term, wants_index: true };
        if !view.leads() && !transport.send(leader, request) {
            self.receive(now, Event::Failed { peer: leader, round: self.newest }, view);
        }
    }

    fn receive(&mut self, now: Instant, event: Event, view: &View) {
        match event {
            Event::Term { peer, round, term } if term == view.term => {
                self.acknowledge(peer, if planted::is(planted::Bug::StaleReadAck) { self.newest } else { round });
            }
            Event::Index { round, index, proved: true, .. } => {
                self.complete_through(round, Some(Proof { index, led: None }));
            }
            Event::Index { peer, round, index, proved: false } => {
                for served in self.in_flight.iter_mut().take_while(|served| served.number <= round) {
                    served.index.get_or_insert(index);
                }
                self.acknowledge(peer, round);
            }
            Event::Failed { peer, round } if view.leader == Some(peer) => {
                if self.in_flight.front().is_some_and(|oldest| oldest.number <= round) {
                    self.fail_through(round);
                    self.paused_until = Some(now + RETRY);
                }
            }
            // Other voters may still make a quorum.
            Event::Term { .. } | Event::Failed { .. } => {}
        }
    }

    fn acknowledge(&mut self, peer: u64, round: u64) {
        let voter = self.voters.entry(peer).or_default();
        voter.acknowledged = voter.acknowledged.max(round);
    }

    /// Completes the rounds that have an index and a quorum.
    fn confirm(&mut self, view: &View) {
        // Its membership is not published yet.
        if view.leads() && view.index.is_none() {
            return;
        }
        while let Some(&Round { number, index: Some(index), .. }) = self.in_flight.front() {
            if !view.is_quorum(|id| self.voters.get(&id).is_some_and(|voter| voter.acknowledged >= number)) {
                return;
            }
            for voter in self.voters.values_mut() {
                voter.fastest = voter.acknowledged >= number;
            }
            self.complete_through(number, Some(Proof { index, led: view.leads().then_some(view.term) }));
        }
    }

    /// Sends the newest round to the voters that need it. A response to it also counts for the older rounds.
    fn request_terms(&mut self, now: Instant, view: &View, transport: &mut impl Transport) {
        let Some(oldest) = self.in_flight.front().filter(|round| round.index.is_some()) else { return };
        let overdue = oldest.began + OVERDUE <= now;
        let request = ReadRequest { round: self.newest, term: view.term, wants_index: false };
        let voters = view.membership.get_joint_config().iter().flatten().copied();
        for id in voters.chain(view.miscounted_learners()).filter(|id| *id != view.me) {
            let voter = self.voters.entry(id).or_default();
            let due = voter
                .sent
                .is_none_or(|(round, at)| at + RESEND <= now || (round < self.newest && (voter.fastest || overdue)));
            if due && voter.acknowledged < self.newest && transport.send(id, request) {
                voter.sent = Some((self.newest, now));
            }
        }
    }

    pub(super) fn fail_through(&mut self, number: u64) {
        self.complete_through(number, None);
    }

    fn complete_through(&mut self, number: u64, result: Option<Proof>) {
        let count = self.in_flight.partition_point(|round| round.number <= number);
        for round in self.in_flight.drain(..count) {
            complete(&round.batch, result);
        }
    }
}
