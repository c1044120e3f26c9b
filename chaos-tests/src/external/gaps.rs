//! Measures the gaps between the successes of one kind of probe at one endpoint. Has no clock: times count from the run's start.

use std::time::Duration;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Gaps {
    last_success: Duration,
    /// When the newest probe that succeeded was sent.
    pub(super) last_sent: Duration,
    longest: Duration,
    longest_in_window: Duration,
    pub(super) failures_in_window: u32,
}

impl Gaps {
    /// The gaps of probes that begin at `start`. The run's set-up before that is no gap.
    pub(super) fn since(start: Duration) -> Gaps {
        Gaps { last_success: start, ..Gaps::default() }
    }

    /// Returns the length of the gap that this success ends.
    pub(super) fn succeeded(&mut self, sent: Duration, now: Duration) -> Duration {
        let gap = self.current(now);
        (self.longest, self.longest_in_window) = (self.longest(now), self.longest_in_window(now));
        (self.last_success, self.last_sent) = (now, self.last_sent.max(sent));
        gap
    }

    /// Starts a window, such as the time of one fault.
    pub(super) fn start_window(&mut self) {
        (self.longest_in_window, self.failures_in_window) = (Duration::ZERO, 0);
    }

    pub(super) fn current(&self, now: Duration) -> Duration {
        now.saturating_sub(self.last_success)
    }

    pub(super) fn longest(&self, now: Duration) -> Duration {
        self.longest.max(self.current(now))
    }

    pub(super) fn longest_in_window(&self, now: Duration) -> Duration {
        self.longest_in_window.max(self.current(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_gap_begins_with_the_probes() {
        let [start, sent, now] = [900, 905, 920].map(Duration::from_millis);
        let mut gaps = Gaps::since(start);
        assert_eq!([gaps.succeeded(sent, now), gaps.longest(now)], [Duration::from_millis(20); 2]);
    }
}
