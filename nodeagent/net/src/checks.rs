//! Periodic checks of the node's pod CIDRs and of the machine's firewall. They never return.

use std::time::Instant;

use fairlead_client::typed::Informer;
use fairlead_cni::{Attachment, BRIDGE_PREFIX, ROUTED_PREFIX, Sandbox, remove_other_ranges};
use fairlead_nft::firewall::blocking_chains;
use fairlead_typed::core_v1::Node;
use ipnet::{IpNet, Ipv4Net};
use tokio::time::sleep;

use crate::problems::{CHECK_INTERVAL, Problems};

/// Waits for the next check, for longer after one that took long because the node has many routes or rules.
async fn pause(started: Instant) {
    sleep((started.elapsed() * 50).clamp(CHECK_INTERVAL, CHECK_INTERVAL * 10)).await;
}

/// Removes what is left of earlier pod CIDRs, and reports the pods that other nodes cannot reach.
pub(crate) async fn pod_cidrs(
    nodes: Informer<Node>,
    attachment: &Attachment,
    sandboxes: impl Fn() -> Vec<Sandbox>,
    problems: &Problems<'_>,
) {
    // Plugins may have addresses and routes of their own.
    if matches!(attachment, Attachment::Plugins { .. }) {
        return std::future::pending().await;
    }
    loop {
        let (started, node) = (Instant::now(), nodes.lister().named("", problems.node));
        let cidrs = node.iter().flat_map(|node| node.spec().pod_cidrs());
        let ranges: Vec<_> = cidrs.filter_map(|cidr| Some(cidr.parse::<IpNet>().ok()?.trunc())).collect();
        if !ranges.is_empty() {
            problems.set("pod addresses", sandboxes().iter().filter_map(|sandbox| outside(sandbox, &ranges)));
            problems.set("earlier pod CIDRs", remove_other_ranges(&ranges).await.err());
        }
        pause(started).await;
    }
}

fn outside(Sandbox { namespace, name, addresses, .. }: &Sandbox, ranges: &[IpNet]) -> Option<String> {
    let address = addresses.iter().find(|address| !ranges.iter().any(|range| range.contains(*address)))?;
    Some(format!("pod {namespace}/{name} has the address {address}, which is outside the node's pod CIDRs"))
}

/// Reports the firewalls that drop pod traffic. They are not changed.
pub(crate) async fn firewall(cluster: Ipv4Net, problems: &Problems<'_>) {
    let advise = |chain| format!("{chain} drops forwarded packets; make it accept those from and to {cluster}");
    loop {
        let started = Instant::now();
        match blocking_chains(cluster, &[ROUTED_PREFIX, BRIDGE_PREFIX]).await {
            Ok(chains) => problems.set("firewall", chains.into_iter().map(advise)),
            Err(error) => problems.set("firewall", [format!("failed to read the machine's rules: {error}")]),
        }
        pause(started).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_outside_the_nodes_ranges_is_named() {
        let addresses = vec![[10, 42, 2, 2].into()];
        let pod = Sandbox { namespace: "shop".into(), name: "web".into(), addresses, ..Sandbox::default() };
        let check = |range: &str| outside(&pod, &["fd00::/64".parse().unwrap(), range.parse().unwrap()]);
        assert_eq!(check("10.42.2.0/24"), None);
        assert!(check("10.42.1.0/24").unwrap().starts_with("pod shop/web has the address 10.42.2.2"));
    }
}
