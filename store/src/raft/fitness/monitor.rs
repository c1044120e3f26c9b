//! Samples this member's log, apply, disk and database, and lets leases age while it can renew them.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::super::node::Node;
use super::super::state_dir::StateDir;
use super::rule::{Problem, Progress, Vitals};
use crate::disk::Reserve;
use crate::log::Log;
use crate::planted::{self, Bug, NamedBug};

const SAMPLES_PER_ELECTION: u32 = 10;
/// A longer time between two samples, in intervals, is a pause of the process: neither a stall nor service.
const LATE_INTERVALS: u32 = 3;
/// For how many election timeouts a stall that has ended counts as recent.
const RECENT_ELECTIONS: u32 = 5;
/// After a stall of this many election timeouts, a follower sends its clients away until it has caught up.
const LEFT_BEHIND_ELECTIONS: u32 = 2;

/// What is sampled.
pub(crate) struct Sources {
    pub(crate) log: Log,
    pub(crate) state: Arc<StateDir>,
    pub(crate) reserve: Reserve,
}

/// Derives a [`Progress`] from samples.
#[derive(Default)]
struct Tracker {
    progress: Progress,
    waiting_at: Option<u64>,
    slowest_age: Duration,
}

impl Tracker {
    /// `waiting_at` is the number of finished steps, if work is waiting.
    fn sample(&mut self, position: u64, waiting_at: Option<u64>, passed: Duration, election: Duration) -> Progress {
        let is_stuck = std::mem::replace(&mut self.waiting_at, waiting_at) == waiting_at && waiting_at.is_some();
        let stalled = if is_stuck { self.progress.stalled + passed } else { Duration::ZERO };
        let mut slowest = self.progress.slowest;
        self.slowest_age += passed;
        if self.slowest_age > RECENT_ELECTIONS * election {
            slowest = stalled;
        }
        if 2 * stalled >= slowest {
            self.slowest_age = Duration::ZERO;
        }
        self.progress = Progress { position, stalled, slowest: slowest.max(stalled) };
        self.progress
    }
}

/// The periods in which one leader served without interruption, as this member has seen them.
#[derive(Default)]
struct Periods {
    current: Option<(u64, Instant)>,
    previous: Duration,
}

impl Periods {
    /// Returns whether a period has ended or begun.
    fn enter(&mut self, leader: Option<u64>, now: Instant) -> bool {
        if self.current.map(|(id, _)| id) == leader {
            return false;
        }
        if let Some((_, began)) = std::mem::replace(&mut self.current, leader.map(|id| (id, now))) {
            self.previous = now - began;
        }
        true
    }
}

/// Runs until shutdown.
pub(crate) async fn run(node: Arc<Node>, sources: Sources) {
    node.shutdown().run_until_cancelled(keep_sampling(&node, &sources)).await;
}

async fn keep_sampling(node: &Node, sources: &Sources) {
    let election = node.timing().election;
    let interval = election / SAMPLES_PER_ELECTION;
    let (mut syncs, mut applies, mut periods) = (Tracker::default(), Tracker::default(), Periods::default());
    let (mut leader, mut sampled) = (node.watch_live_leader(), Instant::now());
    loop {
        if sampled.elapsed() > election {
            periods.enter(None, sampled);
        }
        let passed = sampled.elapsed().min(LATE_INTERVALS * interval);
        let (durable, waiting_at) = sources.log.sync_progress();
        let (sync, lacks_space) = (syncs.sample(durable, waiting_at, passed, election), sources.reserve.low());
        let applied = node.applied();
        let trails = node.live_leader().is_some() && node.fitness().state().leader_applied > applied;
        // A member whose log takes no more entries does not learn that they are committed.
        let has_work = node.observed().position().committed.is_some_and(|id| id.index() >= applied)
            || (trails && (node.is_left_behind() || lacks_space || sync.stalled > election));
        let apply = applies.sample(applied, has_work.then_some(applied), passed, election);
        let vitals = Vitals { sync, apply, lacks_space, is_unreadable: sources.state.engine().is_unreadable() };
        let is_left_behind = is_left_behind(node.is_left_behind(), trails, apply, election);
        let problem = publish(node, vitals, is_left_behind);
        age_leases(node, problem, &mut periods, LATE_INTERVALS * interval);
        sampled = Instant::now();
        if let Ok(Err(_)) = timeout(interval, leader.changed()).await {
            return;
        }
    }
}

fn is_left_behind(was: bool, trails: bool, apply: Progress, election: Duration) -> bool {
    trails && (was || apply.stalled > LEFT_BEHIND_ELECTIONS * election)
}

fn publish(node: &Node, vitals: Vitals, is_left_behind: bool) -> Option<Problem> {
    let (fitness, leads) = (node.fitness(), node.leads());
    fitness.state().vitals = vitals;
    let unreachable = (leads && fitness.state().is_unreachable).then_some(Problem::Unreachable);
    let no_quorum = (leads && !node.leads_quorum()).then_some(Problem::NoQuorum);
    let problem = vitals.problem(node.timing().election).max(unreachable).max(no_quorum);
    let has_changed = fitness.problem.send_if_modified(|known| std::mem::replace(known, problem) != problem);
    // Every leader begins without a quorum; `leader` logs its loss.
    if let Some(reason) = problem.filter(|problem| has_changed && *problem != Problem::NoQuorum) {
        tracing::warn!(target: "raft", %reason, "this member is not fit to lead");
    }
    if fitness.is_left_behind.send_if_modified(|known| std::mem::replace(known, is_left_behind) != is_left_behind) {
        if is_left_behind {
            tracing::warn!(target: "raft", "this member cannot follow the leader; rejecting writes, linearizable reads and watches");
        } else {
            tracing::info!(target: "raft", "this member accepts all requests again");
        }
    }
    problem
}

/// Lets the leases age for `grant` more if this member can renew them, and restarts them when it begins to.
fn age_leases(node: &Node, problem: Option<Problem>, periods: &mut Periods, grant: Duration) {
    if planted::is(NamedBug::LeasesAgeUnserved) || planted::is(Bug::ExpiryUnconfirmed) {
        return;
    }
    let me = node.identity().member;
    let serving = node.live_leader().filter(|id| *id != me || (node.leads() && problem < Some(Problem::Apply)));
    let is_new = periods.enter(serving, Instant::now());
    if !is_new && serving != Some(me) {
        return;
    }
    let mut lessor = node.tables().lessor.lock().expect("no holder panics");
    if serving != Some(me) {
        return lessor.age_for(Instant::now(), Duration::ZERO);
    }
    if is_new {
        lessor.resume(Instant::now(), periods.previous);
    }
    // Such a renewal also holds up the later ones of its stream. Leases do not restart for it: a slow disk would keep them for ever.
    let is_blocked = problem == Some(Problem::Sync) && Arc::strong_count(&node.fitness().waiting_renewals) > 1;
    lessor.age_for(Instant::now(), if is_blocked { Duration::ZERO } else { grant });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovering_member_is_left_behind_until_it_has_caught_up() {
        let (election, mut applies, mut is_behind) = (Duration::from_secs(1), Tracker::default(), false);
        let seen = [1, 1, 1, 1, 2, 8, 9].map(|applied| {
            let apply = applies.sample(applied, Some(applied), election, election);
            is_behind = is_left_behind(is_behind, applied < 9, apply, election);
            is_behind
        });
        assert_eq!(seen, [false, false, false, true, true, true, false]);
    }
}
