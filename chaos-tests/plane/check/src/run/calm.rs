//! Faults, and the calm periods between them. Liveness bounds run only within one calm period.

use std::collections::{BTreeMap, HashMap};

use fairlead_plane_history::{Event, FaultStep, History, Impact, Role};

use super::ProcessLog;

pub(crate) struct FaultSpan<'h> {
    pub(crate) pos: usize,
    pub(crate) at: u64,
    /// `u64::MAX` if it was never healed.
    pub(crate) end_at: u64,
    pub(crate) kind: &'h str,
    pub(crate) targets: &'h [String],
    pub(crate) impact: Impact,
    pub(crate) witnesses: Vec<&'h str>,
}

impl FaultSpan<'_> {
    /// Whether a process is among its targets. A target that ends in `*` is a prefix.
    pub(crate) fn targets(&self, name: &str) -> bool {
        self.targets.iter().any(|it| it == name || it.strip_suffix('*').is_some_and(|prefix| name.starts_with(prefix)))
    }

    pub(crate) fn affects(&self, name: &str) -> bool {
        self.impact == Impact::Cluster || self.targets(name)
    }

    pub(crate) fn overlaps(&self, from: u64, to: u64) -> bool {
        self.at <= to && from <= self.end_at
    }
}

pub(super) fn faults(history: &History) -> Vec<FaultSpan<'_>> {
    let mut faults = Vec::<FaultSpan<'_>>::new();
    let mut by_id = HashMap::new();
    for (pos, record) in history.records.iter().enumerate() {
        let Event::Fault(fault) = &record.event else { continue };
        match (&fault.step, by_id.get(&fault.id).copied()) {
            (FaultStep::Start { kind, targets, impact }, _) => {
                by_id.insert(fault.id, faults.len());
                let at = record.at;
                let end_at = u64::MAX;
                faults.push(FaultSpan { pos, at, end_at, kind, targets, impact: *impact, witnesses: Vec::new() });
            }
            (FaultStep::Witness(witness), Some(index)) => faults[index].witnesses.push(witness),
            (FaultStep::Healed, Some(index)) => faults[index].end_at = record.at,
            (_, None) => {}
        }
    }
    faults
}

/// The periods, in time order, without a fault, a restore, or the start or stop of a component.
pub(crate) struct CalmPeriods(Vec<(u64, u64)>);

impl CalmPeriods {
    pub(super) fn new(
        history: &History,
        faults: &[FaultSpan<'_>],
        processes: &BTreeMap<&str, ProcessLog<'_>>,
        mut disturbed: Vec<(u64, u64)>,
        from: u64,
        to: u64,
    ) -> CalmPeriods {
        let at = |pos: usize| history.records.get(pos).map_or(u64::MAX, |record| record.at);
        disturbed.extend(faults.iter().map(|fault| (fault.at, fault.end_at)));
        let restores = history.records.iter().filter(|record| matches!(record.event, Event::Restore(_)));
        disturbed.extend(restores.map(|record| (record.at, record.at)));
        for incarnation in processes.values().flat_map(|log| &log.incarnations) {
            if !matches!(incarnation.info.role, Role::Elector | Role::Informer | Role::Probe | Role::Workload) {
                disturbed.extend([incarnation.start, incarnation.stop, incarnation.end].map(|pos| (at(pos), at(pos))));
                disturbed
                    .extend(incarnation.pauses.iter().map(|&(start, end)| (at(start), at(end.min(incarnation.end)))));
            }
        }
        CalmPeriods::between(disturbed, from, to)
    }

    /// What is left of `from..to` without the disturbed periods.
    pub(crate) fn between(mut disturbed: Vec<(u64, u64)>, mut from: u64, to: u64) -> CalmPeriods {
        disturbed.sort_unstable();
        let mut periods = Vec::new();
        for (start, end) in disturbed.into_iter().chain([(to, to)]) {
            if from < start.min(to) {
                periods.push((from, start.min(to)));
            }
            from = from.max(end);
        }
        CalmPeriods(periods)
    }

    /// The calm parts of `from..to`.
    pub(crate) fn within(&self, from: u64, to: u64) -> impl Iterator<Item = (u64, u64)> {
        let later = &self.0[self.0.partition_point(|&(_, end)| end <= from)..];
        let parts = later.iter().map(move |&(start, end)| (start.max(from), end.min(to)));
        parts.take_while(|(start, end)| start < end)
    }

    /// The length of the calm parts of `from..to` together.
    pub(crate) fn total(&self, from: u64, to: u64) -> u64 {
        self.within(from, to).map(|(start, end)| end - start).sum()
    }

    /// The time at which something that was pending during `from..to` had been so for `bound` without a fault.
    pub(crate) fn overdue(&self, from: u64, to: u64, bound: u64) -> Option<u64> {
        if to.saturating_sub(from) <= bound {
            return None;
        }
        self.within(from, to).find(|(start, end)| end - start > bound).map(|(start, _)| start + bound)
    }

    /// The latest time such that everything before it has had `bound` without a fault to take effect by `at`.
    pub(crate) fn settled(&self, at: u64, bound: u64) -> Option<u64> {
        let earlier = self.0[..self.0.partition_point(|&(start, _)| start < at)].iter().rev();
        earlier
            .map(|&(start, end)| (start, end.min(at)))
            .find(|(start, end)| end - start > bound)
            .map(|it| it.1 - bound)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_run_only_within_one_calm_period() {
        let calm = CalmPeriods::between(vec![(40, 50), (20, 30), (25, 28), (90, u64::MAX)], 10, 100);
        assert_eq!(calm.0, [(10, 20), (30, 40), (50, 90)]);
        assert_eq!((calm.overdue(0, 60, 15), calm.overdue(0, 70, 15)), (None, Some(65)));
        assert_eq!((calm.settled(60, 15), calm.settled(70, 15), calm.settled(200, 15)), (None, Some(55), Some(75)));
    }
}
