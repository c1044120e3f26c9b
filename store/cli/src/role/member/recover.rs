//! `fairlead member recover`: collects the log positions of a lost quorum's survivors, and prints what to do. Changes nothing.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fairlead_store::base::config::Url;
use fairlead_store::offline::recovery::POSITION_PATH;
use futures::future::join_all;

use super::etcdctl::Flags;
use super::location::Location;
use super::survivors::{self, Survivor};
use crate::etcd_flags::Connection;
use crate::role::doctor::sampling;

const REPORT_BYTES_MAX: u64 = 1 << 20;
const NAMES_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Data directory of a stopped survivor, or of its `fairlead server`; repeatable.
    #[arg(long, value_name = "DIR")]
    data_dir: Vec<PathBuf>,
    /// The survivor's --wal-dir; one for each --data-dir, or none.
    #[arg(long, value_name = "DIR")]
    wal_dir: Vec<PathBuf>,
    /// Output of --json from another machine; repeatable.
    #[arg(long, value_name = "FILE")]
    report: Vec<PathBuf>,
    /// Print only the survivors' positions, for --report.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Flags,
}

pub(super) async fn run(args: &Args) -> Result<()> {
    ensure!([0, args.data_dir.len()].contains(&args.wal_dir.len()), "give one --wal-dir for each --data-dir, or none");
    let (mut connection, mut found) = (args.connection.settings()?, Vec::new());
    for (at, data_dir) in args.data_dir.iter().enumerate() {
        let location = Location::new(data_dir, args.wal_dir.get(at).map(PathBuf::as_path));
        location.add_certificates(&mut connection);
        let (survivor, peers) = stopped(&location)?;
        // A member that still serves must not be overlooked.
        connection.endpoints.extend(peers.into_iter().filter(|_| !args.json));
        found.push(survivor);
    }
    for path in &args.report {
        found.extend(read_report(path).with_context(|| format!("cannot read {}", path.display()))?);
    }
    let mut urls = connection.urls();
    urls.sort();
    urls.dedup();
    for (url, response) in urls.iter().zip(join_all(urls.iter().map(|url| running(url, &connection))).await) {
        match response {
            Ok(survivor) => {
                found.push(Survivor { names: names(url, &connection).await.unwrap_or_default(), ..survivor })
            }
            Err(error) => eprintln!("no position from {url}: {error:#}"),
        }
    }
    ensure!(!found.is_empty(), "no survivor found; set --endpoints, --data-dir or --report, or restore a backup");
    let text = if args.json { serde_json::to_string_pretty(&found)? } else { survivors::advise(found)? };
    Ok(writeln!(std::io::stdout(), "{text}")?)
}

/// Also returns the client URLs of its peers.
fn stopped(location: &Location) -> Result<(Survivor, Vec<String>)> {
    let stopped = location.open().context("--data-dir takes a stopped member, and --endpoints a running one")?;
    stopped.require_own_log()?;
    let position = stopped.position().with_context(|| {
        format!(
            "{} has no readable IDENTITY file; `member repair --salvage` saves its data, if any",
            location.data_dir.display()
        )
    })?;
    let peers =
        stopped.members().into_iter().filter(|it| it.id != position.member).flat_map(|it| it.client_ur_ls).collect();
    let damage = stopped.report.problems.first().map(ToString::to_string);
    let names = stopped.members().into_iter().map(|it| (it.id, it.name)).collect();
    Ok((Survivor { position, url: None, directory_flags: Some(location.flags()), damage, names }, peers))
}

/// The members' names, if the running member at `url` lists them at once. Without a quorum, it may not.
async fn names(url: &str, connection: &Connection) -> Option<BTreeMap<u64, String>> {
    let client = connection.client(&[url.to_owned()]).ok()?;
    let list = tokio::time::timeout(NAMES_TIMEOUT, client.member_list(false)).await.ok()?.ok()?;
    Some(list.members.into_iter().map(|it| (it.id, it.name)).collect())
}

pub(super) async fn running(url: &str, connection: &Connection) -> Result<Survivor> {
    let body = sampling::get(&Url::parse(url.trim_end_matches('/'))?, POSITION_PATH, connection).await?;
    let position = serde_json::from_slice(&body);
    let position = position.ok().context("it RUNS, but is etcd or an older release; stop it and use --data-dir")?;
    Ok(Survivor { position, url: Some(url.to_owned()), directory_flags: None, damage: None, names: BTreeMap::new() })
}

fn read_report(path: &Path) -> Result<Vec<Survivor>> {
    let text = std::io::read_to_string(std::fs::File::open(path)?.take(REPORT_BYTES_MAX))?;
    Ok(serde_json::from_str(text.trim_start_matches('\u{feff}'))?)
}
