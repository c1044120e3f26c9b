//! The test of one subject: two fault-free runs, then one run for each perturbation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use fairlead_plane_run::Target;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use crate::Error;
use crate::compare::Expected;
use crate::explain::{self, Evidence, Failure, Symptom};
use crate::perturbation::{self, Fault, Perturbation};
use crate::report::{Case, Report, Verdict, directory_name, timeline};
use crate::trial::{self, Stop, Trace, log_path};
use crate::workload::Workload;

/// Roughly what a restart and a relist take in a round of stale caches.
const ROUND_OVERHEAD: Duration = Duration::from_millis(2_500);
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

/// How [`Session::run`] proceeds.
#[derive(Clone, Debug, Default)]
pub struct RunOptions {
    /// Whether to stop after the first perturbation, in their order, that fails.
    pub fail_fast: bool,
    /// For the reports: the command that tries one perturbation again, up to its name.
    pub replay: String,
}

/// The result of one perturbation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The subject reached the fault-free states.
    Passed,
    /// The subject passed because it reads consistently, or because nothing that it caches has changed since.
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
    reference: Trace,
    /// How long a fault-free run took.
    duration: Duration,
}

fn fault_free_case(name: &str, verdict: Verdict, error: Option<&Error>) -> Case {
    Case {
        name: name.to_owned(),
        description: "The workload runs without faults.".to_owned(),
        verdict: error.map_or(verdict, |_| Verdict::Inconclusive),
        explanation: error.map(ToString::to_string).unwrap_or_default(),
        ..Case::default()
    }
}

async fn reference(settings: &Settings, name: &str, job: usize) -> Result<(Trace, Duration), Error> {
    let (directory, mut trace, start) = (settings.out.join(name), Trace::default(), Instant::now());
    let log = log_path(&directory);
    let result = match trial::run(settings, &directory, job, None, &mut trace).await {
        Ok(()) => Ok(()),
        Err(Stop::Error(error)) => Err(error),
        Err(Stop::NotExercised(_)) => Err(Error::Inconclusive("a fault-free run ended early".to_owned())),
        Err(Stop::Failed(failure)) => {
            let summary = failure.summary(&settings.workload, &trace, &log);
            let message = format!("without any fault, {summary}\nlog: {}", log.display());
            let is_missing = matches!(failure.symptom, Symptom::Exited(status) if status.code().is_some_and(|code| NOT_RUNNABLE.contains(&code)));
            Err(if is_missing { Error::Precondition(message) } else { Error::Inconclusive(message) })
        }
    };
    let case = fault_free_case(name, Verdict::Passed, result.as_ref().err());
    let case = Case { duration_ms: start.elapsed().as_millis() as u64, timeline: timeline(&trace), ..case };
    result.and(Report::new(&settings.command, vec![case]).write(&directory))?;
    Ok((trace, start.elapsed()))
}

impl Session {
    /// Runs the workload twice without faults, and derives the perturbations.
    ///
    /// # Errors
    /// If the workload is rejected, or the subject exits, hangs, never connects or writes nothing.
    pub async fn learn(settings: Settings) -> Result<Session, Error> {
        if settings.jobs > 1 && settings.workload.webhook_port.is_some() {
            return Err(Error::Usage("a workload with `webhookPort` can run only with one job".to_owned()));
        }
        let report = |error: Option<&Error>| {
            Report::new(&settings.command, vec![fault_free_case("reference", Verdict::NotTried, error)])
                .write(&settings.out)
        };
        // The report of an earlier run must not pass for this one's.
        report(None)?;
        let learned = Session::run_references(settings.clone()).await;
        report(learned.as_ref().err())?;
        learned
    }

    async fn run_references(settings: Settings) -> Result<Session, Error> {
        let first = reference(&settings, "reference-1", 1);
        let second = reference(&settings, "reference-2", settings.jobs.clamp(1, 2));
        let ((first, _), (second, duration)) = match settings.jobs {
            0 | 1 => (first.await?, second.await?),
            _ => {
                let (first, second) = tokio::join!(first, second);
                (first?, second?)
            }
        };
        if first.writes.is_empty() {
            let message = "the subject wrote nothing during the workload, so there is nothing to test; if it is slow, add \
                           `wait` steps";
            let denied: String = explain::denied(&first).iter().map(|request| format!("\n  {request}")).collect();
            return Err(Error::Inconclusive(format!("{message}{denied}")));
        }
        let mut plan = perturbation::plan(&settings.workload, &first, &second);
        plan.retain(|perturbation| !settings.workload.skip.iter().any(|pattern| perturbation.matches(pattern)));
        let expected = Expected::learn(&first.checkpoints, &second.checkpoints);
        Ok(Session { expected, plan, settings, reference: first, duration })
    }

    /// The subject's requests that were forbidden in a fault-free run.
    pub fn denied(&self) -> Vec<String> {
        explain::denied(&self.reference)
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
        self.settings.out.join(directory_name(&perturbation.to_string()))
    }

    fn cost(&self, perturbation: &Perturbation) -> Duration {
        let caches: BTreeSet<_> = self.reference.events.iter().filter(|it| it.0 > 0).map(|it| &it.1).collect();
        let rounds = if matches!(perturbation.fault, Fault::Stale(..)) { (caches.len() * 2).max(2) - 1 } else { 0 };
        self.duration + (ROUND_OVERHEAD + self.settings.workload.settle * 2) * rounds as u32
    }

    /// Roughly how long these perturbations will take, going by the fault-free runs.
    pub fn estimate(&self, chosen: &[&Perturbation]) -> Duration {
        let jobs = self.settings.jobs.min(chosen.len()).max(1);
        chosen.iter().map(|perturbation| self.cost(perturbation)).sum::<Duration>() / jobs as u32
    }

    /// Tries the perturbations, and passes each outcome to `progress`, in order, with an estimate of the time left.
    ///
    /// The report in [`Settings::out`] is kept current as far as it can be written; [`Report::write`] says if it cannot.
    pub async fn run(
        &self,
        chosen: &[&Perturbation],
        options: &RunOptions,
        mut progress: impl FnMut(&Perturbation, &Outcome, Duration),
    ) -> Report {
        let mut report = Report::new(&self.settings.command, chosen.iter().map(|it| untried(it, options)).collect());
        let start = |index: usize, job| async move { (index, job, self.try_one(chosen[index], job, options).await) };
        let mut waiting = 0..chosen.len();
        let mut running: FuturesUnordered<_> =
            (1..=self.settings.jobs.max(1)).zip(&mut waiting).map(|(job, index)| start(index, job)).collect();
        let (mut outcomes, mut reported, mut spent, mut estimated) = (BTreeMap::new(), 0, 0.0, 0.0);
        while let Some((index, job, (outcome, mut case))) = running.next().await {
            spent += case.duration_ms as f64 / 1e3;
            estimated += self.cost(chosen[index]).as_secs_f64();
            match case.verdict {
                // Its own report has the timeline.
                Verdict::Passed => case.timeline = Vec::new(),
                Verdict::Failed if options.fail_fast => waiting = 0..0,
                _ => {}
            }
            running.extend(waiting.next().map(|index| start(index, job)));
            outcomes.insert(index, (outcome, case));
            while let Some((outcome, case)) = outcomes.remove(&reported) {
                report.cases[reported] = case;
                report.write(&self.settings.out).ok();
                let left = (reported + 1..chosen.len()).filter(|index| !outcomes.contains_key(index));
                let left = self.estimate(&Vec::from_iter(left.map(|index| chosen[index])));
                progress(chosen[reported], &outcome, left.mul_f64(spent / estimated));
                if options.fail_fast && matches!(outcome, Outcome::Failed(_)) {
                    return report;
                }
                reported += 1;
            }
        }
        report
    }

    async fn try_one(&self, perturbation: &Perturbation, job: usize, options: &RunOptions) -> (Outcome, Case) {
        let (start, mut case) = (Instant::now(), untried(perturbation, options));
        let (result, trace) = self.exercise(perturbation, job).await;
        let mut outcome = match result {
            Ok(()) if trace.is_immune => Outcome::Immune,
            Ok(()) => Outcome::Passed,
            Err(Stop::Failed(failure)) => {
                case.differences = failure.differences.iter().map(ToString::to_string).collect();
                self.blame(perturbation, &failure, &trace)
            }
            Err(Stop::NotExercised(_)) => {
                Outcome::Inconclusive(format!("the request or event to perturb did not occur in {ATTEMPTS} attempts"))
            }
            Err(Stop::Error(error)) => Outcome::Inconclusive(error.to_string()),
        };
        (case.verdict, case.explanation) = verdict(&outcome);
        (case.duration_ms, case.timeline) = (start.elapsed().as_millis() as u64, timeline(&trace));
        let written = Report::new(&self.settings.command, vec![case.clone()]).write(&self.directory(perturbation));
        if let (Err(error), Verdict::Passed) = (written, case.verdict) {
            outcome = Outcome::Inconclusive(error.to_string());
            (case.verdict, case.explanation) = verdict(&outcome);
        }
        (outcome, case)
    }

    /// Runs the workload until the perturbation has been applied in one run. A run with a verdict is never repeated.
    async fn exercise(&self, perturbation: &Perturbation, job: usize) -> (Result<(), Stop>, Trace) {
        let (directory, mut fault, mut attempts) = (self.directory(perturbation), perturbation.fault.clone(), 1);
        loop {
            let mut trace = Trace::default();
            let result = trial::run(&self.settings, &directory, job, Some((&fault, &self.expected)), &mut trace).await;
            match result {
                Err(Stop::NotExercised(count)) if fault.limit_to(count) => {}
                Err(Stop::NotExercised(_)) if attempts < ATTEMPTS => attempts += 1,
                result => return (result, trace),
            }
        }
    }

    fn blame(&self, perturbation: &Perturbation, failure: &Failure, trace: &Trace) -> Outcome {
        let (workload, log) = (&self.settings.workload, &log_path(&self.directory(perturbation)));
        if trace.perturbed_since.is_some() {
            let evidence = Evidence { workload, expected: &self.expected, reference: &self.reference, trace, log };
            return Outcome::Failed(failure.explain(perturbation, &evidence));
        }
        let differences: String = failure.differences.iter().take(3).map(|found| format!("\n    {found}")).collect();
        Outcome::Inconclusive(format!(
            "before the perturbation, {}{differences}",
            failure.summary(workload, trace, log)
        ))
    }
}

fn untried(perturbation: &Perturbation, options: &RunOptions) -> Case {
    let (name, description) = (perturbation.to_string(), perturbation.description().to_owned());
    Case { replay: format!("{} {name}", options.replay), name, description, ..Case::default() }
}

fn verdict(outcome: &Outcome) -> (Verdict, String) {
    match outcome {
        Outcome::Passed | Outcome::Immune => (Verdict::Passed, String::new()),
        Outcome::Failed(explanation) => (Verdict::Failed, explanation.clone()),
        Outcome::Inconclusive(why) => (Verdict::Inconclusive, why.clone()),
    }
}
