//! The revision at which a restored store begins, so that clients of the old one never see it go back.
//!
//! A cluster of several members gets a round number far above the known revisions, so that all of them compute the same one.
//! A lone member gets a count of the clock. That runs faster than a store makes revisions, so it is also above the revisions of
//! earlier restores of which nothing is known any more.

use super::Time;
use crate::planted::{self, NamedBug};

/// More than the revisions that a store makes after its last backup.
const STEP: i64 = 1_000_000_000;

/// Lua's JSON encoder keeps 14 digits, so its clients can name only the revisions below this.
pub const SHORT_REVISIONS_END: i64 = 100_000_000_000_000;

/// How a clock is counted.
#[derive(Clone, Copy)]
pub(super) struct Count {
    /// In microseconds since 1970.
    from: i64,
    microseconds: i64,
}

/// Has 16 digits.
pub(super) const LONG: Count = Count { from: 0, microseconds: 1 };

/// 100,000 a second since 2026, which has 14 digits until September 2057.
pub(super) const SHORT: Count = Count { from: 1_767_225_600_000_000, microseconds: 10 };

/// The revision of a restored store whose clients take numbers of any size, as Kubernetes does. A lone member gets the time in
/// microseconds.
///
/// `known` is the highest revision in the source, in the archive and in the data that is replaced.
#[must_use]
pub fn bumped_revision(known: i64, members: usize) -> i64 {
    bumped_at(known, members, LONG, Time::now())
}

/// As [`bumped_revision`], but below [`SHORT_REVISIONS_END`] unless `known` is near or above that.
#[must_use]
pub fn short_bumped_revision(known: i64, members: usize) -> i64 {
    bumped_at(known, members, SHORT, Time::now())
}

pub(super) fn bumped_at(known: i64, members: usize, count: Count, now: Time) -> i64 {
    // Only the long count is above the earlier restores of a store that has used it.
    let count = if known >= SHORT_REVISIONS_END { LONG } else { count };
    let clock = (now.0.cast_signed() - count.from) / count.microseconds;
    let (second, clock_step) = (1_000_000 / count.microseconds, STEP / count.microseconds);
    let round = |step: i64| (known.max(0) / step + 2).saturating_mul(step);
    match clock.saturating_sub(known) {
        lead if members > 1 || lead < -2 * clock_step => round(STEP),
        // The last restore was moments ago. In either count, the clock is ahead again within 2,000 s.
        lead if lead < second => round(clock_step),
        _ if planted::is(NamedBug::BumpOvertakesClock) => clock.max(round(clock_step)),
        _ => clock,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Time {
        Time((1_800_000_000 + second) * 1_000_000)
    }

    #[test]
    fn a_lone_member_ends_above_earlier_restores_that_it_does_not_know() {
        for count in [LONG, SHORT] {
            let first = bumped_at(500, 1, count, at(0));
            let second = bumped_at(first + 50, 1, count, at(2));
            // The cluster makes almost 100,000 revisions a second, and then loses its disk.
            assert!(second > first + 199_999 && bumped_at(7, 1, count, at(12)) > second + 999_999);
            let hasty = bumped_at(second, 1, count, at(2));
            assert!(hasty > second + 1_000_000 && bumped_at(7, 1, count, at(2003)) > hasty);
        }
    }

    #[test]
    fn the_short_count_has_14_digits_for_thirty_years() {
        let later = at(30 * 366 * 86_400);
        let lone = bumped_at(500, 1, SHORT, later);
        assert!(lone > bumped_at(500, 1, SHORT, at(0)) && bumped_at(lone, 3, SHORT, later) < SHORT_REVISIONS_END);
    }

    #[test]
    fn a_store_that_has_counted_microseconds_goes_on_with_them() {
        assert_eq!(bumped_at(500, 1, LONG, at(0)), 1_800_000_000_000_000);
        assert_eq!(bumped_at(1_800_000_000_000_050, 1, SHORT, at(10)), 1_800_000_010_000_000);
    }

    #[test]
    fn several_members_and_a_clock_that_is_behind_get_a_round_number() {
        for count in [LONG, SHORT] {
            assert_eq!([500, 999_999_999].map(|known| bumped_at(known, 3, count, at(0))), [2 * STEP; 2]);
            assert_eq!(bumped_at(5 * STEP, 1, count, Time(60)), 7 * STEP);
        }
    }
}
