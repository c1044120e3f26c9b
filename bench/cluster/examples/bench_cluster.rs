//! `fairlead bench cluster` without the rest of the binary.
//!
//! Run it with `cargo run --package fairlead-cluster-bench --example bench_cluster -- --fairlead bin/fairlead --kubernetes DIR`.

use std::process::ExitCode;

use clap::Parser;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    args: fairlead_cluster_bench::Args,
}

fn main() -> ExitCode {
    fairlead_cluster_bench::run(&Command::parse().args)
}
