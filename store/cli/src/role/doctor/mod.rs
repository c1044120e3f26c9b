//! `fairlead doctor`: checks a machine against a member's settings, a stopped member's data, or a running cluster, and gives a verdict.
//!
//! Contacts only the addresses in the settings and those that the cluster lists. Writes nothing but one unnamed temporary file.
//! Exit status: 1 if a check failed, 2 for wrong settings, 3 if a check could not be made, and otherwise 0.

mod advice;
mod alarms;
mod archive;
mod certificates;
mod clients;
mod cluster;
mod data;
mod links;
mod machine;
mod network;
mod release;
mod replicas;
mod report;
pub(super) mod sampling;

use std::ffi::OsString;
use std::process::ExitCode;

use fairlead_store::base::config::Config;

use super::member::etcdctl::Flags;
use super::member::location::Location;
use super::process::{complain, print, runtime};
use super::runbook;
use crate::etcd_flags::{self, Request};
use crate::program;
use advice::Advice;
use report::{Check, Level};

/// The arguments of `doctor`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    /// A member's flags, after the doctor's own. ETCD_* variables and --config-file count as they do for a member.
    ///
    /// With only --data-dir DIR (and --wal-dir), the data of a stopped member or server is checked, and nothing is written.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "STORE FLAGS")]
    store: Vec<OsString>,
    #[command(flatten)]
    connection: Flags,
}

pub(crate) fn run(args: &Args) -> ExitCode {
    let checks = match runtime("doctor").and_then(|runtime| runtime.block_on(check(args))) {
        Ok(checks) => checks,
        Err(error) => {
            complain(format_args!("{error:#}"));
            return ExitCode::from(2);
        }
    };
    let printed = print(&if args.json { report::json(&checks) } else { report::text(&checks) });
    match report::verdict(&checks) {
        Level::Fail => ExitCode::FAILURE,
        Level::Unchecked => ExitCode::from(3),
        Level::Ok | Level::Warn => printed,
    }
}

async fn check(args: &Args) -> anyhow::Result<Vec<Check>> {
    // With store flags, a variable that was exported for etcdctl does not add a cluster.
    let wants_cluster = args.connection.has_endpoints() || args.store.is_empty();
    let connection = if wants_cluster { args.connection.connection()? } else { None };
    let (mut checks, mut config) = (Vec::new(), Config::default());
    if connection.is_none() || !args.store.is_empty() {
        let Request::Serve(serve) =
            etcd_flags::parse(args.store.clone(), std::env::vars_os(), |path| std::fs::read(path))?
        else {
            anyhow::bail!("see `{} doctor --help` and `{} --help`", program::name(), program::member_command());
        };
        config = serve.config;
        let data = data::check(&Location::new(&config.data_dir, config.wal_dir.as_deref()));
        let is_about_data = names_only_directories(&args.store);
        if !is_about_data {
            checks.extend(machine::check(&config));
            checks.extend(certificates::check(&config, jiff::Timestamp::now().as_second()));
            checks.extend(network::check_peers(&config).await);
        }
        checks.extend(data.unwrap_or_else(|unchecked| Vec::from_iter(is_about_data.then_some(unchecked))));
    }
    if let Some(connection) = connection {
        checks.extend(cluster::check(&connection, &config).await);
    } else if args.connection.has_endpoints() || (args.store.is_empty() && !has_member_variables()) {
        // A verdict on this machine alone would be taken for one on the store.
        let advice = Advice::new("setting --endpoints or ETCDCTL_ENDPOINTS", runbook::CONNECTION);
        checks.push(Check::new("cluster", "not checked", "no endpoint is set").raise(Level::Unchecked, advice));
    }
    Ok(checks)
}

fn has_member_variables() -> bool {
    std::env::vars_os().any(|(name, _)| name.as_encoded_bytes().starts_with(b"ETCD_"))
}

fn names_only_directories(args: &[OsString]) -> bool {
    let mut flags =
        args.iter().filter_map(|arg| arg.to_str()?.strip_prefix('-')?.trim_start_matches('-').split('=').next());
    !args.is_empty() && flags.all(|flag| ["data-dir", "wal-dir"].contains(&flag))
}
