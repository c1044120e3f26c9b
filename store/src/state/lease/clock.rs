//! The time by which leases age: real time without the periods in which they could not be renewed.
//!
//! It runs only up to a limit that the leader keeps moving, so it also stops while the whole process does.

use std::time::Duration;

use tokio::time::Instant;

#[derive(Clone, Debug, Default)]
pub(super) struct Clock {
    /// The sum of the earlier stops.
    stopped: Duration,
    /// The real time at which it stops; `None`: never.
    limit: Option<Instant>,
}

impl Clock {
    pub(super) fn read(&self, now: Instant) -> Instant {
        self.limit.map_or(now, |limit| limit.min(now)) - self.stopped
    }

    /// The real time of a future reading, unless the clock stops before.
    pub(super) fn real(&self, reading: Instant) -> Instant {
        reading + self.stopped
    }

    pub(super) fn is_running(&self, now: Instant) -> bool {
        self.limit.is_none_or(|limit| now < limit)
    }

    pub(super) fn run_for(&mut self, now: Instant, time: Duration) {
        self.stopped = now - self.read(now);
        self.limit = Some(now + time);
    }
}
