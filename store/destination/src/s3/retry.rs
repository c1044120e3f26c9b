//! When a failed request to a bucket is repeated, and after which pause. It does no I/O.

use std::time::{Duration, Instant};

use super::failure::{Failure, Retry};

/// Without patience.
pub(super) const RETRIES_MAX: usize = 3;
/// The last one repeats.
const PAUSES_MS: [u64; 6] = [200, 600, 1000, 2000, 4000, 5000];

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Pause {
    pub(super) length: Duration,
    /// The patience that is left at its start. None if patience does not cover the failure.
    pub(super) left: Option<Duration>,
}

/// The failures of one operation since its last progress.
pub(super) struct Retries {
    patience: Option<Duration>,
    count: usize,
    first_failure: Option<Instant>,
    /// Whether an attempt has started after the patience ran out. One that hangs until then does not count.
    is_exhausted: bool,
}

impl Retries {
    pub(super) fn new(patience: Option<Duration>) -> Retries {
        Retries { patience, count: 0, first_failure: None, is_exhausted: false }
    }

    pub(super) fn reset(&mut self) {
        *self = Retries::new(self.patience);
    }

    /// The patience, if it has run out.
    pub(super) fn exhausted(&self) -> Option<Duration> {
        self.patience.filter(|_| self.is_exhausted)
    }

    /// Records a failure. Returns the pause before the next attempt, or None to give up.
    pub(super) fn after(&mut self, failure: &Failure, was_reached: bool, now: Instant) -> Option<Pause> {
        let waited = now.duration_since(*self.first_failure.get_or_insert(now));
        let length = Duration::from_millis(PAUSES_MS[self.count.min(PAUSES_MS.len() - 1)]);
        let is_covered = failure.retry != Retry::Never && (was_reached || !failure.is_unreachable);
        let left = self.patience.filter(|_| is_covered).map(|patience| patience.saturating_sub(waited));
        let length = match left {
            _ if failure.retry == Retry::Always && self.count < RETRIES_MAX => length,
            Some(left) if !self.is_exhausted => length.min(left),
            _ => return None,
        };
        self.count += 1;
        self.is_exhausted = left.is_some_and(|left| length >= left);
        Some(Pause { length, left })
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    /// The start of each attempt after the first, in milliseconds, if each takes `attempt_ms` to fail.
    fn starts(patience_ms: Option<u64>, failure: &Failure, attempt_ms: u64) -> Vec<u64> {
        let (mut retries, start) = (Retries::new(patience_ms.map(Duration::from_millis)), Instant::now());
        let next = |began: &u64| {
            let failed = began + attempt_ms;
            Some(
                failed + retries.after(failure, true, start + Duration::from_millis(failed))?.length.as_millis() as u64,
            )
        };
        std::iter::successors(Some(0), next).skip(1).take(100).collect()
    }

    #[test]
    fn the_last_attempt_starts_after_the_patience_has_run_out() {
        let throttled = Failure::of_response(StatusCode::SERVICE_UNAVAILABLE, None, "");
        assert_eq!(starts(None, &throttled, 0), [200, 800, 1800]);
        assert_eq!(starts(Some(1), &throttled, 0), [200, 800, 1800]);
        assert_eq!(starts(Some(20_000), &throttled, 0), [200, 800, 1800, 3800, 7800, 12_800, 17_800, 20_000]);
        let hung = Failure::stalled(Duration::from_secs(25));
        assert_eq!(starts(None, &hung, 25_000), [0; 0]);
        assert_eq!(starts(Some(10_000), &hung, 25_000), [25_200, 50_200]);
        assert_eq!(starts(Some(10_000), &Failure::not_s3(), 0), [0; 0]);
    }
}
