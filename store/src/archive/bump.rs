//! The revision at which a restored store begins, so that clients of the old one never see it go back.

use super::Time;
use crate::planted::{self, NamedBug};

/// More than the revisions that a store makes after its last backup.
const STEP: i64 = 1_000_000_000;

/// How far the clock must be ahead of the known revisions, in microseconds.
const CLOCK_LEAD_MIN: i64 = 1_000_000;

/// `known` is the highest revision in the source and in the data that is replaced.
///
/// A cluster of several members gets a round number far above that, so that all of them compute the same one. A lone member
/// gets the time in microseconds. No store makes a million revisions a second, so that is also above the revisions of earlier
/// restores of which nothing is known any more.
#[must_use]
pub fn bumped_revision(known: i64, members: usize) -> i64 {
    bumped_at(known, members, Time::now())
}

pub(super) fn bumped_at(known: i64, members: usize, now: Time) -> i64 {
    let (clock, round) = (now.0.cast_signed(), (known.max(0) / STEP + 2).saturating_mul(STEP));
    if members > 1 || clock < known.saturating_add(CLOCK_LEAD_MIN) {
        return round;
    }
    if planted::is(NamedBug::BumpOvertakesClock) { clock.max(round) } else { clock }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lone_member_ends_above_earlier_restores_that_it_does_not_know() {
        let at = |second: u64| Time((1_800_000_000 + second) * 1_000_000);
        let first = bumped_at(500, 1, at(0));
        let second = bumped_at(first + 50, 1, at(10));
        // The cluster makes 100,000 revisions a second, and then loses its disk.
        assert!(second > first + 1_000_000 && bumped_at(7, 1, at(20)) > second + 1_000_000);
    }

    #[test]
    fn several_members_and_a_clock_that_is_behind_get_a_round_number() {
        assert_eq!([500, 999_999_999].map(|known| bumped_at(known, 3, Time::now())), [2 * STEP; 2]);
        assert_eq!(bumped_at(5 * STEP, 1, Time(60)), 7 * STEP);
    }
}
