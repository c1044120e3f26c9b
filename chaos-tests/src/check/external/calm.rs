//! Fault-free time: a clock that stops during the user's faults and during gaps in the probes, and only then.
//!
//! A fault excuses its own length and no more, so that many short gaps cannot keep a bound from ever being exceeded.

use crate::check::evidence::Evidence;
use crate::history::external::gaps;

/// The periods in which the clock stops. Times are nanoseconds since the start of the run.
#[derive(Debug)]
pub(crate) struct FaultFreeClock {
    /// Disjoint and ascending: the start, the end, and the length of all earlier periods.
    stops: Vec<(u64, u64, u64)>,
}

impl FaultFreeClock {
    /// Takes the start and the end of each fault. They may overlap.
    pub(crate) fn new(mut faults: Vec<(u64, u64)>) -> FaultFreeClock {
        faults.sort_unstable();
        let mut stops: Vec<(u64, u64, u64)> = Vec::new();
        for (from, to) in faults.into_iter().filter(|(from, to)| from < to) {
            match stops.last_mut() {
                Some((_, end, _)) if from <= *end => *end = to.max(*end),
                last => {
                    let earlier = last.map_or(0, |(start, end, earlier)| *earlier + (*end - *start));
                    stops.push((from, to, earlier));
                }
            }
        }
        FaultFreeClock { stops }
    }

    pub(super) fn of(evidence: &Evidence<'_>) -> FaultFreeClock {
        let injected = evidence.faults.iter();
        let injected = injected.filter_map(|it| Some((it.applied?.at, it.healed.map_or(evidence.end, |end| end.at))));
        FaultFreeClock::new(injected.chain(gaps(evidence.history).into_iter().map(|gap| (gap.from, gap.to))).collect())
    }

    /// The fault-free time from one moment to a later one.
    pub(crate) fn between(&self, from: u64, to: u64) -> u64 {
        self.reading(to).saturating_sub(self.reading(from))
    }

    /// Whether no fault was active at any time from one moment to a later one.
    pub(super) fn is_throughout(&self, from: u64, to: u64) -> bool {
        self.between(from, to.saturating_add(1)) > to.saturating_sub(from)
    }

    fn reading(&self, at: u64) -> u64 {
        let started = &self.stops[..self.stops.partition_point(|(start, ..)| *start <= at)];
        at - started.last().map_or(0, |(start, end, earlier)| earlier + (at.min(*end) - start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_stops_once_for_overlapping_faults() {
        let calm = FaultFreeClock::new(vec![(50, 60), (10, 20), (15, 30), (16, 17)]);
        assert_eq!([calm.between(0, 100), calm.between(12, 28), calm.between(25, 55)], [70, 0, 20]);
        let spans = [(0, 9), (5, 10), (30, 49), (55, 55), (0, 100)];
        assert_eq!(spans.map(|(from, to)| calm.is_throughout(from, to)), [true, false, true, false, false]);
    }
}
