//! Members that respond but cannot work. Each member measures itself (`monitor`), the leader collects the measurements
//! (`survey`), and `rule` decides. Measuring and collecting wait neither for a disk nor for openraft's core.

pub(crate) mod monitor;
mod priority;
mod rule;
#[cfg(test)]
mod rule_test;
pub(crate) mod standstill;
pub(crate) mod survey;

use std::sync::{Mutex, MutexGuard};

use tokio::sync::watch;
use tokio::time::Instant;

use crate::raft::leadership::Leadership;
use crate::raft::leadership::transfer::SYNCS_IN_TRANSFER;
use crate::raft::peers::messages::Bulletin;
use crate::raft::peers::vitals::{Problem, Vitals};
use priority::Losses;

/// The election timeouts after which a transfer counts as failed, besides the time of its syncs.
const HANDOVER_ELECTIONS: u32 = 3;
/// How long clients may take to learn of its end.
const HANDOVER_REST: std::time::Duration = std::time::Duration::from_millis(200);

/// The latest findings.
#[derive(Default)]
pub(super) struct Fitness {
    state: Mutex<State>,
    problem: watch::Sender<Option<Problem>>,
    is_left_behind: watch::Sender<bool>,
}

#[derive(Default)]
struct State {
    vitals: Vitals,
    /// Only while this member leads.
    is_unreachable: bool,
    core_stands_still: bool,
    /// The entries that a leader last reported as applied.
    leader_applied: u64,
    priority: u32,
    losses: Losses,
    /// The term that a leader is handing over, and until when that may take.
    handover: Option<(u64, Instant)>,
    full_voters: Option<Vec<u64>>,
}

impl Fitness {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }

    pub(super) fn vitals(&self) -> Vitals {
        self.state().vitals
    }

    pub(super) fn priority(&self) -> u32 {
        self.state().priority
    }

    /// Another member has taken over from `member`.
    pub(super) fn deposed(&self, member: u64) {
        self.state().losses.record(member, Instant::now());
    }

    /// `leader` leads `term`.
    pub(super) fn elected(&self, term: u64, leader: u64) {
        self.state().losses.elected(term, leader, Instant::now());
    }

    /// This member has a leader in `term` that can serve. That comes a sync later than the election, which names one.
    pub(super) fn has_leader(&self, term: u64) {
        if let Some((_, until)) = self.state().handover.as_mut().filter(|(from, _)| *from < term) {
            *until = (Instant::now() + HANDOVER_REST).min(*until);
        }
    }
}

impl Leadership {
    pub(crate) fn bulletin(&self) -> Bulletin {
        let (leads, position, stopping) =
            (self.leads_quorum(), self.replica.observed.position(), self.replica.voting.is_stopping());
        let leaderless_term = position.leader.is_none().then_some(position.term);
        let state = self.fitness.state();
        let (vitals, priority, full_voters) = (state.vitals, state.priority, state.full_voters.clone());
        drop(state);
        let (uptime, unreachable) = (self.heard.uptime(), self.peers.unreachable());
        let is_settling = !self.replica.settled.initialized();
        let can_archive = Some(self.replica.archiving.can_take_over());
        Bulletin {
            vitals,
            leads,
            leaderless_term,
            stopping,
            is_settling,
            can_archive,
            priority,
            uptime,
            full_voters,
            unreachable,
        }
    }

    pub(crate) fn vitals(&self) -> Vitals {
        self.fitness.vitals()
    }

    /// Records a survey's request. `None`: the leader is of a release that sends no bulletin.
    pub(crate) fn surveyed(&self, bulletin: Option<Bulletin>) {
        if bulletin.as_ref().is_none_or(|it| it.leads) {
            let (Bulletin { vitals, full_voters, .. }, mut state) =
                (bulletin.unwrap_or_default(), self.fitness.state());
            (state.leader_applied, state.full_voters) = (vitals.apply.position, full_voters);
        }
    }

    /// The leader of `term` is handing over to `target`.
    pub(crate) fn transferring(&self, term: u64, target: u64) {
        self.fitness.state().losses.transferring(term, target);
    }

    /// The target of a transfer from `term` is known to be there.
    pub(crate) fn expect_leader(&self, term: u64) {
        let elections = HANDOVER_ELECTIONS * self.replica.timing.election;
        // A disk that hangs must not keep clients from moving to another member.
        let syncs = (SYNCS_IN_TRANSFER * self.vitals().sync.slowest).min(elections);
        let until = Instant::now() + elections + syncs;
        self.fitness.state().handover = Some((term, until));
    }

    /// Whether a missing leader is explained by a transfer.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.fitness.state().handover.is_some_and(|(_, until)| Instant::now() < until)
    }

    /// Sets `--leader-priority`.
    pub(crate) fn set_leader_priority(&self, priority: u32) {
        self.fitness.state().priority = priority;
    }

    /// Why this member should not lead, if there is a reason.
    pub(crate) fn problem(&self) -> Option<Problem> {
        *self.fitness.problem.borrow()
    }

    /// The voters because of whose disks nothing may grow. `None`: no leader has decided, and this member's own disk counts.
    pub(crate) fn full_voters(&self) -> Option<Vec<u64>> {
        self.fitness.state().full_voters.clone()
    }

    /// Whether this member's disk or apply holds it back while the leader goes on. Its clients are better off elsewhere.
    pub(crate) fn is_left_behind(&self) -> bool {
        *self.fitness.is_left_behind.borrow()
    }

    /// Resolves once [`Leadership::is_left_behind`].
    pub(crate) async fn left_behind(&self) {
        self.fitness.is_left_behind.subscribe().wait_for(|is| *is).await.expect("the sender lives in this");
    }
}
