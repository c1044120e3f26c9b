//! Figures, ratios and verdicts. The JSON report is these types.

use fairlead_bench_report::{Bound, Machine, Verdict};
use serde::Serialize;

#[derive(Debug, Serialize)]
pub(crate) struct Row {
    /// With its unit.
    figure: &'static str,
    fairlead: f64,
    /// What it is compared with.
    baseline_name: &'static str,
    baseline: f64,
    ratio: f64,
    target: Option<Bound>,
    is_met: Option<bool>,
}

impl Row {
    pub(crate) fn new(
        figure: &'static str,
        fairlead: f64,
        (baseline_name, baseline): (&'static str, f64),
        target: impl Into<Option<Bound>>,
    ) -> Row {
        let (ratio, target) = (fairlead / baseline, target.into());
        // A figure of zero means that nothing was measured.
        let is_met = target.map(|target| target.verdict(Some(ratio)) == Verdict::Met && ratio.is_normal());
        Row { figure, fairlead, baseline_name, baseline, ratio, target, is_met }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Measured {
    /// The workload, its size and the versions of the programs.
    pub(crate) description: String,
    pub(crate) rows: Vec<Row>,
}

impl Measured {
    pub(crate) fn markdown(&self) -> String {
        let line = |Row { figure, fairlead, baseline_name, baseline, ratio, target, is_met }: &Row| {
            let verdict = if *is_met == Some(true) { "met" } else { "MISSED" };
            let target = target.map(|target| format!("{target} {verdict}")).unwrap_or_default();
            format!("| {figure} | {fairlead:.1} | {baseline:.1} ({baseline_name}) | {ratio:.3} | {target} |\n")
        };
        let rows: String = self.rows.iter().map(line).collect();
        format!(
            "{}\n\n| figure | fairlead | baseline | ratio | target |\n|---|---:|---:|---:|---|\n{rows}",
            self.description
        )
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Report {
    pub(crate) machine: String,
    pub(crate) workloads: Vec<Measured>,
}

impl Report {
    pub(crate) fn new() -> Report {
        let machine = Machine::read();
        let machine =
            format!("{} cores, Linux {}, load average {} at the start.", machine.cores, machine.kernel, machine.load());
        Report { machine, workloads: Vec::new() }
    }

    pub(crate) fn markdown(&self) -> String {
        self.workloads.iter().fold(format!("{}\n", self.machine), |text, measured| text + "\n" + &measured.markdown())
    }
}

/// NaN if there are no values.
pub(crate) fn median(values: Vec<f64>) -> f64 {
    fairlead_bench_report::median(&values).unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_is_met_up_to_its_bound_and_only_by_real_figures() {
        let is_met = |(ours, baseline)| Row::new("CPU", ours, ("other", baseline), Bound::AtMost(0.2)).is_met;
        let figures = [(20.0, 100.0), (20.1, 100.0), (0.0, 100.0), (1.0, 0.0), (median(Vec::new()), 1.0)];
        assert_eq!(figures.map(is_met), [true, false, false, false, false].map(Some));
        let is_met = |baseline| Row::new("rate", 8.0, ("other", baseline), Bound::AtLeast(0.8)).is_met;
        assert_eq!([10.0, 10.1, 0.0].map(is_met), [true, false, false].map(Some));
        assert_eq!([median(vec![9.0, 1.0, 2.0]), median(vec![9.0, 1.0, 2.0, 4.0])], [2.0, 3.0]);
    }
}
