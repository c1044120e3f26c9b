//! Follows the times in the log and on the leader's clock, and finds where they jump.

use tokio::time::Instant;

use super::Time;
use super::record::Break;
use crate::base::time::clock::{JUMP_MIN, SKEW_MAX};

#[derive(Clone, Copy, Debug)]
struct Reading {
    /// The index of the first entry after it.
    next: u64,
    time: Time,
    term: u64,
    /// Whether it is from the clock, and not from an entry.
    is_tick: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClockJumpDetector {
    /// The highest since the last jump.
    last: Option<Reading>,
    ticked: Option<Instant>,
    /// The clock was set after the last term's readings, however well the next ones fit.
    pub(super) expects_step: bool,
}

impl ClockJumpDetector {
    /// Continues after a segment with this end and time, which was written in `term`.
    pub(super) fn after(next: u64, time: Time, term: u64) -> ClockJumpDetector {
        ClockJumpDetector { last: Some(Reading { next, time, term, is_tick: true }), ticked: None, expects_step: false }
    }

    /// Takes the time of the entry at `index`.
    pub(super) fn entry(&mut self, index: u64, term: u64, time: Time) -> Option<Break> {
        self.read(index, Reading { next: index + 1, time, term, is_tick: false })
    }

    /// Takes the leader's time, when all entries before `index` have been taken.
    pub(super) fn tick(&mut self, index: u64, term: u64, time: Time) -> Option<Break> {
        let found = self.read(index, Reading { next: index, time, term, is_tick: true });
        self.ticked = Some(Instant::now());
        found
    }

    fn read(&mut self, index: u64, new: Reading) -> Option<Break> {
        let last = self.last.replace(new)?;
        let is_same_term = last.term == new.term;
        // On a slow disk, an entry is applied long after it was stamped.
        let is_late_entry = is_same_term && last.is_tick && !new.is_tick;
        let is_back = last.time.since(new.time) > if is_late_entry { JUMP_MIN } else { SKEW_MAX };
        // Between two entries of a backlog, the leader may simply have been idle.
        let unseen = match self.ticked {
            _ if last.is_tick || new.is_tick || !is_same_term => Some(JUMP_MIN),
            ticked => ticked.map(|at| at.elapsed() + JUMP_MIN),
        };
        let is_expected = (!is_same_term || new.is_tick) && std::mem::take(&mut self.expects_step);
        if is_back || is_expected || unseen.is_some_and(|limit| new.time.since(last.time) > limit) {
            let is_step =
                is_same_term && self.ticked.is_some_and(|at| new.time.since(last.time) > at.elapsed() + JUMP_MIN);
            return Some(Break {
                from: last.next.min(index),
                index,
                before: last.time,
                after: new.time,
                is_step,
                is_unproven: false,
                set_by: 0,
            });
        }
        if new.time < last.time {
            self.last = Some(Reading { next: new.next, ..last });
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Time {
        Time(second * 1_000_000)
    }

    #[tokio::test(start_paused = true)]
    async fn jumps_are_found_and_slow_entries_and_idle_backlogs_are_none() {
        let jump = |from, index, before, after, is_step| {
            Some(Break { from, index, before: at(before), after: at(after), is_step, is_unproven: false, set_by: 0 })
        };
        let mut detector = ClockJumpDetector::after(5, at(100), 1);
        assert_eq!(detector.entry(5, 1, at(95)), None, "stamped before the segment, and applied after it");
        assert_eq!(detector.entry(6, 1, at(101)), None);
        assert_eq!(detector.entry(7, 1, at(500)), None, "a backlog");
        assert_eq!(detector.entry(9, 2, at(497)), jump(8, 9, 500, 497, false));
        assert_eq!(detector.tick(10, 2, at(498)), None);
        assert_eq!(detector.entry(10, 2, at(498)), None);
        assert_eq!(detector.entry(11, 2, at(900)), jump(11, 11, 498, 900, true));
        assert_eq!(detector.tick(12, 2, at(499)), jump(12, 12, 900, 499, false));
        assert_eq!(detector.entry(13, 3, at(520)), jump(12, 13, 499, 520, false));
        assert_eq!(detector.tick(14, 3, at(520)), None);
        tokio::time::advance(std::time::Duration::from_secs(60)).await;
        assert_eq!(detector.tick(14, 3, at(580)), jump(14, 14, 520, 580, false), "a pause");
    }
}
