//! Keeps a revision from being used twice after a part of the history was lost.
//!
//! A restore and a forced new cluster leave a [`Mark`] in the data directory. A member with a mark, or with other reasons to
//! doubt its past (`tasks::settle`), serves no client until its cluster has committed a [`Jump`].
//!
//! The new revision is a count of the clock, which runs faster than a store makes revisions. So it is also above the revisions
//! of earlier restores of which nothing is known any more.

use std::io;
use std::path::Path;

use crate::base::files::replace_file;
use crate::base::planted::{self, Bug};
use crate::base::time::Time;

/// More than the revisions that a store makes after its last backup.
pub(crate) const STEP: i64 = 1_000_000_000;

/// Lua's JSON encoder keeps 14 digits, so its clients can name only the revisions below this.
pub const SHORT_REVISIONS_END: i64 = 100_000_000_000_000;

/// The highest revision that a jump or a bump may reach. The rest of the range is left for writes.
pub(crate) const REVISION_MAX: i64 = i64::MAX / 2;

/// The beginning of 2026, in microseconds since 1970.
const SHORT_COUNT_FROM: i64 = 1_767_225_600_000_000;

const MARK: &str = "JUMP";

/// The log entry that raises the revision.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Jump {
    /// The highest revision that the proposer reckons with. Above it, another member's jump has done the work.
    #[prost(int64, tag = "1")]
    pub(crate) known: i64,
    #[prost(int64, tag = "2")]
    pub(crate) to: i64,
}

impl Jump {
    /// A jump above `known`. `random` is used only if the clock is before 2026.
    pub(crate) fn above(known: i64, now: Time, random: u64) -> Jump {
        let microseconds = now.0.cast_signed();
        // 100,000 a second have 14 digits until 2057. A store that has more digits has counted microseconds.
        let short = (microseconds - SHORT_COUNT_FROM) / 10;
        let clock = if known < SHORT_REVISIONS_END { short } else { microseconds };
        let to = if planted::is(Bug::BumpOvertakesClock) {
            clock.max(known + STEP)
        } else if short > STEP && clock > known {
            clock
        } else {
            // The offset keeps two restores of one backup apart, and by a right clock in order.
            let offset = if short > STEP { short / 100 } else { random.cast_signed().rem_euclid(STEP) };
            known.saturating_add(STEP + offset)
        };
        Jump { known, to: to.min(REVISION_MAX) }
    }

    /// A jump of a store at `revision` that may have lost nothing. A voter without a doubt may serve a few writes first.
    pub(crate) fn in_doubt(revision: i64, now: Time, random: u64) -> Jump {
        Jump { known: revision + STEP / 2, ..Jump::above(revision, now, random) }
    }

    /// The new revision of a store that is at `revision`, if the entry has an effect there.
    pub(crate) fn target(self, revision: i64) -> Option<i64> {
        (revision <= self.known && revision < self.to && self.to <= REVISION_MAX).then_some(self.to)
    }
}

/// The file `member/JUMP`: this member's cluster may have lost revisions that clients have seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    /// The highest one that is known. `None` stands for the revision that the member has after its replay.
    pub(crate) known: Option<i64>,
}

impl Mark {
    pub(crate) fn write(self, member: &Path) -> io::Result<()> {
        let text = self.known.map(|known| format!("{known}\n")).unwrap_or_default();
        replace_file(&member.join(MARK), text.as_bytes())
    }

    /// A damaged mark still counts as one.
    pub(crate) fn read(member: &Path) -> io::Result<Option<Mark>> {
        match std::fs::read(member.join(MARK)) {
            Ok(text) => Ok(Some(Mark { known: String::from_utf8_lossy(&text).trim().parse().ok() })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// A removal that a crash undoes costs at most another jump.
    pub(crate) fn remove(member: &Path) -> io::Result<()> {
        std::fs::remove_file(member.join(MARK))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400_000_000;
    const NOW: Time = Time(SHORT_COUNT_FROM.cast_unsigned() + 400 * DAY);

    #[test]
    fn a_later_restore_of_one_backup_ends_above_all_that_an_earlier_one_can_have_made() {
        for known in [1, 90_412, SHORT_REVISIONS_END] {
            let first = Jump::above(known, NOW, 0).to;
            let second = Jump::above(known, NOW.plus(1_000_000), 0).to;
            assert!(first > known && second >= first + 100_000, "{known}: {first}, {second}");
            assert_eq!(first < SHORT_REVISIONS_END, known < SHORT_REVISIONS_END);
        }
    }

    #[test]
    fn no_sequence_of_doubts_and_restores_overtakes_a_right_clock() {
        for sequence in 0..256_u32 {
            let (mut now, mut revisions) = (NOW, vec![7]);
            for step in 0..8 {
                now = now.plus(1_000_000);
                let (last, restored) = (revisions[step], revisions[step / 2]);
                let is_doubt = sequence >> step & 1 == 1;
                let to = if is_doubt { Jump::in_doubt(last, now, 0) } else { Jump::above(restored, now, 0) }.to;
                assert!(to > last && to == Jump::above(1, now, 0).to, "{sequence:b}: {to} after {revisions:?}");
                revisions.push(to + 50_000);
            }
        }
    }

    #[test]
    fn a_clock_that_is_behind_still_gives_a_distant_revision_and_no_two_equal_ones() {
        let high = Jump::above(1, NOW, 0).to + STEP;
        let pairs = [
            (Jump::above(high, NOW, 0), Jump::above(high, NOW.plus(100_000_000), 0)),
            (Jump::above(7, Time(5), 1 << 40), Jump::above(7, Time(5), 1 << 41)),
        ];
        for (first, second) in pairs {
            assert!(first.to >= first.known + STEP && first.to.abs_diff(second.to) >= 100_000, "{first:?} {second:?}");
        }
    }

    #[test]
    fn a_second_members_jump_has_no_effect_unless_it_knows_more() {
        let first = Jump::above(50, NOW, 0).target(20).unwrap();
        assert_eq!(Jump::above(60, NOW.plus(9_000), 0).target(first), None);
        assert!(Jump::above(first + 5, NOW, 0).target(first).unwrap() > first + 5);
    }
}
