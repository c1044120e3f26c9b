//! `fairlead bench cluster` and `fairlead bench net`: the cluster's components beside upstream's programs.
//!
//! The flags, the measurements and the exit status are those of `fairlead_cluster_bench` and `fairlead_net_bench`.

use std::process::ExitCode;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Measure the scheduler, the controllers, the node agent and `fairlead dev` beside upstream's programs.
    Cluster(fairlead_cluster_bench::Args),
    /// Measure a whole cluster of 5,000 fake nodes and 150,000 pods.
    Envelope(fairlead_cluster_bench::envelope::Args),
    /// Measure what clients notice when a leader is killed, paused, stopped or loses power, beside etcd and Kubernetes.
    Failover(fairlead_cluster_bench::failover::Args),
    /// Measure a federation's hub with 100 simulated members and 1,000 Deployments, and with a tenth of that.
    Federation(fairlead_cluster_bench::federation::Args),
    /// Measure the node's network components beside their usual counterparts. Needs root.
    Net(fairlead_net_bench::Args),
    /// Measure log shipping beside rsyslog.
    Logs(fairlead_logs_bench::Args),
}

pub(crate) fn run(command: &Command) -> ExitCode {
    match command {
        Command::Cluster(args) => fairlead_cluster_bench::run(args),
        Command::Envelope(args) => fairlead_cluster_bench::envelope::run(args),
        Command::Failover(args) => fairlead_cluster_bench::failover::run(args),
        Command::Federation(args) => fairlead_cluster_bench::federation::run(args),
        Command::Net(args) => fairlead_net_bench::run(args),
        Command::Logs(args) => fairlead_logs_bench::run(args),
    }
}
