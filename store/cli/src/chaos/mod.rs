//! `chaos` for the store: break a cluster under load and judge whether it kept its promises. `fairlead` adds the control plane.
//!
//! Exit statuses are in [`STATUSES`], which `--help` prints.
//! Does not: know a fault, a scenario or a guarantee; those live in `chaos-tests`.

pub mod check;
mod control;
pub mod doctor;
mod endpoints;
pub mod external;
pub mod list;
pub mod minimize;
pub mod play;
pub mod report;
pub mod run;
pub mod say;
pub mod scenarios;
pub mod subject;
pub mod sweep;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use fairlead_chaos_tests::history::is_plane_history;
use fairlead_chaos_tests::program::declare_store;
use fairlead_chaos_tests::run::{Error, Verdict};

use crate::program;

pub const VIOLATED: u8 = 1;
pub const USAGE: u8 = 2;
pub const INCONCLUSIVE: u8 = 3;
pub const PRECONDITION: u8 = 4;
/// What a shell reports for a process that Ctrl-C has ended.
pub const INTERRUPTED: u8 = 130;

/// What a script may rely on.
pub const STATUSES: &str = "\
Exit status:
  0    all checked guarantees held; for a control run, all violations are known bugs of that version
  1    a guarantee was violated; for a control run, a violation was unexpected or a known bug
       was not found
  2    invalid command line
  3    inconclusive: a fault had no effect, there was too little traffic, or the harness failed
  4    a prerequisite is missing: a target, an endpoint, a privilege or a tool
  130  interrupted by Ctrl-C or SIGTERM, after cleaning up
`check` and `report` exit with the history's verdict, or the worst verdict in a directory.
`minimize` exits with 0 if it found a smaller reproduction, and with 3 if no violation recurred.";

/// Injects faults into a store under load, records a history of client operations, and checks it.
#[derive(Debug, clap::Args)]
#[command(after_help = STATUSES)]
pub(crate) struct Chaos {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Run scenarios or a profile against a target, or check your own store (--endpoints) or program; each run writes a report.
    #[command(after_help = STATUSES)]
    Run(Box<run::Args>),
    /// Raise a delay step by step, and report the first level at which each harm appears, for several targets.
    #[command(after_help = sweep::STATUSES)]
    Sweep(sweep::Args),
    /// Check a recorded history.
    Check(check::Args),
    /// Write HTML, JUnit and JSON reports for a history or a directory of histories.
    Report(report::Args),
    /// Repeat a run from its history, with the same faults at the same times.
    Replay(run::ReplayArgs),
    /// Find the fewest faults, or the fewest history records, that reproduce a violation.
    Minimize(minimize::Args),
    /// List scenarios, profiles, guarantees or faults.
    List(list::Args),
    /// Check which faults this machine supports; with --undo, clean up after killed runs.
    Doctor(doctor::Args),
    #[command(hide = true)]
    KeepReplica(subject::KeepArgs),
}

/// Runs the role.
pub(crate) fn run(chaos: &Chaos) -> ExitCode {
    declare_store(program::name());
    let done = match &chaos.command {
        Command::Run(args) => run::run(args),
        Command::Sweep(args) => sweep::run(args, None),
        Command::Check(args) => check::run(args),
        Command::Report(args) => report::run(args),
        Command::Replay(args) => run::replay(args),
        Command::Minimize(args) => minimize::run(args),
        Command::List(args) => list::run(args),
        Command::Doctor(args) => doctor::run(args),
        Command::KeepReplica(args) => subject::keep(args),
    };
    ExitCode::from(done.unwrap_or_else(|error| failed(&error)))
}

/// Tells why something could not be done; its exit status.
pub fn failed(error: &anyhow::Error) -> u8 {
    eprintln!("{} chaos: {error:#}", program::name());
    match error.downcast_ref::<Error>() {
        Some(Error::Precondition { .. }) => PRECONDITION,
        Some(_) => INCONCLUSIVE,
        None => error.downcast_ref::<Usage>().map_or(INCONCLUSIVE, |_| USAGE),
    }
}

/// A command line that clap cannot know to be wrong.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Usage(String);

impl Usage {
    pub fn new(message: impl Into<String>) -> Usage {
        Usage(message.into())
    }
}

fn reject_plane_history(path: &Path) -> Result<(), Usage> {
    match is_plane_history(path) {
        true => Err(Usage(format!("{} is a history of the control plane, which needs `fairlead`", path.display()))),
        false => Ok(()),
    }
}

/// Whether a history in a directory is the control plane's; if so, says that it is skipped. Both programs write to one by default.
fn skip_plane_history(path: &Path) -> bool {
    reject_plane_history(path).inspect_err(|reason| println!("{:8} {reason}", "skipped")).is_err()
}

pub fn status(verdict: Verdict) -> u8 {
    match verdict {
        Verdict::Pass => 0,
        Verdict::Inconclusive => INCONCLUSIVE,
        Verdict::Violated => VIOLATED,
    }
}

/// Where histories, ledgers and fetched targets are unless told otherwise: `$XDG_CACHE_HOME/fairlead/chaos`.
pub fn cache() -> anyhow::Result<PathBuf> {
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let home = || std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".cache"));
    let cache = cache.filter(|path| path.is_absolute()).or_else(home);
    Ok(cache.context("set XDG_CACHE_HOME or HOME, for the suite's cache")?.join("fairlead/chaos"))
}

/// A violation is worse than not knowing, which is worse than nothing.
pub fn worse(a: u8, b: u8) -> u8 {
    let rank = |status: u8| match status {
        0 => 0,
        VIOLATED => 2,
        _ => 1,
    };
    if rank(b) > rank(a) { b } else { a }
}

pub(crate) fn time(text: &str) -> Result<Duration, String> {
    let split = text.len() - text.chars().last().map_or(0, char::len_utf8);
    let seconds = match &text[split..] {
        "s" => 1,
        "m" => 60,
        "h" => 3_600,
        _ => return Err("expected a duration with the unit s, m or h".to_owned()),
    };
    let count: u64 = text[..split].parse().map_err(|_| "expected a duration with the unit s, m or h".to_owned())?;
    count.checked_mul(seconds).map(Duration::from_secs).ok_or_else(|| "the duration is too long".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_seconds_minutes_or_hours() {
        assert_eq!(time("90s"), Ok(Duration::from_secs(90)));
        assert_eq!(time("1h"), Ok(Duration::from_secs(3_600)));
        for wrong in ["", "h", "1", "1d", "-1s"] {
            time(wrong).unwrap_err();
        }
    }

    #[test]
    fn a_violation_outranks_an_unknown_and_an_unknown_a_pass() {
        assert_eq!(worse(worse(0, INCONCLUSIVE), VIOLATED), VIOLATED);
        assert_eq!(worse(VIOLATED, INCONCLUSIVE), VIOLATED);
        assert_eq!(status(Verdict::Pass), 0);
    }
}
