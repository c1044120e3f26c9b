//! Keeps pods in step with their Node's pod CIDRs and addresses. A Node that is registered again may get other CIDRs.

use std::net::IpAddr;

use fairlead_typed::core_v1::Node;
use ipnet::IpNet;

use crate::observed::Observed;
use crate::shared::Shared;

/// Treats a sandbox with an address outside the Node's ranges as lost, so that it is replaced. The pod gives up the address and
/// its readiness at once, because another node may have that range by now.
pub(crate) fn retire_stray_sandbox(observed: &mut Observed, node: &Node) {
    let ranges: Vec<IpNet> = node.spec().pod_cidrs().iter().filter_map(|cidr| cidr.parse().ok()).collect();
    let is_stray =
        |ip: IpAddr| ranges.iter().any(|range| range.addr().is_ipv4() == ip.is_ipv4() && !range.contains(&ip));
    if let Some(sandbox) = observed.sandboxes.first_mut()
        && sandbox.ips.first().and_then(|ip| ip.parse().ok()).is_some_and(is_stray)
    {
        sandbox.is_ready = false;
        observed.instances.iter_mut().for_each(|instance| instance.is_ready = false);
    }
}

/// Wakes all workers when the Node's ranges or addresses change.
pub(crate) async fn wake_on_changes(shared: &Shared) {
    let (mut node, mut known) = (shared.node.clone(), Vec::new());
    loop {
        let current = node.borrow_and_update().as_deref().map(ranges_and_addresses).unwrap_or_default();
        if current != known {
            shared.slots().iter().for_each(|slot| slot.wake.notify_one());
            known = current;
        }
        if node.changed().await.is_err() {
            return;
        }
    }
}

fn ranges_and_addresses(node: &Node) -> Vec<String> {
    let addresses = node.status().addresses().iter().map(|address| address.address());
    node.spec().pod_cidrs().iter().chain(addresses).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fairlead_cri::Runtime as _;

    use crate::testing::TestNode;

    #[tokio::test(start_paused = true)]
    async fn a_pod_moves_into_a_new_range_only_if_its_address_came_from_the_old_one() {
        for (from_cidrs, prefix, restarts) in [(true, "10.2.", 1), (false, "10.1.", 0)] {
            let node =
                TestNode::with(|settings| (settings.fake, settings.addresses_from_pod_cidrs) = (true, from_cidrs));
            let assign = async |cidr: Option<&str>| {
                node.node.send_modify(|node| Arc::make_mut(node.as_mut().unwrap()).spec_mut().set_pod_cidrs(cidr));
                node.cluster.advance(2).await;
            };
            node.runtime.set_pod_cidrs("10.1.0.0/24").await.unwrap();
            assign(Some("10.1.0.0/24")).await;
            node.run("p", "containers: [{name: c, image: i}]").await;
            node.run("host", "hostNetwork: true, containers: [{name: c, image: i}]").await;
            assign(None).await;
            node.cluster.advance(30).await;
            assert!(node.pod("p").is_ready());

            // The runtime learns the range after the workers do.
            assign(Some("10.2.0.0/24")).await;
            assert_eq!(node.pod("p").is_ready(), !from_cidrs);
            node.runtime.set_pod_cidrs("10.2.0.0/24").await.unwrap();
            node.cluster.advance(10).await;
            assert!(node.pod("p").is_ready() && node.pod("p").status().pod_ip().starts_with(prefix));
            assert_eq!(["p", "host"].map(|pod| node.container(pod, "c").restart_count()), [restarts, 0]);
        }
    }
}
