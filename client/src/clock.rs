//! The time of day, for what people and other programs read: when something was created, renewed, or seen.
//!
//! Nothing is decided by it; whoever measures time uses tokio's clock.

use std::time::{SystemTime, UNIX_EPOCH};

use fairlead_api::time::Instant;

/// Now, as objects have it.
pub fn now() -> Instant {
    // A clock that stands before 1970 is told as 1970.
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Instant { seconds: i64::try_from(since.as_secs()).unwrap_or(i64::MAX), nanos: since.subsec_nanos() }
}

/// A source of the time of day.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock(Option<(Instant, tokio::time::Instant)>);

impl Clock {
    /// A clock that starts at `start` and follows tokio's, for tests with paused time. The default is the system's.
    pub fn starting_at(start: Instant) -> Clock {
        Clock(Some((start, tokio::time::Instant::now())))
    }

    /// The current time.
    pub fn now(&self) -> Instant {
        self.0.map_or_else(now, |(start, since)| fairlead_typed::InstantExt::plus(start, since.elapsed()))
    }
}
