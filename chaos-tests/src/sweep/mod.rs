//! Raises one condition until a cluster is harmed, for several targets.
//!
//! ```text
//! condition, harm ─▶ search ─▶ level ─▶ a run on a new cluster ─▶ trial ─▶ journal ─▶ table
//!                      ▲──────────────────────────────────────────────────────┘
//! ```
//! The journal is the only state, so a sweep resumes by repeating its search. A trial is an ordinary run, with a history, the
//! checkers and a report. The control plane's trials are in `fairlead-plane-run`.

mod condition;
mod flags;
mod holders;
mod journal;
mod search;
mod store;
mod table;

use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use futures::future::LocalBoxFuture;

pub use condition::{Condition, Harm, Layer};
pub use flags::Flags;
pub use journal::{Journal, Observed, Point, fingerprint};
pub use store::StoreSubject;
pub use table::Table;

use journal::Trial;
use search::Search;

/// Begins the scenario's name in a trial of the store, whose history has no plan to replay.
pub(crate) const SCENARIO_PREFIX: &str = "sweep-";
/// No trial of a target begins later than this after its first.
const TIME_MAX: Duration = Duration::from_secs(43 * 60);
/// Failures of the harness in a row at one point, after which a condition is given up.
const ATTEMPTS_MAX: usize = 2;

/// A target, with the flags that the user has given it.
pub trait Subject {
    /// Its name in the table and in the names of files.
    fn name(&self) -> &str;

    /// Its versions, for the table.
    fn version(&self) -> String;

    /// Differs whenever a program or a flag does. Trials under another identity are not resumed.
    fn identity(&self) -> String;

    /// Runs one trial. Its files in `directory` begin with `stem`. An error means that the trial proves nothing.
    fn trial<'a>(
        &'a self,
        point: Point,
        directory: &'a Path,
        stem: &'a str,
    ) -> LocalBoxFuture<'a, anyhow::Result<Observed>>;
}

/// Runs the trials that `journal` lacks for these conditions, and shows a line for each. Returns why any are still lacking.
///
/// # Errors
/// If the journal cannot be written.
pub async fn run(
    subject: &dyn Subject,
    conditions: &[Condition],
    journal: &mut Journal,
    show: &dyn Fn(&str),
) -> anyhow::Result<Vec<anyhow::Error>> {
    let (deadline, mut failures) = (Instant::now() + TIME_MAX, Vec::new());
    for &condition in conditions {
        let mut attempts = 0;
        while let Some(point) = next(condition, journal.trials()) {
            if Instant::now() > deadline {
                failures.push(anyhow::anyhow!("{} has used its time; run the command again to resume", subject.name()));
                return Ok(failures);
            }
            let number = journal.next_number(point);
            let stem = format!("{}-{}-{number}", subject.name(), point.file_name());
            let (begun, directory) = (Instant::now(), journal.directory().to_owned());
            match subject.trial(point, &directory, &stem).await {
                Ok(observed) => {
                    show(&progress(subject.name(), point, &observed, begun.elapsed()));
                    journal.add(Trial { point, observed })?;
                    attempts = 0;
                }
                Err(error) if attempts + 1 < ATTEMPTS_MAX => {
                    show(&format!("{}  {point}: proves nothing, and is repeated: {error:#}", subject.name()));
                    attempts += 1;
                }
                Err(error) => {
                    failures.push(error.context(format!("{}, {point}", subject.name())));
                    break;
                }
            }
        }
    }
    Ok(failures)
}

fn next(condition: Condition, trials: &[Trial]) -> Option<Point> {
    condition.harms().iter().find_map(|&harm| match search::search(condition, harm, trials) {
        Search::Try(point) => Some(point),
        Search::First(_) | Search::Never => None,
    })
}

fn progress(target: &str, point: Point, observed: &Observed, took: Duration) -> String {
    let mut line = format!("{target}  {point}");
    if let Some(measured) = observed.measured {
        write!(line, " (measured {})", point.condition.level(measured)).expect("a string grows");
    }
    let harms: Vec<&str> = observed.harms.iter().map(|harm| harm.describe()).collect();
    let harms = if harms.is_empty() { "no harm".to_owned() } else { harms.join("; ") };
    let violated: String = observed.violated.iter().map(|it| format!("; VIOLATED {it}")).collect();
    format!("{line}: {harms}{violated}  [{} s]", took.as_secs())
}

#[cfg(test)]
mod sweep_test;
