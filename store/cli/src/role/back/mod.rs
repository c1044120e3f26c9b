//! `fairlead back-to-etcd`: takes a running cluster back to etcd. Exit status: 0 on success, 1 on failure, 2 for a wrong command line.
//!
//! The command keeps no state of its own. The fence is in the cluster, and each member writes etcd's directory by itself.

mod cluster;
mod remote;
mod settings;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use fairlead_store::offline::recovery::{switch_to_etcd, undo_switch};

use super::member::etcdctl::Flags;
use super::member::location::Location;
use super::process::{exit_code, runtime};
use crate::etcd_flags::Release;
use crate::program;

/// The arguments of `back-to-etcd`.
#[derive(Debug, clap::Args)]
#[group(id = "back-to-etcd")]
pub struct Args {
    /// Cancel the fence, so that the cluster serves again. With --data-dir, give that directory back to Fairlead.
    #[arg(long)]
    cancel: bool,
    /// Set the fence without asking.
    #[arg(long, conflicts_with_all = ["cancel", "data_dir"])]
    yes: bool,
    /// The release of etcd that will run, such as 3.5.21 [default: check the settings for each of 3.4 to 3.7].
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["cancel", "data_dir"])]
    etcd_version: Option<Release>,
    /// etcd will start with the settings that this command prints, so go on although the members' own would not do.
    #[arg(long, conflicts_with_all = ["cancel", "data_dir"])]
    with_printed_settings: bool,
    /// Switch this stopped member of a fenced cluster to the directory that it has prepared for etcd.
    #[arg(long, value_name = "DIR", conflicts_with = "endpoints")]
    data_dir: Option<PathBuf>,
    /// The member's --wal-dir.
    #[arg(long, value_name = "DIR", requires = "data_dir")]
    wal_dir: Option<PathBuf>,
    #[command(flatten)]
    connection: Flags,
}

pub(crate) fn run(args: &Args) -> ExitCode {
    let result = match &args.data_dir {
        Some(data_dir) => switch(data_dir, args),
        None => on_cluster(args),
    };
    exit_code(result.map(|()| 0))
}

fn on_cluster(args: &Args) -> Result<()> {
    let connection =
        args.connection.connection()?.context("name the cluster by --endpoints, or a stopped member by --data-dir")?;
    runtime("back-to-etcd")?.block_on(async {
        let remote = remote::Remote::open(connection).await?;
        if args.cancel { cluster::cancel(remote).await } else { cluster::fence(remote, args).await }
    })
}

fn switch(data_dir: &Path, args: &Args) -> Result<()> {
    let Location { data_dir, wal_dir, .. } = Location::new(data_dir, args.wal_dir.as_deref());
    let (mut print, directory) = (|line: &str| writeln!(std::io::stdout(), "{line}"), data_dir.display());
    if args.cancel {
        undo_switch(&data_dir, wal_dir.as_deref(), &mut print)?;
        return Ok(print(&format!(
            "{directory} is Fairlead's. Start Fairlead; if the cluster is still fenced, run `{} back-to-etcd --cancel --endpoints`.",
            program::name()
        ))?);
    }
    let prepared = switch_to_etcd(&data_dir, wal_dir.as_deref(), &mut print)?;
    Ok(print(&format!(
        "{directory} is etcd's, from revision {} on, in cluster {:x}. Start etcd with the settings from the first step.",
        prepared.revision, prepared.cluster
    ))?)
}
