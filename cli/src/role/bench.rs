//! `fairlead bench`: ours and a real etcd in turn, in one run; or our apiserver and a real one.
//!
//! `fairlead_bench::command` has its flags and exit statuses.

use std::process::ExitCode;

use fairlead_bench::command;

use super::bench_cluster;

/// Benchmarks the store against etcd, with the same clients and three members each. For the apiserver against kube-apiserver:
/// `fairlead bench --target kube --target kube=PATH`.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<bench_cluster::Command>,
    #[command(flatten)]
    flags: command::Flags,
}

/// Runs the role.
pub(crate) fn run(args: &Args) -> ExitCode {
    args.command.as_ref().map_or_else(|| command::run(&args.flags), bench_cluster::run)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Bench {
        #[command(flatten)]
        args: Args,
    }

    #[test]
    fn the_cluster_benchmark_is_a_subcommand_with_its_own_flags() {
        let is_cluster = |line: &str| Bench::try_parse_from(line.split(' ')).ok().map(|it| it.args.command.is_some());
        assert_eq!(is_cluster("bench"), Some(false));
        assert_eq!(is_cluster("bench --target kube --only cluster"), Some(false));
        assert_eq!(is_cluster("bench cluster --kubernetes bin --only idle --scale 0.1"), Some(true));
        assert_eq!(is_cluster("bench --members 1 cluster --kubernetes bin"), None);
    }
}
