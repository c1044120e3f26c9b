//! The figures of all rounds, and their table with ratios and targets. No I/O.

use std::collections::BTreeMap;

use clap::ValueEnum as _;
use fairlead_bench_report::{Machine, median};
use serde::Serialize;

use super::Fault;
use super::outage::Route;

/// What one fault cost.
#[derive(Default, Serialize)]
pub(super) struct Round {
    /// The longest time without an acknowledged write, or without a controller's work.
    pub(super) gap_seconds: f64,
    /// The longest write, successful or not.
    pub(super) slowest_seconds: f64,
    pub(super) watch_delay_seconds: f64,
    pub(super) writes: usize,
    /// The number of failed writes for each message.
    pub(super) errors: BTreeMap<String, usize>,
    /// After a power loss, for how long requests have failed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) outage_seconds: BTreeMap<Route, f64>,
}

/// One side of a row. It has rounds only if it is neither absent nor invalid.
#[derive(Default, Serialize)]
pub(super) struct Run {
    pub(super) rounds: Vec<Round>,
    pub(super) absent: Option<&'static str>,
    pub(super) error: Option<String>,
}

#[derive(Serialize)]
pub(super) struct Row {
    pub(super) fault: Fault,
    pub(super) fairlead: Run,
    pub(super) upstream: Run,
}

#[derive(Serialize)]
pub(super) struct Table {
    machine: Machine,
    versions: Vec<String>,
    repetitions: u16,
    pub(super) rows: Vec<Row>,
}

#[derive(Clone, Copy, PartialEq)]
enum Figure {
    Gap,
    Failed,
    Slowest,
    WatchDelay,
    Outage(Route),
}

#[derive(Clone, Copy)]
enum Target {
    None,
    Zero,
    Seconds(f64),
    Ratio(f64),
}

impl Figure {
    fn name(self) -> &'static str {
        match self {
            Figure::Gap => "median gap",
            Figure::Failed => "failed writes",
            Figure::Slowest => "slowest write",
            Figure::WatchDelay => "median watch delay",
            Figure::Outage(Route::Service) => "requests to a Service fail for",
            Figure::Outage(Route::Ingress) => "requests to an Ingress fail for",
            Figure::Outage(Route::LoadBalancer) => "a load balancer's address is dead for",
            Figure::Outage(Route::Api) => "pods' calls to the API fail for",
            Figure::Outage(Route::Udp) => "a UDP client with a fixed port gets no response for",
            Figure::Outage(Route::KeepAlive) => "a client on a kept-alive connection waits for",
            Figure::Outage(Route::TwoNodes) => "in a cluster of two, requests fail for",
        }
    }

    fn of(self, run: &Run) -> Option<f64> {
        let each = |figure: fn(&Round) -> f64| run.rounds.iter().map(figure).collect::<Vec<_>>();
        match self {
            Figure::Gap => median(&each(|it| it.gap_seconds)),
            Figure::Failed => each(|it| it.errors.values().sum::<usize>() as f64).into_iter().reduce(|a, b| a + b),
            Figure::Slowest => each(|it| it.slowest_seconds).into_iter().reduce(f64::max),
            Figure::WatchDelay => median(&each(|it| it.watch_delay_seconds)),
            Figure::Outage(route) => {
                run.rounds.iter().filter_map(|it| it.outage_seconds.get(&route).copied()).reduce(f64::max)
            }
        }
    }

    fn cell(self, run: &Run) -> String {
        match self.of(run) {
            None => run.absent.unwrap_or("invalid").to_owned(),
            Some(failed) if self == Figure::Failed => {
                format!("{failed} of {}", run.rounds.iter().map(|round| round.writes).sum::<usize>())
            }
            Some(seconds) if seconds < 1.0 => format!("{:.0} ms", seconds * 1e3),
            Some(seconds) => format!("{seconds:.2} s"),
        }
    }
}

impl Fault {
    fn name(self) -> String {
        self.to_possible_value().expect("no fault is hidden").get_name().to_owned()
    }

    fn lines(self) -> Vec<(Figure, Target)> {
        let of_writes = |gap, slowest| {
            let watch = (Figure::WatchDelay, Target::None);
            vec![(Figure::Gap, gap), (Figure::Failed, Target::Zero), (Figure::Slowest, slowest), watch]
        };
        match self {
            Fault::StoreKill => of_writes(Target::Ratio(0.1), Target::None),
            Fault::StorePause => of_writes(Target::Ratio(1.0), Target::None),
            Fault::StoreRestart => of_writes(Target::None, Target::None),
            Fault::ApiStoreKill => of_writes(Target::None, Target::Seconds(0.5)),
            Fault::ControllersKill => vec![(Figure::Gap, Target::Seconds(2.0))],
            Fault::ControllersStop => vec![(Figure::Gap, Target::Seconds(0.3))],
            Fault::ServerPowerLoss => {
                let bounded =
                    [Route::Service, Route::Ingress, Route::LoadBalancer, Route::Api, Route::Udp, Route::TwoNodes];
                let bounded = bounded.map(|route| (Figure::Outage(route), Target::Seconds(5.0)));
                bounded.into_iter().chain([(Figure::Outage(Route::KeepAlive), Target::None)]).collect()
            }
        }
    }
}

impl Row {
    pub(super) fn markdown(&self) -> String {
        let line = |(figure, target): (Figure, Target)| {
            let (ours, theirs) = (figure.of(&self.fairlead), figure.of(&self.upstream));
            let ratio = ours.zip(theirs).filter(|(_, theirs)| *theirs > 0.0).map(|(ours, theirs)| ours / theirs);
            let (target, is_met) = match target {
                Target::None => (String::new(), None),
                Target::Zero => ("0".to_owned(), ours.map(|ours| ours == 0.0)),
                Target::Seconds(bound) => (format!("≤ {bound} s"), ours.map(|ours| ours <= bound)),
                Target::Ratio(bound) => (format!("≤ {bound} ×"), ratio.map(|ratio| ratio <= bound)),
            };
            format!(
                "| {} | {} | {} | {} | {} | {target}{} |",
                self.fault.name(),
                figure.name(),
                figure.cell(&self.fairlead),
                figure.cell(&self.upstream),
                ratio.map(|ratio| format!("{ratio:.3}")).unwrap_or_default(),
                is_met.map_or("", |is_met| if is_met { ", met" } else { ", **missed**" }),
            )
        };
        self.fault.lines().into_iter().map(line).collect::<Vec<_>>().join("\n")
    }
}

impl Table {
    pub(super) fn new(versions: Vec<String>, repetitions: u16) -> Table {
        Table { machine: Machine::read(), versions, repetitions, rows: Vec::new() }
    }

    pub(super) fn heading(&self) -> String {
        format!(
            "{}. {} cores, load average {}. Repetitions: {}.\n\n\
             | fault | figure | Fairlead | upstream | ratio | target |\n|---|---|---:|---:|---:|---|",
            self.versions.join("; "),
            self.machine.cores,
            self.machine.load(),
            self.repetitions,
        )
    }

    /// Why runs are invalid.
    pub(super) fn errors(&self) -> String {
        let mut text = String::new();
        for row in &self.rows {
            for (side, run) in [("Fairlead", &row.fairlead), ("upstream", &row.upstream)] {
                text.extend(run.error.iter().map(|error| format!("\n{}, {side}: {error}\n", row.fault.name())));
            }
        }
        text
    }

    pub(super) fn markdown(&self) -> String {
        let rows: String = self.rows.iter().map(|row| row.markdown() + "\n").collect();
        format!("{}\n{rows}{}", self.heading(), self.errors())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_ratios_and_verdicts_only_where_both_figures_exist() {
        let run = |gaps: [f64; 3], failed| {
            let errors = BTreeMap::from([("timed out".to_owned(), failed)]);
            let round = |gap_seconds| Round { gap_seconds, writes: 10, errors: errors.clone(), ..Round::default() };
            Run { rounds: gaps.map(round).into(), ..Run::default() }
        };
        let lines = |upstream| {
            let text = Row { fault: Fault::StoreKill, fairlead: run([0.1, 9.0, 0.05], 1), upstream }.markdown();
            text.lines().take(2).map(str::to_owned).collect::<Vec<_>>()
        };
        let both = [
            "| store-kill | median gap | 100 ms | 2.00 s | 0.050 | ≤ 0.1 ×, met |",
            "| store-kill | failed writes | 3 of 30 | 12 of 30 | 0.250 | 0, **missed** |",
        ];
        assert_eq!(lines(run([1.0, 2.0, 3.0], 4)), both);
        let absent = Run { absent: Some("no etcd"), ..Run::default() };
        assert_eq!(lines(absent)[0], "| store-kill | median gap | 100 ms | no etcd |  | ≤ 0.1 × |");
    }
}
