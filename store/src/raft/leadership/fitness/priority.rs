//! When a healthy leader hands over to a voter with a higher `--leader-priority`. No I/O and no clock.
//!
//! The voter must have been fit to lead in every survey for a while. That delay doubles each time it loses the leadership
//! again, so a preferred member that keeps failing does not take the cluster down with it each time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use super::rule::Survey;
use crate::planted::{self, NamedBug};

/// The first delay, in election timeouts.
const DELAY_ELECTIONS: u32 = 5;
const DOUBLINGS_MAX: usize = 6;
/// For how many election timeouts a lost leadership counts.
const MEMORY_ELECTIONS: u32 = 3_600;
const LOSSES_MAX: usize = 64;

/// The members that this one has last seen lose the leadership, oldest first.
#[derive(Default)]
pub(super) struct Losses(VecDeque<(u64, Instant)>);

impl Losses {
    pub(super) fn record(&mut self, member: u64, now: Instant) {
        if self.0.len() == LOSSES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((member, now));
    }

    fn delay(&self, member: u64, now: Instant, election: Duration) -> Duration {
        let recent = self.0.iter().filter(|(id, at)| *id == member && now - *at < MEMORY_ELECTIONS * election).count();
        election * (DELAY_ELECTIONS << recent.saturating_sub(1).min(DOUBLINGS_MAX))
    }
}

/// Since when each voter has been preferred to this leader without interruption.
#[derive(Default)]
pub(super) struct Preferred(BTreeMap<u64, Instant>);

impl Preferred {
    /// Takes in a survey. Returns the voter with the highest priority whose delay is over.
    pub(super) fn successor(&mut self, survey: &Survey, losses: &Losses, now: Instant) -> Option<u64> {
        let preferred = survey.preferred();
        self.0 = preferred.iter().map(|(id, _)| (*id, self.0.get(id).copied().unwrap_or(now))).collect();
        let waits = preferred.into_iter().map(|(id, report)| {
            // It may have restarted between two surveys.
            let fit_for = (now - self.0[&id]).min(report.uptime);
            let is_skipped = planted::is(NamedBug::PriorityWithoutDelay);
            let delay = if is_skipped { Duration::ZERO } else { losses.delay(id, now, survey.election) };
            (report.priority, Reverse(delay.saturating_sub(fit_for)), id)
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
}
