//! Who may lead. No I/O and no clock.
//!
//! A member leads only while it hears a quorum, can be dialled by one, finishes its syncs, advances apply, has space and can
//! read its database. Otherwise it hands over, but only to a member that is known to be fitter, and that could be elected.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::raft::peers::vitals::{Problem, Vitals};

/// What the leader knows of a voter that responds.
#[derive(Clone, Debug, Default)]
pub(super) struct Report {
    pub(super) vitals: Vitals,
    /// The members that it cannot dial.
    pub(super) unreachable: BTreeSet<u64>,
    /// It has applied what the leader had one survey earlier.
    pub(super) keeps_up: bool,
    pub(super) stopping: bool,
    /// A transfer to it has just failed.
    pub(super) is_held_back: bool,
    /// It has an archive, and reaches it.
    pub(super) can_archive: bool,
    pub(super) priority: u32,
    pub(super) uptime: Duration,
}

impl Report {
    /// Of the fit voters, the highest should lead. Only a leader archives, so that comes before the operator's wish.
    pub(super) fn rank(&self) -> (bool, u32) {
        (self.can_archive, self.priority)
    }
}

/// The voters as their leader sees them.
#[derive(Clone)]
pub(super) struct Survey {
    pub(super) leader: u64,
    pub(super) hears_quorum: bool,
    pub(super) election: Duration,
    /// The leader is among them, unless it is being removed. `None`: it did not respond.
    pub(super) voters: BTreeMap<u64, Option<Report>>,
    pub(super) learners: BTreeMap<u64, Option<Report>>,
}

impl Survey {
    fn reports(&self) -> impl Iterator<Item = (u64, &Report)> {
        self.voters.iter().filter_map(|(id, report)| Some((*id, report.as_ref()?)))
    }

    fn is_majority(&self, counts: &dyn Fn(u64, &Report) -> bool) -> bool {
        2 * self.reports().filter(|(id, report)| counts(*id, report)).count() > self.voters.len()
    }

    /// Whether `id` and a majority of those that `count` can dial each other.
    fn is_connected(&self, id: u64, counts: &dyn Fn(&Report) -> bool) -> bool {
        let Some(Some(own)) = self.voters.get(&id) else { return false };
        self.is_majority(&|other, it| counts(it) && !it.unreachable.contains(&id) && !own.unreachable.contains(&other))
    }

    /// Whether a voter cannot dial the leader, and those that can are no majority.
    pub(super) fn is_unreachable(&self) -> bool {
        self.reports().any(|(_, it)| it.unreachable.contains(&self.leader))
            && !self.is_connected(self.leader, &|_| true)
    }

    /// The member to hand over to, and why. A leader without a quorum cannot hand over: it falls silent.
    pub(super) fn successor(&self) -> Option<(u64, Problem)> {
        let own = &self.voters.get(&self.leader)?.as_ref().filter(|_| self.hears_quorum)?.vitals;
        let unreachable = self.is_unreachable().then_some(Problem::Unreachable);
        let problem = own.problem(self.election).max(unreachable)?;
        let is_fitter = |it: &Report| match (problem, it.vitals.problem(self.election)) {
            (Problem::Sync | Problem::Apply, theirs) => {
                theirs < Some(Problem::Sync) && it.vitals.outpaces(own, self.election)
            }
            (Problem::Unreachable, theirs) => theirs < Some(problem) && it.unreachable.contains(&self.leader),
            (_, theirs) => theirs < Some(problem),
        };
        self.reports()
            .filter(|(id, it)| self.could_succeed(*id, it) && is_fitter(it))
            .min_by_key(|(_, it)| (it.vitals.problem(self.election), Reverse((it.rank(), it.vitals.sync.position))))
            .map(|(id, _)| (id, problem))
    }

    fn could_succeed(&self, id: u64, report: &Report) -> bool {
        // A vote needs a sync.
        let can_vote = |it: &Report| it.vitals.sync.stalled <= self.election;
        id != self.leader
            && report.keeps_up
            && !report.stopping
            && !report.is_held_back
            && self.is_connected(id, &can_vote)
    }

    /// The members that the leader serves: each can dial the other.
    pub(super) fn served(&self) -> impl Iterator<Item = (u64, &Report)> {
        let all = self.voters.iter().chain(&self.learners).filter_map(|(id, report)| Some((*id, report.as_ref()?)));
        all.filter(|(_, it)| !it.unreachable.contains(&self.leader))
    }

    /// Whether `id` would serve every member that the leader does.
    fn cuts_nobody_off(&self, id: u64, own: &Report) -> bool {
        !own.unreachable.contains(&self.leader)
            && self.served().all(|(other, it)| !it.unreachable.contains(&id) && !own.unreachable.contains(&other))
    }

    /// The voters that outrank the leader, could take over without cutting a member off, and have not stalled recently.
    pub(super) fn preferred(&self) -> Vec<(u64, &Report)> {
        let Some(Some(own)) = self.voters.get(&self.leader).filter(|_| self.hears_quorum) else { return Vec::new() };
        let is_fit =
            |it: &Vitals| it.problem(self.election).is_none() && it.sync.slowest.max(it.apply.slowest) <= self.election;
        self.reports()
            .filter(|(id, it)| it.rank() > own.rank() && is_fit(&it.vitals) && self.could_succeed(*id, it))
            .filter(|(id, it)| self.cuts_nobody_off(*id, it))
            .collect()
    }

    /// The voters that lack space, if there is no quorum without them. Their reserve is then kept for deletes and compaction.
    pub(super) fn full_voters(&self) -> Vec<u64> {
        if self.is_majority(&|_, it| !it.vitals.lacks_space) {
            return Vec::new();
        }
        self.reports().filter(|(_, it)| it.vitals.lacks_space).map(|(id, _)| id).collect()
    }
}
