//! When a healthy leader hands over to a voter with a higher `--leader-priority`, or with an archive that it lacks.
//! No I/O and no clock.
//!
//! The voter must have been fit to lead in every survey for a while. That delay doubles each time it loses the leadership
//! again or fails to take it over, so a preferred member that keeps failing does not take the cluster down with it each time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use super::rule::Survey;
use crate::base::planted::{self, Bug};

/// The first delay, in election timeouts.
const DELAY_ELECTIONS: u32 = 5;
const DOUBLINGS_MAX: usize = 6;
/// For how many election timeouts a lost leadership counts.
const MEMORY_ELECTIONS: u32 = 3_600;
const LOSSES_MAX: usize = 64;

/// The members that this one has last seen lose the leadership, or fail to take it over.
#[derive(Default)]
pub(super) struct Losses {
    lost: Events,
    failed: Events,
    /// The term and the target of a transfer whose result is not known yet.
    transfer: Option<(u64, u64)>,
}

/// When something last happened to which member, oldest first.
#[derive(Default)]
struct Events(VecDeque<(u64, Instant)>);

impl Events {
    fn record(&mut self, member: u64, now: Instant) {
        if self.0.len() == LOSSES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((member, now));
    }

    fn recent(&self, member: u64, now: Instant, election: Duration) -> impl Iterator<Item = Instant> {
        let is_recent = move |at: &Instant| now - *at < MEMORY_ELECTIONS * election;
        self.0.iter().filter(move |(id, _)| *id == member).map(|(_, at)| *at).filter(is_recent)
    }
}

impl Losses {
    pub(super) fn record(&mut self, member: u64, now: Instant) {
        self.lost.record(member, now);
    }

    pub(super) fn transferring(&mut self, term: u64, target: u64) {
        self.transfer = (!planted::is(Bug::PriorityIgnoresLinks)).then_some((term, target));
    }

    pub(super) fn gave_up(&mut self, target: u64, now: Instant) {
        self.failed.record(target, now);
    }

    pub(super) fn elected(&mut self, term: u64, leader: u64, now: Instant) {
        if let Some((_, target)) = self.transfer.take_if(|(from, _)| *from < term).filter(|(_, to)| *to != leader) {
            self.failed.record(target, now);
        }
    }

    /// Whether a transfer to `member` has failed too recently for another. The wait doubles from one election timeout.
    pub(super) fn holds_back(&self, member: u64, now: Instant, election: Duration) -> bool {
        let last = self.failed.recent(member, now, election).enumerate().last();
        last.is_some_and(|(earlier, at)| now - at < election * (1 << earlier.min(DOUBLINGS_MAX)))
    }

    fn delay(&self, member: u64, now: Instant, election: Duration) -> Duration {
        let [lost, failed] = [&self.lost, &self.failed].map(|events| events.recent(member, now, election).count());
        election * (DELAY_ELECTIONS << (lost.saturating_sub(1) + failed).min(DOUBLINGS_MAX))
    }
}

/// Since when each voter has been preferred to this leader without interruption.
#[derive(Default)]
pub(super) struct Preferred(BTreeMap<u64, Instant>);

impl Preferred {
    /// Lets the delay of `id` begin again.
    pub(super) fn postpone(&mut self, id: u64) {
        self.0.remove(&id);
    }

    /// Takes in a survey. Returns the voter with the highest priority whose delay is over.
    pub(super) fn successor(&mut self, survey: &Survey, losses: &Losses, now: Instant) -> Option<u64> {
        let preferred = survey.preferred();
        self.0 = preferred.iter().map(|(id, _)| (*id, self.0.get(id).copied().unwrap_or(now))).collect();
        let waits = preferred.into_iter().map(|(id, report)| {
            // It may have restarted between two surveys.
            let fit_for = (now - self.0[&id]).min(report.uptime);
            let is_skipped = planted::is(Bug::PriorityWithoutDelay);
            let delay = if is_skipped { Duration::ZERO } else { losses.delay(id, now, survey.election) };
            (report.rank(), Reverse(delay.saturating_sub(fit_for)), id)
        });
        // A higher priority that is almost due is waited for, which saves a second transfer.
        let (_, Reverse(wait), id) = waits.filter(|(_, Reverse(wait), _)| *wait <= 2 * survey.election).max()?;
        wait.is_zero().then_some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_delay_doubles_with_each_recent_loss_up_to_a_limit() {
        let (mut losses, now, election) = (Losses::default(), Instant::now(), Duration::from_secs(1));
        let delays = [(); 9].map(|()| {
            let delay = losses.delay(1, now, election).as_secs();
            losses.record(1, now);
            delay
        });
        assert_eq!(delays, [5, 5, 10, 20, 40, 80, 160, 320, 320]);
        assert_eq!(losses.delay(2, now, election).as_secs(), 5);
        assert_eq!(losses.delay(1, now + Duration::from_secs(3_600), election).as_secs(), 5);
    }

    #[test]
    fn each_failed_transfer_delays_the_next_for_longer() {
        let (mut losses, now, election) = (Losses::default(), Instant::now(), Duration::from_secs(1));
        let waits = [(1, 9), (2, 9), (3, 1), (4, 9)].map(|(term, winner)| {
            losses.transferring(term, 1);
            losses.elected(term, 9, now);
            losses.elected(term + 1, winner, now);
            let held_for = (0..).find(|seconds| !losses.holds_back(1, now + *seconds * election, election));
            (losses.delay(1, now, election).as_secs(), held_for.unwrap())
        });
        assert_eq!(waits, [(10, 1), (20, 2), (20, 2), (40, 4)]);
    }
}
