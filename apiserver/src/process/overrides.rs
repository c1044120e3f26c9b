//! Keeps an apiserver from splitting a cluster that uses `--etcd-servers-overrides`, a flag that has no effect here.
//!
//! Guarantees: the start is refused only on proof, and only for a resource other than Events: the override's servers have objects of
//! it, and `--etcd-servers` has none. Anything else is a warning, since earlier releases accepted every value. Nothing is written.
//! Source: apiserver `pkg/server/options/etcd.go`.

use std::collections::BTreeMap;
use std::time::Duration;

use fairlead_api::schema::Registry;
use fairlead_errors::chain;
use fairlead_etcd_client::{Client, kv, pb};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::etcd_client;
use super::tasks::Tasks;
use crate::config::{Config, Etcd};
use crate::storage::Collection;

/// The time for one count. Servers that are gone delay each start by this much.
const COUNT_WITHIN: Duration = Duration::from_secs(5);
/// How long the main store is waited for, once the override's servers are known to have objects. It may be starting too.
const MAIN_STORE_PATIENCE: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A resource's objects are in a store that this apiserver would not use.
#[derive(Debug, thiserror::Error)]
#[error(
    "--etcd-servers-overrides is not supported, and starting would split the cluster: {servers} has {count} objects under {prefix}, \
     and --etcd-servers has none. Stop all apiservers, copy those keys to --etcd-servers, and remove the override from each apiserver"
)]
#[non_exhaustive]
pub struct SplitStore {
    prefix: String,
    servers: String,
    count: i64,
}

/// Compares the stores that `--etcd-servers-overrides` names with the main one. Call it before [`Process::run`](super::Process::run),
/// which creates objects in the main store.
///
/// # Errors
/// When the apiserver must not start.
#[fairlead_task::compiled_once]
pub async fn check_overrides(config: &Config) -> Result<(), SplitStore> {
    let overrides = by_prefix(&config.etcd_overrides, &config.etcd);
    let verdicts = join_all(overrides.iter().map(|(prefix, servers)| compare(config, prefix, servers))).await;
    for (prefix, verdict) in overrides.keys().zip(verdicts) {
        match verdict {
            Ok(Some(split)) => return Err(split),
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(prefix, error, "cannot check whether --etcd-servers-overrides splits the cluster")
            }
        }
    }
    Ok(())
}

/// The servers of each overridden key prefix, from entries such as `coordination.k8s.io/leases#URL;URL`.
fn by_prefix(entries: &[String], main: &Etcd) -> BTreeMap<String, Vec<String>> {
    let is_secure = main.ca.is_some() || main.pair.is_some();
    let scheme = if is_secure { "https" } else { "http" };
    let url = |server: &str| if server.contains("://") { server.to_owned() } else { format!("{scheme}://{server}") };
    let mut overrides = BTreeMap::new();
    for entry in entries.iter().filter(|entry| !entry.is_empty()) {
        let parts = entry.split_once('#').and_then(|(name, servers)| Some((name.split_once('/')?, servers)));
        let Some(((group, resource), servers)) = parts else {
            tracing::warn!(entry, "an entry of --etcd-servers-overrides is not GROUP/RESOURCE#SERVERS");
            continue;
        };
        for path in storage_paths(group, resource).iter().filter(|path| *path != "events") {
            let prefix = Collection::new(&main.prefix, path).prefix().to_string();
            overrides.insert(prefix, servers.split(';').map(url).collect());
        }
    }
    overrides
}

/// Where a resource is stored, as `minions` for Nodes. `*` stands for all built-in resources of the group.
fn storage_paths(group: &str, resource: &str) -> Vec<String> {
    let tables = Registry::builtin().tables();
    let of_group = tables.iter().map(|each| &each.resource).filter(|each| each.group_version.group == group);
    let named = of_group.filter(|each| resource == "*" || each.name == resource);
    let paths: Vec<_> = named.filter_map(|each| Some(each.storage.as_ref()?.prefix.clone())).collect();
    if paths.is_empty() { vec![format!("{group}/{resource}")] } else { paths }
}

async fn compare(config: &Config, prefix: &str, servers: &[String]) -> Result<Option<SplitStore>, String> {
    let connect = |config: &Etcd, login| {
        etcd_client::connect(config, login, &mut Tasks::default()).map_err(|error| chain(&error))
    };
    let main = connect(&config.etcd, config.etcd_login.clone())?;
    if count(&main, prefix).await.is_ok_and(|count| count > 0) {
        return Ok(None);
    }
    // The password is for the main store only.
    let other = connect(&Etcd { servers: servers.to_vec(), ..config.etcd.clone() }, None)?;
    let servers = servers.join(",");
    let elsewhere = count(&other, prefix).await.map_err(|error| format!("{servers}: {error}"))?;
    // The main store is counted last, because both flags may lead to one cluster.
    let is_split = elsewhere > 0 && count_patiently(&main, prefix).await? == 0;
    Ok(is_split.then(|| SplitStore { prefix: prefix.to_owned(), servers, count: elsewhere }))
}

async fn count_patiently(main: &Client, prefix: &str) -> Result<i64, String> {
    let deadline = Instant::now() + MAIN_STORE_PATIENCE;
    loop {
        match count(main, prefix).await {
            Err(error) if Instant::now() < deadline => {
                tracing::warn!(error, "waiting for --etcd-servers, to compare it with --etcd-servers-overrides");
                sleep(RETRY_INTERVAL).await;
            }
            counted => return counted.map_err(|error| format!("--etcd-servers: {error}")),
        }
    }
}

async fn count(client: &Client, prefix: &str) -> Result<i64, String> {
    let request = pb::RangeRequest { count_only: true, ..kv::prefix(prefix.to_owned()) };
    match timeout(COUNT_WITHIN, client.range(request)).await {
        Ok(response) => response.map(|response| response.count).map_err(|error| chain(&error)),
        Err(_) => Err(format!("no response within {COUNT_WITHIN:?}")),
    }
}
