//! The built-in attachments: a veth pair for each pod, whose node side is on a bridge or has a host route.
//!
//! In both, the first address of a pod CIDR is the pods' gateway.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use ipnet::IpNet;
use nix::errno::Errno;
use rtnetlink::packet_route::link::{InfoData, InfoVeth, LinkAttribute, LinkMessage};
use rtnetlink::packet_route::route::{RouteAttribute, RouteType};
use rtnetlink::{LinkBridge, LinkBridgePort, LinkUnspec, LinkVeth};

use crate::ipam::{Ranges, gateway};
use crate::netlink::{LOOPBACK, Netlink, in_namespace, remove_link, route, sysctl, unless};
use crate::{During as _, Result, Sandbox};

/// How the name of a node's bridge begins.
pub const BRIDGE_PREFIX: &str = "fl-";
/// How the names of routed pods' interfaces on the node begin.
pub const ROUTED_PREFIX: &str = "flp";
const BRIDGED_PREFIX: &str = "veth";
pub(crate) const POD_INTERFACE: &str = "eth0";
/// Of the route that rejects packets for the node's unused pod addresses, which would otherwise go back out.
const UNREACHABLE_METRIC: u32 = 4096;

/// The built-in network of one node.
#[derive(Clone, Debug)]
pub struct Veth {
    /// The node's pod CIDRs.
    pub ranges: Ranges,
    /// Host routes instead of a bridge.
    pub is_routed: bool,
    /// Default: the kernel's.
    pub mtu: Option<u32>,
}

/// An interface's hardware address follows from its IP address, so neighbours' caches stay right when the address is reused.
fn hardware_address(address: IpAddr) -> Vec<u8> {
    let low = match address {
        IpAddr::V4(address) => address.to_bits(),
        IpAddr::V6(address) => address.to_bits() as u32,
    };
    [&[0x0a, 0x58][..], &low.to_be_bytes()].concat()
}

pub(crate) fn veth_name(is_routed: bool, sandbox_id: &str) -> String {
    format!("{}{sandbox_id:.11}", if is_routed { ROUTED_PREFIX } else { BRIDGED_PREFIX })
}

/// Named after the first range, so that nodes in one network namespace get a bridge each.
pub(crate) fn bridge_name(ranges: &[IpNet]) -> String {
    let text = ranges.first().map(IpNet::to_string).unwrap_or_default();
    let hash = text.bytes().fold(0x811c_9dc5u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    format!("{BRIDGE_PREFIX}{hash:08x}")
}

/// Keeps the kernel from learning routes and addresses on an interface that leads to pods, and from accepting another's IPv4
/// address from a routed pod. nftables checks that too, because the kernel uses the looser of this setting and the machine's.
pub(crate) fn distrust(interface: &str) -> Result<()> {
    if interface.starts_with(ROUTED_PREFIX) {
        sysctl(&format!("ipv4/conf/{interface}/rp_filter"), "1")?;
    }
    // It is absent if the kernel has no IPv6, or the MTU is too small for it.
    if Path::new("/proc/sys/net/ipv6/conf").join(interface).exists() {
        sysctl(&format!("ipv6/conf/{interface}/accept_ra"), "0")?;
        sysctl(&format!("ipv6/conf/{interface}/accept_redirects"), "0")?;
    }
    sysctl(&format!("ipv4/conf/{interface}/accept_redirects"), "0")
}

/// Removes a sandbox's veth pair. The kernel would do so with the namespace, but possibly after its address has been reused.
pub async fn detach(sandbox_id: &str) -> Result<()> {
    remove_link(&veth_name(true, sandbox_id)).await?;
    remove_link(&veth_name(false, sandbox_id)).await
}

/// Brings up `lo` in the network namespace of a process, which CNI configurations leave to the runtime.
pub async fn bring_up_loopback(process: Arc<OwnedFd>) -> Result<()> {
    in_namespace(process, Netlink::connect).await?.bring_up(LOOPBACK).await
}

impl Veth {
    fn gateway_hardware_address(&self) -> Vec<u8> {
        self.ranges.cidrs().first().map(|range| hardware_address(gateway(range))).unwrap_or_default()
    }

    fn with_mtu(&self, mut link: LinkMessage) -> LinkMessage {
        link.attributes.extend(self.mtu.map(LinkAttribute::Mtu));
        link
    }

    /// With the range's prefix on a bridge, where the other pods are neighbours.
    fn interface_address(&self, address: IpAddr, range: &IpNet) -> IpNet {
        IpNet::new(address, range.prefix_len()).ok().filter(|_| !self.is_routed).unwrap_or_else(|| address.into())
    }

    fn unreachable_routes(&self) -> impl Iterator<Item = rtnetlink::packet_route::route::RouteMessage> {
        self.ranges.cidrs().iter().map(|range| {
            let mut route = route(*range, None, None);
            route.header.kind = RouteType::Unreachable;
            route.attributes.push(RouteAttribute::Priority(UNREACHABLE_METRIC));
            route
        })
    }

    /// Creates what the node's pods share, unless it exists.
    pub async fn prepare(&self) -> Result<()> {
        let node = Netlink::connect()?;
        if !self.is_routed {
            return self.ensure_bridge(&node).await.map(drop);
        }
        for route in self.unreachable_routes() {
            node.set_route(route).await.during("add the route of the node's pod CIDR")?;
        }
        Ok(())
    }

    /// Undoes [`Veth::prepare`].
    pub async fn remove(&self) -> Result<()> {
        let node = Netlink::connect()?;
        for route in self.unreachable_routes().filter(|_| self.is_routed) {
            node.remove_route(route).await?;
        }
        remove_link(&bridge_name(self.ranges.cidrs())).await
    }

    async fn ensure_bridge(&self, node: &Netlink) -> Result<u32> {
        let name = bridge_name(self.ranges.cidrs());
        let bridge = self.with_mtu(LinkBridge::new(&name).address(self.gateway_hardware_address()).up().build());
        unless(Errno::EEXIST, node.0.link().add(bridge).execute().await)
            .during(format_args!("create the bridge {name}"))?;
        distrust(&name)?;
        let index = node.index_of(&name).await?;
        node.bring_up(index).await?;
        for range in self.ranges.cidrs() {
            node.add_address(index, self.interface_address(gateway(range), range)).await?;
            // Unlike in IPv6, renewing an address does not restore the route of its subnet.
            if range.addr().is_ipv4() {
                let added = node.0.route().add(route(*range, None, Some(index))).execute().await;
                unless(Errno::EEXIST, added).during("add the route to the bridge")?;
            }
        }
        Ok(index)
    }

    /// Configures the node's side of a sandbox's veth pair, which has the index `outer`. It can be repeated.
    pub(crate) async fn connect(&self, node: &Netlink, sandbox: &Sandbox, outer: u32) -> Result<()> {
        node.bring_up(outer).await?;
        if !self.is_routed {
            let port = LinkUnspec::new_with_ifindex(outer).controller(self.ensure_bridge(node).await?).build();
            node.0.link().set(port).execute().await.during("add the pod to the bridge")?;
            // For a pod that reaches itself through a Service.
            let hairpin = LinkBridgePort::new(outer).hairpin(true).build();
            return node.0.link().set_port(hairpin).execute().await.during("set the hairpin mode");
        }
        for (range, &address) in self.ranges.cidrs().iter().zip(&sandbox.addresses) {
            node.add_address(outer, gateway(range).into()).await?;
            node.set_route(route(address.into(), None, Some(outer))).await.during("add the route to the pod")?;
        }
        Ok(())
    }

    /// Gives `eth0` to the network namespace of a process, given by its PID and its pidfd.
    pub async fn attach(&self, sandbox: &Sandbox, pid: u32, process: Arc<OwnedFd>) -> Result<()> {
        let node = Netlink::connect()?;
        let hardware = sandbox.addresses.first().copied().map(hardware_address).unwrap_or_default();
        let peer = self.with_mtu(LinkUnspec::new_with_name(POD_INTERFACE).address(hardware).setns_by_pid(pid).build());
        let name = veth_name(self.is_routed, &sandbox.id);
        let pair = LinkVeth::new(&name, POD_INTERFACE).set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)])).up();
        let pair = if self.is_routed { pair.address(self.gateway_hardware_address()) } else { pair };
        node.0.link().add(self.with_mtu(pair.build())).execute().await.during("create the pod's veth pair")?;
        distrust(&name)?;
        self.connect(&node, sandbox, node.index_of(&name).await?).await?;

        let pod = in_namespace(process, Netlink::connect).await?;
        let inner = pod.index_of(POD_INTERFACE).await?;
        pod.bring_up(LOOPBACK).await?;
        pod.bring_up(inner).await?;
        for (range, &address) in self.ranges.cidrs().iter().zip(&sandbox.addresses) {
            let gateway = gateway(range);
            pod.add_address(inner, self.interface_address(address, range)).await?;
            if self.is_routed {
                pod.set_route(route(gateway.into(), None, Some(inner))).await.during("add the route to the gateway")?;
            }
            let anywhere: IpAddr =
                if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
            let default = route(IpNet::new_assert(anywhere, 0), Some(gateway), Some(inner));
            pod.set_route(default).await.during("add the pod's default route")?;
        }
        Ok(())
    }
}
