//! `fairlead member`: changes of a running cluster's members. Exit status: 0 on success, 1 on failure, 2 for a wrong command line.

pub(super) mod etcdctl;
mod plan;
mod replace;
pub(super) mod survey;

use std::process::ExitCode;

use super::process::{complain, runtime};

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
}

pub(crate) fn run(args: &Args) -> ExitCode {
    let Command::Replace(args) = &args.command;
    match runtime("member").and_then(|runtime| runtime.block_on(replace::run(args))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            complain(format_args!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}
