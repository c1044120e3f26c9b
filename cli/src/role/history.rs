//! `fairlead history`: who changed an object, and how.

use std::process::ExitCode;

use fairlead_inspect::{Flags, history};

use super::report::{self, Output};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The object, such as deployment/web. It may have been deleted.
    #[arg(value_name = "KIND/NAME", num_args = 1..=2, required = true)]
    object: Vec<String>,
    /// Show this many of the latest changes.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=20_000))]
    limit: u16,
    /// Name the changed fields, without diffs.
    #[arg(long)]
    no_diff: bool,
    /// Also show the diffs of creations, deletions and statuses.
    #[arg(short, long)]
    verbose: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    cluster: Flags,
}

pub(crate) fn run(args: &Args) -> ExitCode {
    report::run("history", async {
        let session = args.cluster.session()?;
        let target = session.target(&args.object).await?;
        let history = history::object(&session, &target, args.limit.into(), !args.no_diff).await?;
        args.output.print(&history, || history.text(args.verbose))?;
        Ok(ExitCode::SUCCESS)
    })
}
