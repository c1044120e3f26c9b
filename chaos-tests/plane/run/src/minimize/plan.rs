//! Delta debugging over the faults of a plan, and then over its workloads.

use fairlead_chaos_tests::shrink::Delta;

use crate::{Plan, Step, Who};

/// Proposes ever smaller plans. The first is the whole one.
#[derive(Debug)]
pub struct PlanSearch {
    whole: Plan,
    /// Whether the whole plan has violated again; `None` until it was tried.
    repeats: Option<bool>,
    steps: Delta,
    workloads: Delta,
}

impl PlanSearch {
    /// A search that starts from a plan.
    pub fn new(whole: Plan) -> PlanSearch {
        let (steps, workloads) = (Delta::new(whole.steps().len()), Delta::new(whole.workloads.len()));
        PlanSearch { whole, repeats: None, steps, workloads }
    }

    /// The plan to run next; `None` when the search is over.
    pub fn question(&self) -> Option<Plan> {
        match (self.repeats, self.steps.question()) {
            (None, _) => Some(self.whole.clone()),
            (Some(false), _) => None,
            (Some(true), Some(steps)) => Some(self.with(&steps, self.workloads.kept())),
            (Some(true), None) => Some(self.with(self.steps.kept(), &self.workloads.question()?)),
        }
    }

    /// Whether that plan has violated.
    pub fn answer(&mut self, violates: bool) {
        match (self.repeats, self.steps.question()) {
            (None, _) => self.repeats = Some(violates),
            (_, Some(_)) => self.steps.answer(violates),
            (_, None) => self.workloads.answer(violates),
        }
    }

    /// The smallest plan that has violated.
    pub fn smallest(&self) -> Option<Plan> {
        (self.repeats == Some(true)).then(|| self.with(self.steps.kept(), self.workloads.kept()))
    }

    fn with(&self, steps: &[usize], workloads: &[usize]) -> Plan {
        let (mut plan, mut number) = (Plan { required: Vec::new(), ..self.whole.clone() }, 0);
        plan.workloads = workloads.iter().map(|&index| plan.workloads[index].clone()).collect();
        for wave in &mut plan.waves {
            wave.iter_mut().for_each(|track| *track = keep(std::mem::take(track), steps, &mut number));
            wave.retain(|track| !track.is_empty());
        }
        plan.waves.retain(|wave| !wave.is_empty());
        plan
    }
}

/// The steps within one that is left out take its place and its target.
fn keep(track: Vec<Step>, kept: &[usize], number: &mut usize) -> Vec<Step> {
    let mut steps = Vec::new();
    for mut step in track {
        let is_kept = kept.contains(number);
        *number += 1;
        step.during = keep(step.during, kept, number);
        if is_kept {
            steps.push(step);
        } else {
            let inherit =
                |inner: Step| if inner.on == Who::Same { Step { on: step.on.clone(), ..inner } } else { inner };
            steps.extend(step.during.into_iter().map(inherit));
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use fairlead_plane_workload::Kind;

    use super::*;
    use crate::{Fault, scenario};

    fn smallest(violates: impl Fn(&Plan) -> bool) -> Option<Plan> {
        let mut search = PlanSearch::new(scenario::find("plane-short").unwrap().plan(1));
        while let Some(plan) = search.question() {
            search.answer(violates(&plan));
        }
        search.smallest()
    }

    #[test]
    fn one_nested_fault_and_one_workload_are_left() {
        let plan = smallest(|plan| {
            plan.steps().iter().any(|it| it.fault == Fault::Pause)
                && plan.workloads.iter().any(|it| it.kind == Kind::Lister)
        })
        .unwrap();
        let steps: Vec<_> = plan.steps().into_iter().map(|step| (&step.fault, &step.on)).collect();
        assert_eq!(steps, [(&Fault::Pause, &Who::Holder("kube-controller-manager".to_owned()))]);
        assert_eq!(plan.workloads.len(), 1);
        assert_eq!(smallest(|_| false), None);
    }
}
