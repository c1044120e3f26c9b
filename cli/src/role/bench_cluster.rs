//! `fairlead bench cluster`: the scheduler, the controllers, the node agent and `fairlead dev` beside upstream's programs.
//!
//! The flags, the measurements and the exit status are those of `fairlead_cluster_bench`.

use std::process::ExitCode;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Measure the scheduler, the controllers, the node agent and `fairlead dev` beside upstream's programs.
    Cluster(fairlead_cluster_bench::Args),
}

pub(crate) fn run(Command::Cluster(args): &Command) -> ExitCode {
    fairlead_cluster_bench::run(args)
}
