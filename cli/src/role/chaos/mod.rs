//! `fairlead chaos`: the store's command of that name, with the scenarios and histories of the control plane added.

mod controller;
mod federation;
mod kubeconfig;
mod list;
mod minimize;
mod plane;
mod planted;
mod report;
mod run;
mod sweep;

use std::process::ExitCode;

use fairlead_chaos_tests::history::is_plane_history;
use fairlead_plane_run::Error;
use fairlead_store_cli::chaos::{self as store, PRECONDITION, STATUSES};

/// Injects faults into a cluster under load, records a history of client operations, and checks it.
#[derive(Debug, clap::Args)]
#[command(after_help = STATUSES)]
pub(crate) struct Chaos {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Run scenarios or a profile against a target, or check your own store (--endpoints), cluster (--kubeconfig), operator or program; each run writes a report.
    #[command(after_help = STATUSES)]
    Run(Box<run::Args>),
    /// Raise a delay step by step, and report the first level at which each harm appears, for several targets.
    #[command(after_help = store::sweep::STATUSES, mut_args(sweep::with_plane_help))]
    Sweep(store::sweep::Args),
    /// Check a recorded history.
    Check(store::check::Args),
    /// Write HTML, JUnit and JSON reports for a history, a directory of histories, or the output of `run controller`.
    #[command(mut_arg("path", |arg| arg.help("A history file, a directory of histories, or the output of `run controller`")))]
    Report(store::report::Args),
    /// Repeat a run from its history, with the same faults at the same times.
    Replay(store::run::ReplayArgs),
    /// Find the fewest faults, or the fewest history records, that reproduce a violation.
    Minimize(store::minimize::Args),
    /// Verify that the scenarios detect the bugs planted in a development build's control plane.
    Planted(planted::Args),
    /// List scenarios, profiles, guarantees or faults.
    List(store::list::Args),
    /// Check which faults this machine supports; with --undo, clean up after killed runs.
    Doctor(store::doctor::Args),
    #[command(hide = true)]
    KeepReplica(store::subject::KeepArgs),
}

/// Runs the role.
pub(crate) fn run(chaos: &Chaos) -> ExitCode {
    let done = match &chaos.command {
        Command::Run(args) => run::run(args),
        Command::Sweep(args) => sweep::run(args),
        Command::Check(args) if is_plane_history(&args.history) => plane::check(&args.history),
        Command::Check(args) => store::check::run(args),
        Command::Report(args) => report::run(args),
        Command::Replay(args) => run::replay(args),
        Command::Minimize(args) => minimize::run(args),
        Command::Planted(args) => planted::run(args),
        Command::List(args) => list::run(args),
        Command::Doctor(args) => store::doctor::run(args),
        Command::KeepReplica(args) => store::subject::keep(args),
    };
    ExitCode::from(done.unwrap_or_else(|error| failed(&error)))
}

/// Prints an error, and returns its exit status.
fn failed(error: &anyhow::Error) -> u8 {
    let status = store::failed(error);
    if let Some(Error::Precondition(_)) = error.downcast_ref() { PRECONDITION } else { status }
}
