//! The test of one subject: two fault-free runs, then one run for each perturbation.

use std::path::PathBuf;

use fairlead_plane_run::Target;
use futures::StreamExt as _;

use crate::Error;
use crate::compare::Expected;
use crate::explain::Symptom;
use crate::perturbation::{self, Perturbation};
use crate::trial::{self, Stop, Trace, log_path};
use crate::workload::Workload;

/// How often a perturbation is tried until its moment comes.
const ATTEMPTS: usize = 3;
/// The shell's exit statuses for a command that cannot be run.
const NOT_RUNNABLE: [i32; 2] = [126, 127];

/// What to test, and where.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The subject, as a shell command.
    pub command: String,
    /// What is done to the cluster.
    pub workload: Workload,
    /// The programs of the cluster.
    pub target: Target,
    /// Each run leaves its history and the subject's log in a directory below this one.
    pub out: PathBuf,
    /// The directory of the undo ledgers.
    pub ledgers: PathBuf,
    /// How many clusters run at a time.
    pub jobs: usize,
}

/// The result of one perturbation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The subject reached the fault-free states.
    Passed,
    /// The subject passed because it never reads from a cache that can lag.
    Immune,
    /// The subject failed; an explanation in several indented lines.
    Failed(String),
    /// The run says nothing about the subject, and why.
    Inconclusive(String),
}

/// The number of perturbations with each outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Passed or immune.
    pub passed: usize,
    /// Failed.
    pub failed: usize,
    /// Inconclusive.
    pub inconclusive: usize,
}

/// A subject whose fault-free behaviour is known.
#[derive(Debug)]
pub struct Session {
    settings: Settings,
    expected: Expected,
    plan: Vec<Perturbation>,
}

async fn reference(settings: &Settings, name: &str) -> Result<Trace, Error> {
    let directory = settings.out.join(name);
    let log = log_path(&directory);
    match trial::run(settings, &directory, None).await {
        Ok(trace) => Ok(trace),
        Err(Stop::Error(error)) => Err(error),
        Err(Stop::NotExercised) => Err(Error::Inconclusive("a fault-free run ended early".to_owned())),
        Err(Stop::Failed(failure)) => {
            let summary = failure.summary(&settings.workload, &log);
            let message = format!("without any fault, {summary}\nlog: {}", log.display());
            let is_missing = matches!(failure.symptom, Symptom::Exited(status) if status.code().is_some_and(|code| NOT_RUNNABLE.contains(&code)));
            Err(if is_missing { Error::Precondition(message) } else { Error::Inconclusive(message) })
        }
    }
}

impl Session {
    /// Runs the workload twice without faults, and derives the perturbations.
    ///
    /// # Errors
    /// If the workload is rejected, or the subject exits, hangs, never connects or writes nothing.
    pub async fn learn(settings: Settings) -> Result<Session, Error> {
        let (first, second) = (reference(&settings, "reference-1"), reference(&settings, "reference-2"));
        let (first, second) = match settings.jobs {
            0 | 1 => (first.await?, second.await?),
            _ => {
                let (first, second) = tokio::join!(first, second);
                (first?, second?)
            }
        };
        if first.writes.is_empty() {
            let message = "the subject wrote nothing during the workload, so there is nothing to test; if it is slow, add \
                           `wait` steps";
            return Err(Error::Inconclusive(message.to_owned()));
        }
        let mut plan = perturbation::plan(&settings.workload, &first, &second);
        plan.retain(|perturbation| !settings.workload.skip.iter().any(|pattern| perturbation.matches(pattern)));
        Ok(Session { expected: Expected::learn(&first.checkpoints, &second.checkpoints), plan, settings })
    }

    /// The objects that are not fully compared, because their number differed between the fault-free runs.
    pub fn unreliable(&self) -> Vec<String> {
        self.expected.unreliable().map(ToString::to_string).collect()
    }

    /// The perturbations that match one of the patterns; all if there is no pattern.
    ///
    /// # Errors
    /// If a pattern matches none, or none is left.
    pub fn select(&self, patterns: &[String]) -> Result<Vec<&Perturbation>, Error> {
        if let Some(pattern) = patterns.iter().find(|pattern| !self.plan.iter().any(|known| known.matches(pattern))) {
            let known: String = self.plan.iter().map(|known| format!("\n  {known}")).collect();
            return Err(Error::Usage(format!("no perturbation matches {pattern:?}; this subject has:{known}")));
        }
        if self.plan.is_empty() {
            return Err(Error::Inconclusive("no perturbation is left to try".to_owned()));
        }
        let is_selected = |known: &&Perturbation| patterns.is_empty() || patterns.iter().any(|it| known.matches(it));
        Ok(self.plan.iter().filter(is_selected).collect())
    }

    /// The directory of a perturbation's history and log.
    pub fn directory(&self, perturbation: &Perturbation) -> PathBuf {
        self.settings.out.join(perturbation.to_string().replace([':', '/'], "-"))
    }

    /// Tries each perturbation, and reports the outcomes in order.
    pub async fn run(&self, chosen: &[&Perturbation], mut report: impl FnMut(&Perturbation, &Outcome)) -> Summary {
        let trials = futures::stream::iter(chosen).map(|chosen| async move { (chosen, self.try_one(chosen).await) });
        let (mut outcomes, mut summary) = (trials.buffered(self.settings.jobs.max(1)), Summary::default());
        while let Some((perturbation, outcome)) = outcomes.next().await {
            report(perturbation, &outcome);
            match outcome {
                Outcome::Passed | Outcome::Immune => summary.passed += 1,
                Outcome::Failed(_) => summary.failed += 1,
                Outcome::Inconclusive(_) => summary.inconclusive += 1,
            }
        }
        summary
    }

    async fn try_one(&self, perturbation: &Perturbation) -> Outcome {
        let (directory, workload) = (self.directory(perturbation), &self.settings.workload);
        let (log, mut why) = (log_path(&directory), String::new());
        for _ in 0..ATTEMPTS {
            why = match trial::run(&self.settings, &directory, Some((&perturbation.fault, &self.expected))).await {
                Ok(trace) => return if trace.is_immune { Outcome::Immune } else { Outcome::Passed },
                Err(Stop::Failed(failure)) if failure.writes.is_some() => {
                    return Outcome::Failed(failure.explain(perturbation, workload, &log));
                }
                Err(Stop::Failed(failure)) => {
                    let differences = failure.differences.iter().take(3).map(|found| format!("\n    {found}"));
                    let summary = failure.summary(workload, &log) + &differences.collect::<String>();
                    return Outcome::Inconclusive(format!("before the perturbation, {summary}"));
                }
                Err(Stop::NotExercised) => {
                    format!("the write, event or list to perturb did not occur in {ATTEMPTS} attempts")
                }
                Err(Stop::Error(error)) => return Outcome::Inconclusive(error.to_string()),
            };
        }
        Outcome::Inconclusive(why)
    }
}
