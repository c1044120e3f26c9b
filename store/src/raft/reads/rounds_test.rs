//! The rules of ReadIndex rounds, step by step, on member 1.

use std::sync::Arc;
use std::time::Duration;

use fairlead_proto::peer::ReadRequest;
use tokio::time::Instant;

use super::rounds::{OVERDUE, RESEND, RETRY, ROUNDS_MAX, Rounds, View};
use super::{Batch, Event, Proof, Queue, Transport};
use crate::raft::base::types::{Membership, StoredMembership, Vote, log_id};
use crate::raft::storage::observed::Observed;

const TERM: u64 = 5;
const TIMEOUT: Duration = Duration::from_secs(1);
const THREE: &[&[u64]] = &[&[1, 2, 3]];
const FIVE: &[&[u64]] = &[&[1, 2, 3, 4, 5]];
/// The leader's proof while entry 9 is the last one committed.
const LED: Proof = Proof { index: 10, led: Some(TERM) };

impl Transport for Vec<(u64, ReadRequest)> {
    fn send(&mut self, peer: u64, request: ReadRequest) -> bool {
        self.push((peer, request));
        true
    }
}

struct Member {
    rounds: Rounds,
    queue: Queue,
    observed: Observed,
    membership: Arc<StoredMembership>,
    now: Instant,
    sent: Vec<(u64, ReadRequest)>,
}

fn membership(index: u64, configs: &[&[u64]]) -> Arc<StoredMembership> {
    let configs = configs.iter().map(|ids| ids.iter().copied().collect()).collect();
    Arc::new(StoredMembership::new(Some(log_id(0, index)), Membership::new_with_defaults(configs, [9])))
}

impl Member {
    /// Under `leader`, in a cluster that also has the learner 9.
    fn new(leader: u64, configs: &[&[u64]]) -> Member {
        let observed = Observed::default();
        observed.saving_vote(&Vote::new_committed(TERM, leader));
        observed.committing(Some(log_id(TERM, 9)));
        let (rounds, membership) = (Rounds::new(TIMEOUT), membership(0, configs));
        Member { rounds, queue: Queue::default(), observed, membership, now: Instant::now(), sent: Vec::new() }
    }

    fn view(&self) -> View {
        View::new(1, self.observed.position(), Arc::clone(&self.membership))
    }

    fn step(&mut self, event: Option<Event>) {
        let view = self.view();
        self.rounds.step(self.now, event, &self.queue, || view.clone(), &mut self.sent);
    }

    fn read(&mut self) -> Batch {
        let batch = self.queue.join().unwrap();
        self.step(None);
        batch
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        self.step(None);
    }

    fn acknowledge(&mut self, peer: u64, round: u64) {
        self.step(Some(Event::Term { peer, round, term: TERM }));
    }

    /// (peer, round) of the requests since the last call.
    fn sent(&mut self) -> Vec<(u64, u64)> {
        self.sent.drain(..).map(|(peer, request)| (peer, request.round)).collect()
    }
}

#[test]
fn a_late_acknowledgement_confirms_no_read_that_began_after_its_request() {
    let mut leader = Member::new(1, THREE);
    let early = leader.read();
    leader.pass(TIMEOUT);
    assert_eq!(early.get(), Some(&None));
    let late = leader.read();
    leader.acknowledge(2, 1);
    leader.acknowledge(3, 1);
    assert_eq!(late.get(), None);
    leader.acknowledge(3, 2);
    assert_eq!(late.get(), Some(&Some(LED)));
}

#[cfg(feature = "planted")]
#[test]
fn the_planted_bug_accepts_a_late_acknowledgement() {
    crate::base::planted::on_this_thread(Some(crate::base::planted::Bug::StaleReadAck));
    let mut leader = Member::new(1, THREE);
    leader.read();
    leader.pass(TIMEOUT);
    let late = leader.read();
    leader.acknowledge(2, 1);
    crate::base::planted::on_this_thread(None);
    assert_eq!(late.get(), Some(&Some(LED)));
}

#[test]
fn reads_that_arrive_during_a_round_share_the_next_with_a_newer_index() {
    let mut leader = Member::new(1, THREE);
    let first = leader.read();
    leader.observed.committing(Some(log_id(TERM, 11)));
    let (second, third) = (leader.read(), leader.read());
    assert_eq!(leader.sent(), [(2, 1), (3, 1)]);
    leader.acknowledge(3, 1);
    assert_eq!((first.get(), second.get()), (Some(&Some(LED)), None));
    leader.acknowledge(3, 2);
    assert_eq!([second.get(), third.get()], [Some(&Some(Proof { index: 12, ..LED })); 2]);
}

#[test]
fn a_round_goes_to_the_fastest_quorum_until_it_is_overdue() {
    let mut leader = Member::new(1, THREE);
    leader.read();
    leader.acknowledge(3, 1);
    leader.acknowledge(2, 1);
    leader.sent();
    let read = leader.read();
    assert_eq!(leader.sent(), [(3, 2)]);
    leader.pass(OVERDUE);
    assert_eq!(leader.sent(), [(2, 2)]);
    leader.pass(RESEND);
    assert_eq!(leader.sent(), [(2, 2), (3, 2)], "the requests may have been lost");
    leader.acknowledge(2, 2);
    assert_eq!(read.get(), Some(&Some(LED)));
    leader.read();
    assert_eq!(leader.sent(), [(2, 3)]);
}

#[test]
fn slow_rounds_overlap_up_to_a_limit() {
    let mut leader = Member::new(1, THREE);
    let mut reads = Vec::new();
    for _ in 0..=ROUNDS_MAX {
        reads.push(leader.read());
        leader.pass(OVERDUE);
    }
    assert_eq!(leader.sent().last(), Some(&(3, ROUNDS_MAX as u64)));
    leader.acknowledge(2, ROUNDS_MAX as u64);
    assert_eq!(reads.iter().filter(|read| read.get() == Some(&Some(LED))).count(), ROUNDS_MAX);
}

#[test]
fn only_voters_in_the_leaders_term_count_and_each_joint_configuration_needs_a_majority() {
    let mut leader = Member::new(1, &[&[1, 2, 3], &[3, 4, 5]]);
    let read = leader.read();
    assert_eq!(leader.sent(), [(2, 1), (3, 1), (4, 1), (5, 1)]);
    for peer in [2, 4, 4, 9] {
        leader.acknowledge(peer, 1);
    }
    leader.step(Some(Event::Term { peer: 3, round: 1, term: TERM + 1 }));
    leader.step(Some(Event::Term { peer: 5, round: 1, term: 0 }));
    assert_eq!(read.get(), None);
    leader.acknowledge(5, 1);
    assert_eq!(read.get(), Some(&Some(LED)));
}

#[test]
fn a_leader_waits_for_its_first_commit_and_for_its_newest_membership() {
    let mut leader = Member::new(1, &[&[1]]);
    assert_eq!(leader.read().get(), Some(&Some(LED)), "a single voter is a quorum");
    leader.observed.saving_vote(&Vote::new_committed(TERM + 1, 1));
    let read = leader.read();
    assert_eq!(read.get(), None);
    leader.observed.committing(Some(log_id(TERM + 1, 20)));
    leader.step(None);
    assert_eq!(read.get(), Some(&Some(Proof { index: 21, led: Some(TERM + 1) })));

    leader.observed.appending_membership(21);
    let read = leader.read();
    leader.membership = membership(21, &[&[1, 2]]);
    leader.step(None);
    assert_eq!((read.get(), leader.sent()), (None, vec![(2, 3)]));
}

#[test]
fn a_new_vote_fails_the_rounds_in_flight() {
    let mut leader = Member::new(1, THREE);
    let read = leader.read();
    leader.observed.saving_vote(&Vote::new(TERM + 1, 2));
    leader.acknowledge(3, 1);
    assert_eq!(read.get(), Some(&None));
}

#[test]
fn a_restarted_leader_does_not_lead() {
    let position = Observed::new(Some(Vote::new_committed(TERM, 1))).position();
    assert_eq!((position.term, position.leader), (TERM, None));
}

#[test]
fn a_followers_request_is_its_acknowledgement() {
    let three = Member::new(1, THREE).view();
    assert_eq!(three.index_confirmed_by(2, TERM), Some(10));
    assert_eq!(three.index_confirmed_by(2, TERM + 1), None);
    assert_eq!(three.index_confirmed_by(9, TERM), None, "a learner");
    assert_eq!(Member::new(1, FIVE).view().index_confirmed_by(2, TERM), None);
    assert_eq!(Member::new(3, THREE).view().index_confirmed_by(2, TERM), None, "not the leader");
}

#[test]
fn a_follower_takes_only_the_index_of_its_own_round_and_pauses_after_a_failure() {
    let mut follower = Member::new(2, THREE);
    let first = follower.read();
    assert_eq!(follower.sent, [(2, ReadRequest { round: 1, term: TERM, wants_index: true })]);
    follower.step(Some(Event::Failed { peer: 2, round: 1 }));
    assert_eq!(first.get(), Some(&None));
    let second = follower.read();
    assert_eq!(follower.sent(), [(2, 1)]);
    follower.pass(RETRY);
    follower.step(Some(Event::Index { peer: 2, round: 1, index: 30, proved: true }));
    assert_eq!((second.get(), follower.sent()), (None, vec![(2, 2)]));
    follower.step(Some(Event::Index { peer: 2, round: 2, index: 31, proved: true }));
    assert_eq!(second.get(), Some(&Some(Proof { index: 31, led: None })));
}

#[test]
fn a_follower_confirms_the_index_of_a_version_1_leader_with_a_quorum() {
    let mut follower = Member::new(2, FIVE);
    let read = follower.read();
    follower.step(Some(Event::Index { peer: 2, round: 1, index: 30, proved: false }));
    assert_eq!((read.get(), follower.sent()), (None, vec![(2, 1), (3, 1), (4, 1), (5, 1)]));
    follower.acknowledge(4, 1);
    assert_eq!(read.get(), Some(&Some(Proof { index: 30, led: None })));
}
