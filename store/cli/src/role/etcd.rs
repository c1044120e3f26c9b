//! The command line of `etcd`: a member with etcd's flags, unless the first argument names a command.
//!
//! `etcd store FLAGS` is `etcd FLAGS`, so that a script or the chaos suite can call either binary with the same arguments.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand as _};

use super::process::print;
use super::version::{self, Version};
use super::{Tool, store};
use crate::{chaos, demo, etcd_flags, help, program};

#[derive(Debug, Parser)]
#[command(name = "etcd")]
enum Command {
    #[command(flatten)]
    Tool(Box<Tool>),
    /// Run three members on this machine, with a prompt for injecting faults.
    Demo(demo::Args),
    /// Inject faults into a store under load and check its guarantees.
    Chaos(chaos::Chaos),
    /// Found a cluster or run a member in a pod of the Helm chart.
    Pod(super::pod::Args),
    /// Print the version, the commit, the API levels, and the format versions.
    Version(version::Args),
}

/// Runs the command line `args`, which lacks the program's name.
pub fn run(args: Vec<OsString>, versions: &Version) -> ExitCode {
    match args.first().and_then(|first| first.to_str()) {
        Some("store") => store::run(args[1..].to_vec()),
        Some("--help" | "-help" | "-h" | "--h") => print(&usage(&program::name())),
        Some(first) if Command::has_subcommand(first) => {
            let program = program::name();
            let args: Vec<_> = std::iter::once(OsString::from(&program)).chain(args).collect();
            match help::parse::<Command>(&args, |root| with_help(root, &program)) {
                Command::Tool(tool) => tool.run(),
                Command::Demo(args) => demo::run(&args, Box::new(demo::StoreAlone)),
                Command::Chaos(args) => chaos::run(&args),
                Command::Pod(args) => super::pod::run(&args),
                Command::Version(args) => version::run(&args, versions),
            }
        }
        _ => store::run(args),
    }
}

fn with_help(root: clap::Command, program: &str) -> clap::Command {
    help::lay_out(root, program, &help::STORE_GROUPS, help::STORE_EXAMPLES)
}

/// The help of a member, with the list of commands.
fn usage(program: &str) -> String {
    let commands = help::list_commands(&Command::command(), &help::STORE_GROUPS);
    let commands = format!("  etcd COMMAND\n    Run one of the commands below; each has its own --help.\n\n{commands}");
    etcd_flags::usage_with_commands(program, &commands)
}

#[cfg(test)]
#[path = "etcd_test.rs"]
mod tests;
