//! The figures of the runs, and the targets.

use std::collections::BTreeSet;

use fairlead_bench_report::Machine;
use fairlead_bench_report::text::number;
use serde::Serialize;
/// The runs: small, small and full.
pub(super) const SIDES: [&str; 3] = ["fairlead", "upstream", "fairlead"];
pub(super) const READY: &str = "all pods Ready, s";
pub(super) const P99: &str = "p99 of calls meanwhile, ms";
pub(super) const FAILED_CALLS: &str = "failed calls";
pub(super) const LOST: &str = "nodes lost";
pub(super) const POD_START: &str = "slowest start of a further pod, s";
pub(super) const CPU: &str = "CPU per pod, ms";
pub(super) const MEMORY: &str = "memory per pod, kB";
pub(super) const PLANE: &str = "control plane";

#[derive(Debug, Default, Serialize)]
pub(super) struct Run {
    /// 0 if the run was not asked for.
    pub(super) nodes: usize,
    pub(super) figures: Vec<(String, f64)>,
    /// Why it has not finished. It keeps the figures of its earlier phases.
    pub(super) error: Option<String>,
}

impl Run {
    pub(super) fn record(&mut self, figure: &str, value: f64) {
        eprintln!("  {figure}: {}", number(value));
        self.figures.push((figure.to_owned(), value));
    }

    fn get(&self, figure: &str) -> Option<f64> {
        self.figures.iter().find(|(name, _)| name == figure).map(|(_, value)| *value)
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Table {
    versions: BTreeSet<String>,
    machine: Machine,
    pub(super) runs: [Run; 3],
}

impl Table {
    pub(super) fn new(versions: BTreeSet<String>) -> Table {
        Table { versions, machine: Machine::read(), runs: Default::default() }
    }

    /// The name, the value and the upper bound of each target.
    fn targets(&self) -> Vec<(String, Option<f64>, f64)> {
        let [small, upstream, full] = &self.runs;
        let ratio = |run: &Run, baseline: &Run, figure: &str| Some(run.get(figure)? / baseline.get(figure)?);
        // A call that fails at once would improve the p99.
        let absolute =
            [(READY, 900.0), (P99, 1_000.0), (FAILED_CALLS, 0.0), (LOST, 0.0), (MEMORY, 40.0), (POD_START, 5.0)];
        let mut targets = Vec::from(absolute.map(|(figure, bound)| (figure.to_owned(), full.get(figure), bound)));
        targets.push(("CPU per pod, × the small run's".to_owned(), ratio(full, small, CPU), 1.3));
        for (name, figure) in [("CPU", CPU), ("memory", MEMORY)] {
            targets.push((
                format!("{PLANE}'s {name}, × upstream's"),
                ratio(small, upstream, &format!("{figure}: {PLANE}")),
                0.15,
            ));
        }
        targets
    }

    pub(super) fn markdown(&self) -> String {
        let runs = || SIDES.iter().zip(&self.runs).filter(|(_, run)| run.nodes > 0);
        let row = |first: &str, cell: &dyn Fn(&str, &Run) -> String| {
            format!("| {first} | {} |\n", runs().map(|(side, run)| cell(side, run)).collect::<Vec<_>>().join(" | "))
        };
        let versions = Vec::from_iter(self.versions.clone()).join("; ");
        let mut text =
            format!("{versions}. {} cores, load average {} at the start.\n\n", self.machine.cores, self.machine.load());
        text += &row("figure", &|side, run| format!("{side}, {} nodes", run.nodes));
        text += &row("---", &|_, _| "---:".to_owned());
        for (figure, _) in
            self.runs.iter().map(|run| &run.figures).max_by_key(|figures| figures.len()).into_iter().flatten()
        {
            text += &row(figure, &|_, run| run.get(figure).map(number).unwrap_or_default());
        }
        text += "\n| target | figure | at most | |\n|---|---:|---:|---|\n";
        for (name, value, bound) in self.targets() {
            let verdict = value.map_or("not measured", |value| if value <= bound { "met" } else { "MISSED" });
            text += &format!("| {name} | {} | {bound} | {verdict} |\n", value.map(number).unwrap_or_default());
        }
        text.extend(runs().filter_map(|(side, run)| {
            Some(format!("\nINVALID: {side} with {} nodes: {}", run.nodes, run.error.as_ref()?))
        }));
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_ends_early_meets_no_later_target() {
        let mut table = Table::new(BTreeSet::new());
        table.runs[0] = Run { nodes: 1, figures: vec![(CPU.to_owned(), 2.0)], error: None };
        let figures = vec![(READY.to_owned(), 899.0), (CPU.to_owned(), 3.0), (FAILED_CALLS.to_owned(), 1.0)];
        table.runs[2] = Run { nodes: 10, figures, error: Some("timed out".to_owned()) };
        let text = table.markdown();
        for part in [
            "| 899 | 900 | met |",
            "| failed calls | 1.00 | 0 | MISSED |",
            "| 1.50 | 1.3 | MISSED |",
            "| nodes lost |  | 0 | not measured |",
            "INVALID",
        ] {
            assert!(text.contains(part), "{text}");
        }
    }
}
