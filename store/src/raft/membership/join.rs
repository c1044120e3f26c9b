//! `--initial-cluster-state existing` on an empty directory: the ids of the cluster and of this member come from the peers.
//!
//! The peers' member list must have the same peer URLs as `--initial-cluster`, and this member must not have started before:
//! a directory that is empty has forgotten the votes and the entries of the earlier one.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout};

use crate::base::config::{Config, Url, same_addresses};
use crate::base::simulated;
use crate::raft::base::timing::Timing;
use crate::raft::peers::{Dial, Fetched, fetch_members};
use crate::state::data_dir::Joined;
use crate::state::member::Listed;

const RETRY: Duration = Duration::from_millis(200);

/// What an operator does about a member whose data is lost.
pub(super) const REPLACE_ADVICE: &str = "replace the member with `fairlead member repair --data-dir DIR --name NAME`, \
    and add --force if the directory has old data; see docs/runbooks/lost-disk.md. If the other members have no quorum, see \
    docs/runbooks/lost-quorum.md instead";

/// Queries the other members of `--initial-cluster`. `None`: a peer is older than membership changes, so this member can only
/// be a founder, and the ids follow from the flags.
pub(crate) async fn join(config: &Config, dial: &Dial) -> Result<Option<Joined>, String> {
    let others = config.initial_cluster.members().filter(|(name, _)| *name != config.name);
    let ways: Vec<_> = others.flat_map(|(_, urls)| urls).map(|url| (url, dial(&url.to_string()))).collect();
    if ways.is_empty() {
        return Err("cannot fetch cluster info from peer urls: --initial-cluster names no other member".to_owned());
    }
    let (timing, began) = (Timing::new(config), Instant::now());
    loop {
        let (mut mismatch, mut failures) = (None, Vec::new());
        let fetch = |(url, way): &(_, crate::raft::peers::Way)| {
            let (url, fetched) = (*url, timeout(timing.budget, fetch_members(way.clone())));
            async move { (url, fetched.await) }
        };
        let mut responses: FuturesUnordered<_> = ways.iter().map(fetch).collect();
        while let Some((url, response)) = responses.next().await {
            match response.unwrap_or_else(|_| Err("no response in time".to_owned())) {
                Ok(Fetched::Unsupported) => return Ok(None),
                Ok(Fetched::Members { members, .. }) if members.is_empty() => {
                    failures.push(format!("{url}: it has no membership yet"));
                }
                Ok(Fetched::Members { cluster, members }) => {
                    let flags = config.clone();
                    let found = simulated::blocking(move || find_self(&flags, &members)).await;
                    match found.map_err(|error| error.to_string())? {
                        Ok(own) if own.client_urls.is_empty() => return Ok(Some(Joined { cluster, member: own.id })),
                        Ok(own) => mismatch = Some(already_started(own.id)),
                        Err(reason) => {
                            mismatch = Some(format!("error validating peerURLs of cluster {cluster:x}: {reason}"))
                        }
                    }
                }
                Err(reason) => failures.push(format!("{url}: {reason}")),
            }
        }
        // A peer may not have applied the newest change yet, or not listen yet.
        match mismatch {
            Some(reason) if began.elapsed() >= timing.election => return Err(reason),
            None if began.elapsed() >= timing.budget => {
                return Err(format!("cannot fetch cluster info from peer urls: {}", failures.join("; ")));
            }
            _ => sleep(RETRY).await,
        }
    }
}

/// Whether another member of `--initial-cluster` runs with the id `cluster`, and that cluster has served.
pub(crate) async fn has_peer(config: &Config, dial: &Dial, cluster: u64) -> bool {
    let others = config.initial_cluster.members().filter(|(name, _)| *name != config.name);
    let fetch = |url: &Url| timeout(Timing::new(config).budget, fetch_members(dial(&url.to_string())));
    let responses: FuturesUnordered<_> = others.flat_map(|(_, urls)| urls).map(fetch).collect();
    let is_ours = |response| matches!(response, Ok(Ok(Fetched::Members { cluster: theirs, members })) if theirs == cluster && members.iter().any(|it| !it.client_urls.is_empty()));
    responses.any(|response| std::future::ready(is_ours(response))).await
}

fn already_started(id: u64) -> String {
    format!("member {id:x} has already been bootstrapped, and its data directory is empty; {REPLACE_ADVICE}")
}

/// Pairs the cluster's members with those of `--initial-cluster` by peer URLs, and returns this one. May resolve names.
fn find_self(config: &Config, members: &[Listed]) -> Result<Listed, String> {
    let listed: Vec<String> = members.iter().map(|member| member.peer_urls.join(",")).collect();
    let advice = format!("the cluster has [{}]; use the --initial-cluster that `member add` prints", listed.join(" "));
    if members.len() != config.initial_cluster.len() {
        return Err(format!("member count is unequal: {advice}"));
    }
    let parsed = |member: &Listed| Url::parse_list(&member.peer_urls.join(",")).unwrap_or_default();
    let mut unpaired: Vec<(&Listed, Vec<Url>)> = members.iter().map(|member| (member, parsed(member))).collect();
    let mut own = None;
    for (name, urls) in config.initial_cluster.members() {
        let equal = unpaired.iter().position(|(_, theirs)| theirs == urls);
        let paired = equal.or_else(|| unpaired.iter().position(|(_, theirs)| same_addresses(theirs, urls)));
        let paired = paired.ok_or_else(|| format!("no member has the peer URLs of {name:?}: {advice}"))?;
        let (member, _) = unpaired.swap_remove(paired);
        if name == config.name {
            own = Some(member.clone());
        }
    }
    own.filter(|own| own.id != 0).ok_or_else(|| format!("no member is {:?}: {advice}", config.name))
}
