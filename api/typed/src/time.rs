//! Arithmetic on the API's timestamps.

use std::time::Duration;

use fairlead_api::time::Instant;

const NANOS: i128 = 1_000_000_000;

/// Saturating arithmetic on [`Instant`].
pub trait InstantExt: Sized {
    /// The time `duration` later.
    fn plus(self, duration: Duration) -> Self;

    /// The time so many seconds later, or earlier if negative.
    fn plus_seconds(self, seconds: i64) -> Self;

    /// The time since `earlier`; zero if that is later.
    fn since(self, earlier: Self) -> Duration;
}

impl InstantExt for Instant {
    fn plus(self, duration: Duration) -> Instant {
        let nanos = self.nanos + duration.subsec_nanos();
        let seconds = i64::try_from(duration.as_secs()).unwrap_or(i64::MAX);
        Instant {
            nanos: nanos % 1_000_000_000,
            ..self.plus_seconds(seconds).plus_seconds((nanos / 1_000_000_000).into())
        }
    }

    fn plus_seconds(self, seconds: i64) -> Instant {
        Instant { seconds: self.seconds.saturating_add(seconds), ..self }
    }

    fn since(self, earlier: Instant) -> Duration {
        let nanos = |time: Instant| i128::from(time.seconds) * NANOS + i128::from(time.nanos);
        Duration::from_nanos(u64::try_from((nanos(self) - nanos(earlier)).max(0)).unwrap_or(u64::MAX))
    }
}
