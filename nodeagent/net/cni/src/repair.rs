//! Restores the node's side of the built-in attachments, and removes what belongs to an earlier pod CIDR.
//!
//! What a pod changes inside its own network namespace is left alone.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use ipnet::IpNet;
use rtnetlink::packet_route::link::{LinkAttribute, LinkFlags, LinkMessage};
use rtnetlink::packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol, RouteType};

use crate::ipam::gateway;
use crate::netlink::{Netlink, PROTOCOL, destination_of, name_of, remove_link};
use crate::veth::{bridge_name, distrust, veth_name};
use crate::{BRIDGE_PREFIX, During as _, Error, Result, Sandbox, Veth, detach};

/// The kernel's state, read once for all sandboxes.
pub(crate) struct Snapshot {
    links: HashMap<String, LinkMessage>,
    addresses: HashSet<(u32, IpAddr)>,
    /// Ours, and those from router advertisements.
    routes: Vec<RouteMessage>,
}

impl Snapshot {
    pub(crate) async fn read(node: &Netlink) -> Result<Snapshot> {
        Ok(Snapshot {
            links: node.links().await?.into_iter().map(|link| (name_of(&link).to_owned(), link)).collect(),
            addresses: node.addresses().await?.into_iter().collect(),
            routes: node.routes_of(&[PROTOCOL, RouteProtocol::Ra]).await?,
        })
    }

    fn routes_through(&self, index: u32) -> impl Iterator<Item = &RouteMessage> {
        self.routes.iter().filter(move |route| route.attributes.contains(&RouteAttribute::Oif(index)))
    }

    /// Also removes the routes that a pod has advertised while the interface accepted them.
    async fn distrust(&self, node: &Netlink, link: &LinkMessage) -> Result<()> {
        distrust(name_of(link))?;
        for route in self.routes_through(link.header.index) {
            if route.header.protocol == RouteProtocol::Ra {
                node.remove_route(route.clone()).await?;
            }
        }
        Ok(())
    }
}

impl Veth {
    /// Restores the interfaces, addresses, routes and sysctls of attached sandboxes, which must not change meanwhile. Each comes
    /// with the other arguments of [`Veth::attach`]. Returns the failures of single sandboxes.
    #[fairlead_task::compiled_once]
    pub async fn repair(&self, sandboxes: &[(Sandbox, u32, Arc<OwnedFd>)]) -> Result<Vec<Error>> {
        self.prepare().await?;
        let (node, mut problems) = (Netlink::connect()?, Vec::new());
        let kernel = Snapshot::read(&node).await?;
        if let Some(bridge) = kernel.links.get(&bridge_name(self.ranges.cidrs())) {
            kernel.distrust(&node, bridge).await?;
        }
        for each in sandboxes {
            let operation = format!("restore the network of pod {}/{}", each.0.namespace, each.0.name);
            problems.extend(self.repair_sandbox(&node, &kernel, each).await.during(operation).err());
        }
        Ok(problems)
    }

    pub(crate) async fn repair_sandbox(
        &self,
        node: &Netlink,
        kernel: &Snapshot,
        (sandbox, pid, process): &(Sandbox, u32, Arc<OwnedFd>),
    ) -> Result<()> {
        let [link, other_kind] =
            [self.is_routed, !self.is_routed].map(|is_routed| kernel.links.get(&veth_name(is_routed, &sandbox.id)));
        if let Some(link) = link.or(other_kind) {
            kernel.distrust(node, link).await?;
        }
        // Another node may have the addresses of an earlier range.
        let is_in_range = self.ranges.cidrs().iter().zip(&sandbox.addresses).all(|(range, own)| range.contains(own));
        match link {
            _ if !is_in_range || other_kind.is_some() => Ok(()),
            Some(link) if self.is_connected(kernel, sandbox, link) => Ok(()),
            Some(link) => self.connect(node, sandbox, link.header.index).await,
            None => {
                // A listing can skip an interface while another is being removed.
                for is_routed in [true, false] {
                    if node.link(&veth_name(is_routed, &sandbox.id)).await?.is_some() {
                        return Ok(());
                    }
                }
                let attached = self.attach(sandbox, *pid, process.clone()).await;
                if attached.is_err() {
                    // The next check would take a half-configured pair for a complete one.
                    detach(&sandbox.id).await?;
                }
                attached
            }
        }
    }

    fn is_connected(&self, kernel: &Snapshot, sandbox: &Sandbox, link: &LinkMessage) -> bool {
        let (ranges, index) = (self.ranges.cidrs(), link.header.index);
        let is_routed = |(range, address): (&IpNet, &IpAddr)| {
            kernel.addresses.contains(&(index, gateway(range)))
                && kernel.routes_through(index).any(|route| destination_of(route) == Some((*address).into()))
        };
        link.header.flags.contains(LinkFlags::Up)
            && match self.is_routed {
                true => ranges.iter().zip(&sandbox.addresses).all(is_routed),
                false => kernel.links.get(&bridge_name(ranges)).is_some_and(|bridge| is_port_of(link, bridge)),
            }
    }
}

fn is_port_of(link: &LinkMessage, bridge: &LinkMessage) -> bool {
    link.attributes.contains(&LinkAttribute::Controller(bridge.header.index))
}

/// Undoes [`Veth::prepare`] for all pod CIDRs but `current`. A bridge stays until its last pod is gone.
///
/// The node must be the only one in its network namespace.
#[fairlead_task::compiled_once]
pub async fn remove_other_ranges(current: &[IpNet]) -> Result<()> {
    let node = Netlink::connect()?;
    for route in node.own_routes().await? {
        if route.header.kind == RouteType::Unreachable
            && destination_of(&route).is_some_and(|to| !current.contains(&to))
        {
            node.remove_route(route).await?;
        }
    }
    let (links, own) = (node.links().await?, bridge_name(current));
    for link in &links {
        let name = name_of(link);
        let is_bridge = name.len() == own.len()
            && name.strip_prefix(BRIDGE_PREFIX).is_some_and(|hash| u32::from_str_radix(hash, 16).is_ok());
        if is_bridge && name != own && !links.iter().any(|port| is_port_of(port, link)) {
            remove_link(name).await?;
        }
    }
    Ok(())
}
