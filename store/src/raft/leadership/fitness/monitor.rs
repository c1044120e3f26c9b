//! Samples this member's log, apply, disk and database, and reports each sample.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::raft::leadership::Leadership;
use crate::raft::peers::vitals::{Problem, Progress, Vitals};
use crate::raft::storage::state_dir::StateDir;
use crate::storage::disk::Reserve;
use crate::storage::log::Log;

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

/// The result of one sample.
#[derive(Clone, Copy)]
pub(crate) struct Sample {
    pub(crate) problem: Option<Problem>,
    /// Apply has not advanced for an election timeout, whether that is a problem or a large delete.
    pub(crate) is_apply_waiting: bool,
    /// The time of the previous sample, if the process has been paused since.
    pub(crate) paused_at: Option<Instant>,
    /// The next sample comes within this time, unless the process is paused.
    pub(crate) valid_for: Duration,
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

/// Tracks apply, which is not stalled while it has time left for a large delete.
#[derive(Default)]
struct ApplyTracker {
    waits: Tracker,
    stalls: Tracker,
}

impl ApplyTracker {
    /// Also returns for how long work has waited, with or without a reason.
    fn sample(
        &mut self,
        applied: u64,
        has_work: bool,
        allowed: Duration,
        passed: Duration,
        election: Duration,
    ) -> (Progress, Duration) {
        let waited = self.waits.sample(applied, has_work.then_some(applied), passed, election).stalled;
        let is_excused = waited < allowed;
        (self.stalls.sample(applied, (has_work && !is_excused).then_some(applied), passed, election), waited)
    }
}

/// Runs until shutdown.
pub(crate) async fn run(leadership: Arc<Leadership>, sources: Sources, mut report: Box<dyn FnMut(Sample) + Send>) {
    leadership.replica.shutdown.run_until_cancelled(keep_sampling(&leadership, &sources, &mut *report)).await;
}

async fn keep_sampling(leadership: &Leadership, sources: &Sources, report: &mut (dyn FnMut(Sample) + Send)) {
    let election = leadership.replica.timing.election;
    let interval = election / SAMPLES_PER_ELECTION;
    let (mut syncs, mut applies) = (Tracker::default(), ApplyTracker::default());
    let (mut leader, mut sampled) = (leadership.watch_live_leader(), Instant::now());
    loop {
        let paused_at = (sampled.elapsed() > election).then_some(sampled);
        let passed = sampled.elapsed().min(LATE_INTERVALS * interval);
        let (durable, waiting_at) = sources.log.sync_progress();
        let (sync, lacks_space) = (syncs.sample(durable, waiting_at, passed, election), sources.reserve.low());
        let applied = leadership.replica.applied();
        let trails = leadership.live_leader().is_some() && leadership.fitness.state().leader_applied > applied;
        // A member whose log takes no more entries does not learn that they are committed.
        let takes_none = lacks_space || sync.stalled > election || leadership.fitness.state().core_stands_still;
        let has_work =
            leadership.replica.is_committed(applied) || (trails && (leadership.is_left_behind() || takes_none));
        let (apply, waited) =
            applies.sample(applied, has_work, leadership.replica.time_for_deletes(), passed, election);
        let vitals = Vitals { sync, apply, lacks_space, is_unreadable: sources.state.engine().is_unreadable() };
        let is_left_behind = is_left_behind(leadership.is_left_behind(), trails, apply, election);
        let problem = publish(leadership, vitals, is_left_behind);
        report(Sample {
            problem,
            is_apply_waiting: waited > election,
            paused_at,
            valid_for: LATE_INTERVALS * interval,
        });
        sampled = Instant::now();
        if let Ok(Err(_)) = timeout(interval, leader.changed()).await {
            return;
        }
    }
}

fn is_left_behind(was: bool, trails: bool, apply: Progress, election: Duration) -> bool {
    trails && (was || apply.stalled > LEFT_BEHIND_ELECTIONS * election)
}

fn publish(leadership: &Leadership, vitals: Vitals, is_left_behind: bool) -> Option<Problem> {
    let (fitness, leads) = (&leadership.fitness, leadership.leads());
    fitness.state().vitals = vitals;
    let unreachable = (leads && fitness.state().is_unreachable).then_some(Problem::Unreachable);
    let no_quorum = (leads && !leadership.leads_quorum()).then_some(Problem::NoQuorum);
    let core = fitness.state().core_stands_still.then_some(Problem::Core);
    let problem = vitals.problem(leadership.replica.timing.election).max(unreachable).max(no_quorum).max(core);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_delete_is_a_stall_only_once_its_time_is_up() {
        let second = Duration::from_secs(1);
        for (allowed, seconds) in [(0, 2), (50, 52)] {
            let mut applies = ApplyTracker::default();
            let first = (0..100).find(|_| applies.sample(7, true, allowed * second, second, second).0.stalled > second);
            assert_eq!(first, Some(seconds), "{allowed} s allowed");
        }
    }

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
