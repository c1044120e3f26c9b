//! `fairlead du`: the size of the live keys under each prefix, and of the leases, on Fairlead or on etcd.

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Context as _;
use fairlead_store_usage::{Scan, Space, bytes};

use super::{gather, size_and_quota};
use crate::role::member::etcdctl::Flags;
use crate::role::member::survey::survey;
use crate::role::process::{exit_code, print, runtime};

/// The arguments of `du`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Add up only the keys that begin with this.
    prefix: Option<OsString>,
    /// Group the keys by this many segments after the prefix [default: 2, or 1 with a prefix].
    #[arg(long, value_name = "N")]
    depth: Option<usize>,
    /// Show this many prefixes.
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: usize,
    #[command(flatten)]
    connection: Flags,
}

pub(crate) fn run(args: &Args) -> ExitCode {
    let text = runtime("du").and_then(|runtime| runtime.block_on(measure(args)));
    exit_code(text.map(|text| u8::from(print(&text) != ExitCode::SUCCESS)))
}

async fn measure(args: &Args) -> anyhow::Result<String> {
    let connection = args.connection.connection()?.context("set --endpoints or ETCDCTL_ENDPOINTS")?;
    let client = connection.client(&connection.urls())?;
    let prefix = args.prefix.clone().unwrap_or_default().into_encoded_bytes();
    let is_whole = prefix.is_empty();
    let depth = args.depth.unwrap_or(if is_whole { 2 } else { 1 });
    let mut scan = Scan::new(prefix.into(), depth);
    while scan.step(&client).await.context("cannot read the keys")? {}
    let mut space = scan.space;
    let mut summary = format!("{} keys and their values take {}.\n", space.total.keys, bytes(space.total.bytes as f64));
    // The rest needs rights that a reader of these keys may lack.
    if is_whole && let Ok(survey) = survey(&connection).await {
        summary +=
            &format!("With their history since the last compaction, the store uses {}.\n", size_and_quota(&survey));
        match client.leases().await.map(|all| all.leases.len() as u64) {
            Ok(0) => {}
            Ok(count) => {
                let size = bytes(space.add_leases(count) as f64);
                summary += &format!("{count} leases take about {size}, which counts against the quota too.\n");
            }
            Err(error) => summary += &format!("The leases are not counted: {}\n", error.to_string().escape_debug()),
        }
        if depth == 2 {
            space.add_written(&gather(&survey, &connection).await.flows);
        }
    }
    let rows = space.rows();
    let line = |[size, keys, written, prefix]: &[String; 4]| format!("{size:>9} {keys:>9} {written:>9}  {prefix}\n");
    let mut text = line(&Space::COLUMNS.map(str::to_uppercase));
    text.extend(rows.iter().take(args.limit).map(line));
    if rows.len() > args.limit {
        text += &format!("{} smaller prefixes are not shown; see --limit and --depth.\n", rows.len() - args.limit);
    }
    Ok(text + &summary)
}
