//! `fairlead member`: replacing, repairing and recovering members. Exit status: 0 on success, 1 on failure, 2 for a wrong command line.

pub(super) mod alarms;
pub(super) mod etcdctl;
pub(super) mod location;
mod plan;
mod recover;
mod repair;
mod replace;
mod salvage;
mod standby;
pub(super) mod survey;
mod survivors;

use std::process::ExitCode;

use super::process::{exit_code, runtime};

/// The arguments of `member`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Remove a member, add its successor as a learner, wait until that has caught up, and promote it.
    Replace(Box<replace::Args>),
    /// Set a stopped member's damaged data aside and refill it from its peers; without peers, save what is readable to a backup.
    Repair(Box<repair::Args>),
    /// Compare the survivors of a lost quorum, and print how to continue. Changes nothing.
    Recover(Box<recover::Args>),
    /// Make a stopped learner a cluster of its own,  after the site of its voters is lost.
    PromoteStandby(Box<standby::Args>),
}

pub(crate) fn run(args: &Args) -> ExitCode {
    let result = runtime("member").and_then(|runtime| match &args.command {
        Command::Replace(args) => runtime.block_on(replace::run(args)),
        Command::Repair(args) => runtime.block_on(repair::run(args)),
        Command::Recover(args) => runtime.block_on(recover::run(args)),
        Command::PromoteStandby(args) => standby::run(args, &runtime),
    });
    exit_code(result.map(|()| 0))
}
