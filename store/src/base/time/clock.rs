//! The time that a leader writes into the archive: its own clock's, unless a majority of the voters agrees on another.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use super::Time;

/// Leaders' clocks may differ by this much before their times count as out of order.
pub(crate) const SKEW_MAX: Duration = Duration::from_secs(1);

/// A longer jump forward is time that no leader has seen. After a longer jump back, one of the two clocks was wrong.
pub(crate) const JUMP_MIN: Duration = Duration::from_secs(10);

/// Holds the majority's time at one instant, while the own clock differs from it.
#[derive(Debug, Default)]
pub(crate) struct Clock(Mutex<Option<(Time, Instant)>>);

impl Clock {
    /// `own` is the present reading of this machine's clock.
    pub(crate) fn corrected(&self, own: Time) -> Time {
        let correction = *self.0.lock().expect("no holder panics");
        correction.map_or(own, |(time, at)| time.plus(at.elapsed().as_micros() as i64))
    }

    /// The majority is `offset` microseconds ahead of `own`.
    pub(crate) fn correct(&self, own: Time, offset: i64) {
        *self.0.lock().expect("no holder panics") = (offset != 0).then(|| (own.plus(offset), Instant::now()));
    }
}

/// How far a majority of the `voters` is ahead of the own clock, in microseconds: 0 if that is one of them, and `None` if no
/// majority agrees. `offsets` are those of the other voters that have responded.
pub(crate) fn majority_offset(offsets: &[i64], voters: usize) -> Option<i64> {
    let all = || std::iter::once(&0).chain(offsets);
    let agree = |a: i64, b: i64| u128::from(a.abs_diff(b)) <= SKEW_MAX.as_micros() / 2;
    all().copied().find(|one| all().filter(|other| agree(*one, **other)).count() > voters / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_corrects_a_clock() {
        const DAY: i64 = 86_400_000_000;
        assert_eq!(majority_offset(&[DAY, DAY + 1000], 3), Some(DAY));
        assert_eq!(majority_offset(&[DAY, 1000], 3), Some(0));
        assert_eq!(majority_offset(&[DAY], 3), None);
        assert_eq!(majority_offset(&[DAY, DAY], 5), None);
        assert_eq!(majority_offset(&[], 1), Some(0));
    }
}
