//! `fairlead chaos`: break a cluster under load and judge whether it kept its promises.
//!
//! Exit statuses are in [`STATUSES`], which `--help` prints.
//! Does not: know a fault, a scenario or a guarantee; those live in `chaos-tests`.

mod check;
mod control;
mod controller;
mod doctor;
mod endpoints;
mod external;
mod federation;
mod kubeconfig;
mod list;
mod minimize;
mod minimize_plane;
mod plane;
mod planted;
mod play;
mod report;
mod run;
mod say;

pub(crate) use play::until_interrupted;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use fairlead_chaos_tests::run::{Error, Verdict};

const VIOLATED: u8 = 1;
const USAGE: u8 = 2;
const INCONCLUSIVE: u8 = 3;
const PRECONDITION: u8 = 4;
/// What a shell reports for a process that Ctrl-C has ended.
const INTERRUPTED: u8 = 130;

/// What a script may rely on.
const STATUSES: &str = "\
Exit status:
  0    all checked guarantees held; for a control run, all violations are known bugs of that version
  1    a guarantee was violated; for a control run, a violation was unexpected or a known bug was not found
  2    invalid command line
  3    inconclusive: a fault had no effect, there was too little traffic, or the harness failed
  4    a prerequisite is missing: a target, an endpoint, a privilege or a tool
  130  interrupted by Ctrl-C or SIGTERM, after cleaning up
`check` and `report` exit with the history's verdict, or the worst verdict in a directory. `minimize` exits with 0 if it
found a smaller reproduction, and with 3 if the violation did not recur.";

/// Injects faults into a cluster under load, records a history of client operations, and checks it.
#[derive(Debug, clap::Args)]
#[command(after_help = STATUSES)]
pub(crate) struct Chaos {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Run scenarios or a profile against a target, or check your own store (--endpoints) or cluster (--kubeconfig); each run writes a history and a report.
    #[command(after_help = STATUSES)]
    Run(Box<run::Args>),
    /// Check a recorded history.
    Check(check::Args),
    /// Write HTML, JUnit and JSON reports for a history or a directory of histories.
    Report(report::Args),
    /// Repeat a run from its history, with the same faults at the same times.
    Replay(run::ReplayArgs),
    /// Find the fewest faults, or the fewest history records, that reproduce a violation.
    Minimize(minimize::Args),
    /// Verify that the scenarios detect the bugs planted in a development build's control plane.
    Planted(planted::Args),
    /// List scenarios, profiles, guarantees or faults.
    List(list::Args),
    /// Check which faults this machine supports; with --undo, clean up after killed runs.
    Doctor(doctor::Args),
}

/// Runs the role.
pub(crate) fn run(chaos: &Chaos) -> ExitCode {
    let done = match &chaos.command {
        Command::Run(args) => run::run(args),
        Command::Check(args) => check::run(args),
        Command::Report(args) => report::run(args),
        Command::Replay(args) => run::replay(args),
        Command::Minimize(args) => minimize::run(args),
        Command::Planted(args) => planted::run(args),
        Command::List(args) => list::run(args),
        Command::Doctor(args) => doctor::run(args),
    };
    ExitCode::from(done.unwrap_or_else(|error| failed(&error)))
}

/// Tells why something could not be done; its exit status.
fn failed(error: &anyhow::Error) -> u8 {
    eprintln!("fairlead chaos: {error:#}");
    if let Some(fairlead_plane_run::Error::Precondition(_)) = error.downcast_ref() {
        return PRECONDITION;
    }
    match error.downcast_ref::<Error>() {
        Some(Error::Precondition { .. }) => PRECONDITION,
        Some(_) => INCONCLUSIVE,
        None => error.downcast_ref::<Usage>().map_or(INCONCLUSIVE, |_| USAGE),
    }
}

/// A command line that clap cannot know to be wrong.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Usage(String);

fn status(verdict: Verdict) -> u8 {
    match verdict {
        Verdict::Pass => 0,
        Verdict::Inconclusive => INCONCLUSIVE,
        Verdict::Violated => VIOLATED,
    }
}

/// Where histories, ledgers and fetched targets are unless told otherwise: `$XDG_CACHE_HOME/fairlead/chaos`.
pub(crate) fn cache() -> anyhow::Result<PathBuf> {
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let home = || std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".cache"));
    let cache = cache.filter(|path| path.is_absolute()).or_else(home);
    Ok(cache.context("neither XDG_CACHE_HOME nor HOME is set; use --out")?.join("fairlead/chaos"))
}
