//! `store-bench`: the store's benchmark as a program that builds without Kubernetes. `make bench-store` runs it.

use std::process::ExitCode;

use clap::Parser;
use fairlead_bench::command;

/// Benchmarks the store against etcd, with the same clients. It takes the flags of `fairlead bench`.
#[derive(Parser)]
#[command(name = "store-bench")]
struct Program {
    #[command(flatten)]
    flags: command::Flags,
}

fn main() -> ExitCode {
    command::run(&Program::parse().flags)
}
