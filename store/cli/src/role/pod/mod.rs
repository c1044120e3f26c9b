//! `etcd pod`: a member in a pod of the Helm chart (`docs/helm.md`). Exit status: 0 on success, 1 on failure, 2 for a wrong
//! command line.
//!
//! Guarantees: only `found`, `restore` and `recover` create a cluster. They are commands and no settings, so nothing that is stored
//! or applied again can repeat them. `run` changes the members only through a quorum, and never when it stops. Nothing here
//! calls the Kubernetes API.

mod auth;
mod decision;
#[cfg(test)]
mod decision_test;
mod founding;
mod observe;
mod prepare;
mod settings;
mod status;
mod supervisor;
mod volume;

use std::process::ExitCode;

use super::process::{exit_code, runtime};
use founding::Origin;
use settings::Settings;

/// The arguments of `pod`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Found an empty cluster. The volumes of all pods must be empty.
    Found(founding::Patience),
    /// Found a cluster from a snapshot or an archive. The volumes of all pods must be empty.
    Restore(founding::Restore),
    /// Found a cluster from this pod's data after a lost quorum. The volumes of the other pods must be empty.
    Recover(founding::Patience),
    /// Print whether this pod's member serves, or what it waits for. This is the readiness probe.
    Status,
    /// Run this pod's member, and join the cluster when its volume is empty. This is the pod's command.
    Run,
    /// Check the settings, and remove the members of pods that are no longer wanted. This is the chart's hook.
    Prepare(prepare::Args),
}

pub(super) fn run(args: &Args) -> ExitCode {
    exit_code(perform(&args.command).map(|()| 0))
}

fn perform(command: &Command) -> anyhow::Result<()> {
    let settings = Settings::read(if let Command::Prepare(args) = command { &args.flags } else { &[] })?;
    match command {
        Command::Found(patience) => founding::run(&settings, Origin::Nothing, patience),
        Command::Restore(args) => founding::run(&settings, Origin::Backup(args), &args.patience),
        Command::Recover(patience) => founding::run(&settings, Origin::OwnData, patience),
        Command::Status => runtime("pod")?.block_on(status::print(&settings)),
        Command::Run => supervisor::run(settings),
        Command::Prepare(args) => runtime("pod")?.block_on(prepare::run(&settings, args)),
    }
}
