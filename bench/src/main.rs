//! `store-bench`: the store's benchmark as a program that builds without Kubernetes. `make bench-store` runs it.

use std::process::ExitCode;

use clap::Parser;
use fairlead_bench::{command, large};

/// Benchmarks the store against etcd, with the same clients. It takes the flags of `fairlead bench`.
#[derive(Parser)]
#[command(name = "store-bench", args_conflicts_with_subcommands = true)]
struct Program {
    #[command(flatten)]
    flags: command::Flags,
    #[command(subcommand)]
    subcommand: Option<Subcommand>,
}

#[derive(clap::Subcommand)]
enum Subcommand {
    /// Write, update or read generated pods on a running member. `make large` uses it.
    Pods(large::Flags),
}

fn main() -> ExitCode {
    let program = Program::parse();
    match &program.subcommand {
        Some(Subcommand::Pods(flags)) => large::run(flags),
        None => command::run(&program.flags),
    }
}
