//! What reviewers take, for metrics: each histogram is looked up once.
//!
//! Source: apiserver `pkg/admission/metrics/metrics.go` (`WithControllerMetrics`, `WithStepMetrics`).

use std::sync::OnceLock;

use prometheus::{Histogram, HistogramVec};
use tokio::time::Instant;

use super::Operation;
use crate::metrics::Admission;

/// When reviewers have their say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// They may change the object.
    Admit,
    /// They judge it.
    Validate,
}

impl Step {
    fn word(self) -> &'static str {
        match self {
            Step::Admit => "admit",
            Step::Validate => "validate",
        }
    }
}

const OPERATIONS: usize = 4;

/// A histogram for each step, operation and outcome.
#[derive(Debug, Default)]
struct Outcomes([OnceLock<Histogram>; 2 * OPERATIONS * 2]);

impl Outcomes {
    /// `name` comes before the other labels, if there is one.
    fn of(&self, family: &HistogramVec, name: Option<&str>, what: (Step, Operation), is_refused: bool) -> &Histogram {
        let (step, operation) = what;
        let at = (step as usize * OPERATIONS + operation as usize) * 2 + usize::from(is_refused);
        self.0[at].get_or_init(|| {
            let rest = [step.word(), operation.word(), if is_refused { "true" } else { "false" }];
            family.with_label_values(&name.into_iter().chain(rest).collect::<Vec<_>>())
        })
    }
}

/// Measures the reviewers of a chain.
#[derive(Debug)]
pub struct Times {
    families: Admission,
    steps: Outcomes,
    /// In the order of the chain.
    plugins: Vec<Outcomes>,
}

impl Times {
    /// For so many reviewers.
    pub fn new(families: Admission, plugins: usize) -> Times {
        Times { families, steps: Outcomes::default(), plugins: (0..plugins).map(|_| Outcomes::default()).collect() }
    }

    /// A step begins.
    pub fn begin(&self, step: Step, operation: Operation) -> Watch<'_> {
        let now = Instant::now();
        Watch { times: self, what: (step, operation), begun: now, lap: now }
    }
}

/// Measures one step.
pub struct Watch<'t> {
    times: &'t Times,
    what: (Step, Operation),
    begun: Instant,
    lap: Instant,
}

impl Watch<'_> {
    /// Like `lap`, and adds the plugin's time to the request's timeline.
    pub fn step(&mut self, at: usize, plugin: &'static str, is_refused: bool) {
        let start = self.lap;
        self.lap(at, plugin, is_refused);
        let name = if self.what.0 == Step::Admit { "mutating admission" } else { "validating admission" };
        crate::timeline::detailed_step(name, plugin.into(), start, self.lap);
    }

    /// The reviewer at this place of the chain has had its say.
    pub fn lap(&mut self, at: usize, name: &str, is_refused: bool) {
        let (now, families) = (Instant::now(), &self.times.families);
        let histogram = self.times.plugins[at].of(&families.plugin_seconds, Some(name), self.what, is_refused);
        histogram.observe((now - self.lap).as_secs_f64());
        self.lap = now;
    }

    /// The step is over.
    pub fn end(self, is_refused: bool) {
        let histogram = self.times.steps.of(&self.times.families.step_seconds, None, self.what, is_refused);
        histogram.observe((self.lap - self.begun).as_secs_f64());
    }
}
