//! Finds a time in a timeline. The log gives the order, and clocks only help to find a place in it.
//!
//! The times of the files, in the order of the log, form stretches in which the clock was steady. A time is clear if the clock
//! has passed it once. Where the clock was set far back, one of the two sides had a wrong clock: the one that lies in the
//! future, or else the one whose true times fit better between its neighbours, or else the shorter one. All its times are doubtful.
//! Where it was set forward, so are the times that it has skipped, and those before them.

use std::time::Duration;

use super::Time;
use super::catalog::Timeline;
use crate::base::time::clock::{JUMP_MIN, SKEW_MAX};

/// The entries from the first index to before the second, among which the clock has passed a time. There may be none.
pub(super) type Span = (u64, u64);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Located {
    Outside,
    Clear(Span),
    /// With the candidates, in order.
    Doubtful(Vec<Span>),
}

/// A side that has lasted longer is not taken for the wrong one by its length alone.
const BRIEF_MAX: Duration = Duration::from_secs(10 * 60);

/// How the length of a side fits between its neighbours, if those are right.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    TooLong,
    Loose,
    Exact,
}

impl Fit {
    fn of(side: &[Stretch], from: Time, to: Time) -> Fit {
        let end = from.plus(side[side.len() - 1].last.since(side[0].first).as_micros() as i64);
        match end.distance(to) <= JUMP_MIN {
            true => Fit::Exact,
            false if end < to => Fit::Loose,
            false => Fit::TooLong,
        }
    }
}

/// Each reading is the index of the next entry at a time. There is at least one.
struct Stretch {
    readings: Vec<(u64, Time)>,
    first: Time,
    last: Time,
    is_suspect: bool,
    /// Whether it is suspect by more than its length.
    is_wrong: bool,
    /// Whether the clock was set forward to its beginning, or may have been.
    follows_step: bool,
    /// Whether that is known.
    is_step_certain: bool,
    /// Whether it lies at a step forward, and may be the side with the wrong clock.
    is_stepped: bool,
    /// See [`Break::set_by`](super::record::Break::set_by), for its beginning.
    set_by: i64,
}

impl Stretch {
    fn length(&self) -> Duration {
        self.last.since(self.first)
    }

    fn ends(&self) -> Span {
        (self.readings[0].0, self.readings[self.readings.len() - 1].0)
    }

    fn span(&self, time: Time) -> Option<Span> {
        if !(self.first..=self.last).contains(&time) {
            return None;
        }
        let later = self.readings.iter().position(|it| it.1 > time).unwrap_or(self.readings.len());
        Some((self.readings[later.max(1) - 1].0, self.readings[later.min(self.readings.len() - 1)].0))
    }
}

pub(super) struct Stretches(Vec<Stretch>);

impl Stretches {
    pub(super) fn of(timeline: &Timeline, now: Time) -> Stretches {
        let mut files: Vec<(u64, Time)> = timeline.parts().map(|it| (it.end, it.time)).collect();
        files.sort_unstable();
        let end = files.last().map_or(0, |last| last.0);
        let breaks = timeline.record.iter().flat_map(|it| &it.breaks).filter(|it| it.index <= end);
        let (mut stretches, mut files) = (Stretches(Vec::new()), files.into_iter().peekable());
        for jump in breaks {
            // A file that ends in the break may have either clock.
            while let Some(file) = files.next_if(|it| it.0 <= jump.index) {
                if file.0 < jump.from {
                    stretches.push(file, false);
                }
            }
            stretches.push((jump.from, jump.before), false);
            stretches.push((jump.index, jump.after), true);
            let begun = stretches.0.last_mut().expect("one has just begun");
            (begun.follows_step, begun.is_step_certain) = (jump.is_step || jump.is_unproven, jump.is_step);
            begun.set_by = jump.set_by;
        }
        files.for_each(|file| stretches.push(file, false));
        for at in 1..stretches.0.len() {
            stretches.blame(at, now);
        }
        for at in 1..stretches.0.len() {
            stretches.doubt_step(at, now);
        }
        // Only the record has the steps forward, where a wrong clock begins or ends.
        if timeline.record.is_none() && stretches.0.iter().any(|it| it.is_suspect) {
            stretches.0.iter_mut().for_each(|it| it.is_suspect = true);
        }
        stretches
    }

    /// If the clock was set far back before the stretch `at`, marks one side. A side has all stretches in a row that contradict
    /// the other's nearest time, since the cluster may have been down while its clock was wrong.
    fn blame(&mut self, at: usize, now: Time) {
        let (before, after) = self.0.split_at_mut(at);
        let (from, to) = (before[at - 1].last, after[0].first);
        if from.since(to) <= JUMP_MIN {
            return;
        }
        let first = before[..at - 1].iter().rposition(|it| it.is_suspect || it.first <= to).map_or(0, |it| it + 1);
        let count = 1 + after[1..].iter().take_while(|it| it.last < from).count();
        let ((older, earlier), (later, newer)) = (before.split_at_mut(first), after.split_at_mut(count));
        let earlier_fit =
            older.last().filter(|it| !it.is_suspect).map_or(Fit::Loose, |it| Fit::of(earlier, it.last, to));
        let later_fit = match newer.first() {
            Some(next) => Fit::of(later, from, next.first),
            None => Fit::of(later, from, now).min(Fit::Loose),
        };
        let evidence = |side: &[Stretch], fit| (side.iter().all(|it| it.last.since(now) > JUMP_MIN), fit);
        let length = |side: &[Stretch]| side.iter().map(Stretch::length).sum::<Duration>();
        let badness = |side: &[Stretch], fit| (evidence(side, fit), std::cmp::Reverse(length(side)));
        let is_known = evidence(earlier, earlier_fit) != evidence(later, later_fit);
        let is_earlier = badness(earlier, earlier_fit) > badness(later, later_fit);
        let (wrong, other, fit) = if is_earlier { (earlier, later, earlier_fit) } else { (later, earlier, later_fit) };
        if !is_known && length(wrong) > BRIEF_MAX {
            other.iter_mut().for_each(|it| it.is_suspect = true);
        }
        wrong.iter_mut().for_each(|it| (it.is_suspect, it.is_wrong) = (true, is_known || fit == Fit::Exact));
    }

    /// If the clock was set forward to the stretch `at`, and no side has been blamed, marks the wrong one: the later one if it
    /// lies in the future, and otherwise all that the clock has shown since it last changed.
    fn doubt_step(&mut self, at: usize, now: Time) {
        let (before, after) = self.0.split_at_mut(at);
        if !after[0].is_step_certain || after[0].is_suspect || before[at - 1].is_suspect {
            return;
        }
        if after[0].last.since(now) > JUMP_MIN {
            after[0].is_stepped = true;
            return;
        }
        let changed = |it: usize| before[it].follows_step || before[it - 1].last.since(before[it].first) > JUMP_MIN;
        let first = (1..at).rfind(|it| changed(*it)).unwrap_or(0);
        before[first..].iter_mut().for_each(|it| it.is_stepped = true);
    }

    fn push(&mut self, reading: (u64, Time), begins: bool) {
        match self.0.last_mut().filter(|it| !begins && it.last.since(reading.1) <= SKEW_MAX) {
            Some(stretch) => {
                stretch.readings.push(reading);
                stretch.last = stretch.last.max(reading.1);
            }
            None => {
                self.0.push(Stretch {
                    readings: vec![reading],
                    first: reading.1,
                    last: reading.1,
                    is_suspect: false,
                    is_wrong: false,
                    follows_step: false,
                    is_step_certain: false,
                    is_stepped: false,
                    set_by: 0,
                });
            }
        }
    }

    /// Each place where the clock was set back: its index, and the times before and after.
    pub(super) fn steps_back(&self) -> impl Iterator<Item = (u64, Time, Time)> {
        let back = self.0.windows(2).filter(|pair| pair[1].first < pair[0].last);
        back.map(|pair| (pair[1].ends().0, pair[0].last, pair[1].first))
    }

    pub(super) fn locate(&self, time: Time) -> Located {
        let passes: Vec<(&Stretch, Span)> = self.0.iter().filter_map(|it| Some((it, it.span(time)?))).collect();
        let jumps: Vec<&[Stretch]> = self.0.windows(2).filter(|it| it[0].last < time && time < it[1].first).collect();
        let has_suspect = |pair: &[Stretch]| pair.iter().any(|it| it.is_suspect);
        let between = |pair: &[Stretch]| (pair[0].ends().1, pair[1].ends().0);
        // No right clock has shown a time within the jump, so the cluster was down or not archived.
        let is_unseen = |pair: &[Stretch]| {
            let (from, to) = (pair[0].last, pair[1].first);
            self.0.iter().all(|it| it.last <= from || to <= it.first || it.is_wrong)
        };
        // The jumps to and from a wrong clock pass over many times that they do not concern.
        let trusted: Vec<&[Stretch]> = jumps.iter().copied().filter(|it| !has_suspect(it)).collect();
        match (&passes[..], &trusted[..]) {
            ([], _) if jumps.is_empty() => return Located::Outside,
            ([(only, span)], []) if !only.is_suspect && !only.is_stepped => return Located::Clear(*span),
            ([], [pair]) if is_unseen(pair) && !pair[1].follows_step && !pair[1].is_stepped => {
                return Located::Clear(between(pair));
            }
            _ => {}
        }
        let mut candidates: Vec<Span> =
            passes.iter().map(|it| it.1).chain(jumps.iter().map(|it| between(it))).collect();
        for (first, last) in jumps.iter().copied().flatten().filter(|it| it.is_suspect).map(Stretch::ends) {
            candidates.extend([(first, first), (last, last)]);
        }
        // If the earlier clock was behind by the whole step, it showed the time so much sooner.
        for pair in jumps.iter().filter(|pair| pair[0].is_stepped) {
            let shown = time.plus(-(pair[1].first.since(pair[0].last).as_micros() as i64));
            candidates.extend(pair[0].span(shown.clamp(pair[0].first, pair[0].last)));
        }
        // If the later clock is right, the earlier one was wrong by what it was set.
        for pair in self.0.windows(2).filter(|pair| pair[0].is_stepped && pair[1].set_by != 0 && time < pair[1].first) {
            candidates.extend(pair[0].span(time.plus(pair[1].set_by.saturating_neg()).min(pair[0].last)));
        }
        candidates.sort_unstable();
        candidates.dedup();
        Located::Doubtful(candidates)
    }
}

#[cfg(test)]
mod tests {
    use super::super::catalog::tests::part;
    use super::super::catalog::{Kind, Part};
    use super::super::record::{Break, Record};
    use super::*;

    fn at(second: u64) -> Time {
        Time(second * 1_000_000)
    }

    /// A stretch that begins with this second follows a step of a running clock.
    const STEPPED_TO: u64 = 1900;

    /// Each stretch has a segment of one entry for each of its seconds.
    fn locate(stretches: &[(u64, u64)], has_record: bool, second: u64) -> Located {
        let (mut timeline, mut record, mut end) = (Timeline::default(), Record::default(), 0);
        for (number, &(first, last)) in stretches.iter().enumerate() {
            if number > 0 {
                record.add_break(Break {
                    is_unproven: false,
                    set_by: 0,
                    from: end,
                    index: end,
                    before: at(stretches[number - 1].1),
                    after: at(first),
                    is_step: first == STEPPED_TO,
                });
            }
            for second in first..=last {
                timeline.insert(Part { time: at(second), ..part(Kind::Segment, end, end + 1) });
                end += 1;
            }
        }
        timeline.record = has_record.then_some(record);
        Stretches::of(&timeline, at(2000)).locate(at(second))
    }

    #[test]
    fn a_wrong_clock_makes_only_its_own_stretch_doubtful() {
        for wrong in [(100, 104), (9000, 9004)] {
            let locate = |second| locate(&[(1000, 1099), wrong, (1105, 1200)], true, second);
            assert_eq!(locate(1098), Located::Clear((99, 100)));
            assert_eq!(locate(1106), Located::Clear((107, 108)));
            assert_eq!(locate(1102), Located::Doubtful(vec![(100, 100), (105, 105)]));
            assert!(matches!(locate(wrong.0 + 1), Located::Doubtful(_)));
        }
    }

    #[test]
    fn a_stop_within_a_wrong_clock_s_stretch_spoils_no_other() {
        for wrong in [100, 9000] {
            let stretches = [(1000, 1099), (wrong, wrong + 2), (wrong + 20, wrong + 22), (1125, 1200)];
            assert!([1050, 1150].iter().all(|it| matches!(locate(&stretches, true, *it), Located::Clear(_))));
            assert!(matches!(locate(&stretches, true, 1110), Located::Doubtful(_)));
        }
    }

    #[test]
    fn an_earlier_wrong_clock_does_not_count_against_the_right_one() {
        let stretches = [(900, 1000), (9000, 9005), (1006, 1030), (991, 995), (1008, 1010), (1051, 1100)];
        assert!(matches!(locate(&stretches, true, 1040), Located::Doubtful(_)));
        assert!(matches!(locate(&stretches, true, 1020), Located::Clear(_)));
    }

    #[test]
    fn a_time_that_occurred_twice_is_doubtful_with_and_without_a_record() {
        for has_record in [false, true] {
            let locate = |second| locate(&[(1000, 1099), (1095, 1110)], has_record, second);
            assert_eq!(locate(1097), Located::Doubtful(vec![(98, 99), (103, 104)]));
            assert!(matches!([locate(1090), locate(1105)], [Located::Clear(_), Located::Clear(_)]));
            assert_eq!([locate(999), locate(1111)], [Located::Outside, Located::Outside]);
        }
        assert!(matches!(locate(&[(1000, 1099), (100, 104), (1105, 1200)], false, 1050), Located::Doubtful(_)));
    }

    #[test]
    fn a_clock_that_was_set_back_in_a_stop_gives_the_point_of_the_right_time_too() {
        let (mut timeline, mut record) = (Timeline::default(), Record::default());
        for (end, second) in (0..).zip((1000..1030).chain([1100])) {
            timeline.insert(Part { time: at(second), ..part(Kind::Segment, end, end + 1) });
        }
        let (before, after, set_by) = (at(1029), at(1100), -20_000_000);
        record.add_break(Break { from: 30, index: 30, before, after, is_step: true, is_unproven: false, set_by });
        timeline.record = Some(record);
        let Located::Doubtful(candidates) = Stretches::of(&timeline, at(2000)).locate(at(1005)) else { panic!() };
        assert_eq!(candidates, [(6, 7), (26, 27)]);
    }

    #[test]
    fn a_time_at_which_the_cluster_was_down_is_clear() {
        assert_eq!(locate(&[(1000, 1009), (1500, 1509)], true, 1200), Located::Clear((10, 10)));
        assert_eq!(locate(&[(1000, 1009), (STEPPED_TO, 1909)], true, 1200), Located::Doubtful(vec![(1, 2), (10, 10)]));
        let with_wrong_clock = [(1000, 1009), (1500, 1509), (1300, 1301), (1512, 1520)];
        assert_eq!(locate(&with_wrong_clock, true, 1200), Located::Clear((10, 10)));
    }

    /// The cluster runs without a stop, so the entry of second N has the index N minus the first second.
    #[test]
    fn no_time_is_found_in_a_wrong_place_however_long_the_clock_was_wrong() {
        use rand::{RngExt as _, SeedableRng as _};
        let mut clear = 0;
        for seed in 0..150 {
            let rng = &mut rand::rngs::StdRng::seed_from_u64(seed);
            let (begin, wrong) = (1000, rng.random_range(1020..1200));
            let right = wrong + rng.random_range(2..300);
            let (end, offset) = (right + rng.random_range(2..300), rng.random_range(25..600));
            let shown = |second: u64| if seed % 2 == 0 { second + offset } else { second - offset };
            let stretches = [(begin, wrong - 1), (shown(wrong), shown(right - 1)), (right, end)];
            for second in (begin..end).step_by(17) {
                if let Located::Clear(span) = locate(&stretches, true, second) {
                    assert_eq!(span.0, second - begin + 1, "seed {seed}: {second} in {stretches:?}");
                    clear += 1;
                }
            }
        }
        assert!(clear > 1000, "{clear}");
    }

    #[test]
    fn a_long_side_is_not_trusted_for_being_the_longer_one() {
        assert!(matches!(locate(&[(100, 1000), (400, 1050)], true, 200), Located::Doubtful(_)));
        let after_stops = [(1000, 1099), (1500, 1600), (1301, 1350)];
        assert!(matches!(locate(&after_stops, true, 1200), Located::Doubtful(_)));
    }

    #[test]
    fn a_first_clock_that_lies_in_the_future_is_the_wrong_one() {
        assert_eq!(locate(&[(9000, 9100), (1990, 1995)], true, 1992), Located::Clear((104, 105)));
    }
}
