//! Notices that openraft's core stands still although it does not wait for this member's disk. The member is then unfit, and
//! exits if that lasts, whatever its role: a hand-over would be one more command of that core.
//!
//! The core goes on reporting metrics and reading messages while its commands wait behind a postponed one. So the probe is a
//! pre-vote for term 0, which changes nothing, and whose response is such a command.
//! Does not: count any time in which the log or the state has work, however slow that is, or in which the process is paused.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::raft::base::types::{Vote, VoteRequest};
use crate::raft::leadership::Leadership;
use crate::raft::storage::disk_work::DiskWork;
use crate::raft::storage::watchdog::{self, End};
use crate::storage::log::Log;

/// An interval lasts an election timeout, or this long if that is shorter.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Intervals with an idle disk and no response, after which the member is unfit, and after which it exits.
const UNFIT_INTERVALS: u32 = 3;
const EXIT_INTERVALS: u32 = 30;

/// Runs until shutdown.
pub(crate) async fn run(leadership: Arc<Leadership>, log: Log, disk_work: DiskWork, end: End) {
    let replica = &leadership.replica;
    let interval = replica.timing.election.max(INTERVAL_MIN);
    // A core that has ended responds with an error, and `watchdog` deals with it.
    let probe = || async { drop(replica.raft.pre_vote(VoteRequest::new(Vote::new(0, 0), None)).await) };
    let idle_at = || match log.sync_progress() {
        (durable, None) => Some((durable, disk_work.idle_at()?)),
        (_, Some(_)) => None,
    };
    let report = |stands_still| leadership.fitness.state().core_stands_still = stands_still;
    if replica.shutdown.run_until_cancelled(watch(interval, probe, idle_at, report)).await.is_some() {
        let seconds = (EXIT_INTERVALS * interval).as_secs();
        let reason = format!("the raft core has stood still for {seconds} s, although the disk is idle");
        watchdog::end(&reason, &end, &replica.shutdown);
    }
}

/// Returns when the member has to exit. `idle_at` gives the position of an idle disk.
async fn watch<F: Future<Output = ()>, P: Copy + Eq>(
    interval: Duration,
    probe: impl Fn() -> F,
    idle_at: impl Fn() -> Option<P>,
    report: impl Fn(bool),
) {
    // The core does not run before the checks of the start have passed.
    probe().await;
    loop {
        sleep(interval).await;
        let (mut response, mut before, mut intervals) = (pin!(probe()), idle_at(), 0);
        while timeout(interval, &mut response).await.is_err() {
            let now = idle_at();
            intervals += u32::from(now.is_some() && now == before);
            before = now;
            report(intervals >= UNFIT_INTERVALS);
            if intervals >= EXIT_INTERVALS {
                return;
            }
        }
        report(false);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::time::Instant;

    use super::*;

    /// With a core that stands still from the first second to `until`: the first and the last second in which the member is
    /// unfit, and the second in which it exits.
    async fn outcome(until: u64, idle_at: fn(u64) -> Option<u64>) -> (Option<(u64, u64)>, Option<u64>) {
        let (begun, unfit) = (Instant::now(), Cell::new(None));
        let now = || begun.elapsed().as_secs();
        let probe = || tokio::time::sleep_until(begun + Duration::from_secs(if now() == 0 { 0 } else { until }));
        let report = |is_unfit| {
            if is_unfit {
                unfit.set(Some((unfit.get().map_or(now(), |(first, _)| first), now())));
            }
        };
        let exited = timeout(1_000 * INTERVAL_MIN, watch(INTERVAL_MIN, probe, || idle_at(now()), report)).await;
        (unfit.get(), exited.ok().map(|()| now()))
    }

    #[tokio::test(start_paused = true)]
    async fn only_time_with_an_idle_disk_counts() {
        assert_eq!(outcome(900, |_| Some(0)).await, (Some((4, 31)), Some(31)));
        assert_eq!(outcome(20, |_| Some(0)).await, (Some((4, 19)), None), "it recovers");
        assert_eq!(outcome(900, |_| None).await, (None, None), "the disk hangs");
        assert_eq!(outcome(900, Some).await, (None, None), "the disk works between the samples");
        assert_eq!(outcome(900, |now| (now >= 100).then_some(0)).await, (Some((103, 130)), Some(130)));
    }
}
