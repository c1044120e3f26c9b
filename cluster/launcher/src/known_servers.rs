//! Which servers an agent remembers.
//!
//! A former server's machine can return with the cluster's CA and an old store, and would attract the agent. So the agent forgets
//! a server that was removed, and all earlier ones when a new `--server` has accepted it. It never forgets its `--server`, or a
//! server that is only missing from a response: that may be down, or the response may be a former server's.

use std::time::Duration;

use fairlead_balancer::{Balancer, list_servers};
use fairlead_client::rest::Client;
use tokio::time::timeout;

use crate::removed_servers;
use crate::state::AgentState;

const RESPOND_WITHIN: Duration = Duration::from_secs(5);

/// Puts `--server` first.
pub(crate) fn prefer(state: &mut AgentState, server: String) {
    let is_new = !state.servers.contains(&server) || state.new_server.as_ref() == Some(&server);
    state.new_server = is_new.then(|| server.clone());
    state.servers.retain(|known| *known != server);
    state.servers.insert(0, server);
}

async fn running(client: &Client) -> Option<Vec<String>> {
    let listed = timeout(RESPOND_WITHIN, list_servers(client)).await.ok()?.ok()?;
    Some(listed.iter().map(ToString::to_string).collect())
}

/// If `server` accepts the agent's `client`, leaves the balancer with it and those that it lists, and returns true.
pub(crate) async fn switch_to(server: &str, balancer: &Balancer, client: &Client) -> bool {
    let Some(mut servers) = running(client).await else { return false };
    servers.retain(|other| other != server);
    servers.insert(0, server.to_owned());
    balancer.reset(servers);
    true
}

/// Forgets the servers that `client` finds recorded as removed, but not `given`, which is `--server`. A failure changes nothing.
pub(crate) async fn forget_removed(given: Option<&str>, balancer: &Balancer, client: &Client) {
    let mut servers = balancer.servers();
    // A full list has dropped it.
    if let Some(given) = given.filter(|given| servers.iter().all(|server| server != given)) {
        servers.pop();
        servers.push(given.to_owned());
        balancer.reset(servers.clone());
    }
    let Ok(Ok(mut removed)) = timeout(RESPOND_WITHIN, removed_servers::read(client)).await else { return };
    removed.retain(|server| servers[1..].contains(server) && Some(server.as_str()) != given);
    if removed.is_empty() {
        return;
    }
    // A new server can have a removed one's address.
    let Some(running) = running(client).await else { return };
    servers.retain(|server| !removed.contains(server) || running.contains(server));
    balancer.reset(servers);
}

#[cfg(test)]
mod tests {
    use fairlead_harness::{Cluster, parse};
    use fairlead_typed::core_v1::{Endpoints, Namespace};

    use super::*;

    fn server(last: u8) -> String {
        format!("10.0.0.{last}:6443")
    }

    /// Its running servers are the first and the fifth.
    fn cluster() -> Cluster {
        let cluster = Cluster::new();
        cluster.create(parse::<Namespace>("metadata: {name: kube-system}"));
        cluster.create(parse::<Endpoints>(
            "metadata: {name: kubernetes}\nsubsets: [{addresses: [{ip: 10.0.0.1}, {ip: 10.0.0.5}], ports: [{port: 6443}]}]",
        ));
        cluster
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_removed_server_is_forgotten_and_not_if_it_is_given_or_its_address_is_used_again() {
        let (cluster, balancer) = (cluster(), Balancer::new((1..=6).map(server).collect()));
        forget_removed(None, &balancer, &cluster.client()).await;
        assert_eq!(balancer.servers().len(), 6);
        for (last, is_removed) in [(3, true), (4, true), (5, true), (6, true), (6, false)] {
            removed_servers::set(&cluster.client(), [10, 0, 0, last].into(), is_removed).await.unwrap();
        }
        forget_removed(Some(&server(4)), &balancer, &cluster.client()).await;
        assert_eq!(balancer.servers(), [1, 2, 4, 5, 6].map(server));
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_server_replaces_the_known_ones_once_it_has_accepted_the_agent() {
        let text = r#"{"name": "", "ca": "", "bootstrap_token": "", "cluster_cidr": "", "servers": ["10.0.0.2:6443"]}"#;
        let mut state: AgentState = serde_json::from_str(text).unwrap();
        // The second start has come before the acceptance.
        for (given, expected) in [(2, None), (1, Some(1)), (1, Some(1)), (2, None)] {
            prefer(&mut state, server(given));
            assert_eq!(state.new_server, expected.map(server));
        }
        let (cluster, balancer) = (cluster(), Balancer::new(state.servers));
        cluster.delay("endpoints", RESPOND_WITHIN * 2);
        assert!(!switch_to(&server(1), &balancer, &cluster.client()).await);
        assert_eq!(balancer.servers(), [2, 1].map(server));
        assert!(switch_to(&server(1), &balancer, &self::cluster().client()).await);
        assert_eq!(balancer.servers(), [1, 5].map(server));
    }
}
