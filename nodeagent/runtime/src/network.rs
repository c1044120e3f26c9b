//! The pod network: a bridge in the agent's network namespace, a veth pair for each pod, and the choice of addresses.
//!
//! The sandboxes' records are the only record of which addresses are taken, so a crash cannot leak one.

use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use futures::TryStreamExt;
use ipnet::IpNet;
use nix::errno::Errno;
use rtnetlink::packet_route::address::AddressHeaderFlags;
use rtnetlink::packet_route::link::{InfoData, InfoVeth};
use rtnetlink::{Handle, LinkBridge, LinkUnspec, LinkVeth, RouteMessageBuilder};

use crate::support::{Context, Result, failed};

const POD_INTERFACE: &str = "eth0";
const LOOPBACK_INDEX: u32 = 1;

/// A bridge with at most one range for each address family.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    pub(crate) ranges: Vec<IpNet>,
    /// The offset in each range that was handed out last. Addresses are reused as late as possible.
    last: Vec<u128>,
}

fn address_at(range: &IpNet, offset: u128) -> IpAddr {
    match range.network() {
        IpAddr::V4(base) => Ipv4Addr::from_bits(base.to_bits() + offset as u32).into(),
        IpAddr::V6(base) => Ipv6Addr::from_bits(base.to_bits() + offset).into(),
    }
}

fn gateway(range: &IpNet) -> IpAddr {
    address_at(range, 1)
}

/// An interface's hardware address follows from its IP address, so neighbours' caches stay right when the address is reused.
fn hardware_address(address: IpAddr) -> Vec<u8> {
    let low = match address {
        IpAddr::V4(address) => address.to_bits(),
        IpAddr::V6(address) => address.to_bits() as u32,
    };
    [&[0x0a, 0x58][..], &low.to_be_bytes()].concat()
}

fn veth_name(sandbox_id: &str) -> String {
    format!("veth{sandbox_id:.11}")
}

impl Network {
    pub(crate) fn parse(cidrs: &str) -> Result<Self> {
        let parse = |text: &str| {
            text.trim().parse().map(|range: IpNet| range.trunc()).context(format!("invalid pod CIDR {text:?}"))
        };
        let ranges = cidrs.split(',').map(parse).collect::<Result<Vec<_>>>()?;
        if let Some(range) = ranges.iter().find(|range| range.max_prefix_len() - range.prefix_len() < 2) {
            return failed(format!("the pod CIDR {range} has no address for a pod"));
        }
        if ranges.len() > ranges.iter().map(IpNet::max_prefix_len).collect::<HashSet<_>>().len() {
            return failed(format!("the pod CIDRs {cidrs:?} have more than one range of an address family"));
        }
        Ok(Self { last: vec![1; ranges.len()], ranges })
    }

    /// Named after the first range, so that nodes in one network namespace get a bridge each.
    fn bridge_name(&self) -> String {
        let text = self.ranges.first().map(IpNet::to_string).unwrap_or_default();
        format!(
            "fl-{:08x}",
            text.bytes().fold(0x811c_9dc5u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
        )
    }

    /// A free address of each range. The network's, the gateway's and the broadcast address are left out.
    pub(crate) fn allocate(&mut self, taken: &HashSet<IpAddr>) -> Result<Vec<IpAddr>> {
        let allocate = |(range, last): (&IpNet, &mut u128)| {
            let end = (1u128 << (range.max_prefix_len() - range.prefix_len()).min(32)) - 1;
            let Some(offset) =
                (*last + 1..end).chain(2..=*last).find(|offset| !taken.contains(&address_at(range, *offset)))
            else {
                return failed(format!("no IP addresses available in range {range}"));
            };
            *last = offset;
            Ok(address_at(range, offset))
        };
        self.ranges.iter().zip(&mut self.last).map(allocate).collect()
    }

    /// Creates the bridge unless it exists, and returns its index.
    pub(crate) async fn ensure_bridge(&self) -> Result<u32> {
        let (netlink, name) = (connect()?, self.bridge_name());
        let operation = format!("failed to set up the bridge {name}");
        let gateway_address = self.ranges.first().map(|range| hardware_address(gateway(range))).unwrap_or_default();
        let created = netlink.link().add(LinkBridge::new(&name).address(gateway_address).up().build()).execute().await;
        unless(Errno::EEXIST, created).context(&operation)?;
        let index = index_of(&netlink, &name).await?;
        for range in &self.ranges {
            add_address(&netlink, index, gateway(range), range).await.context(&operation)?;
        }
        Ok(index)
    }

    pub(crate) async fn remove_bridge(&self) -> Result<()> {
        remove_link(&self.bridge_name()).await
    }

    /// Connects the network namespace of a shim, given by its PID and its pidfd, to the bridge.
    pub(crate) async fn connect_pod(
        &self,
        sandbox_id: &str,
        shim: (u32, Arc<OwnedFd>),
        addresses: &[IpAddr],
    ) -> Result<()> {
        let node = connect()?;
        let bridge = match index_of(&node, &self.bridge_name()).await {
            Ok(index) => index,
            Err(_) => self.ensure_bridge().await?,
        };
        let hardware = addresses.first().copied().map(hardware_address).unwrap_or_default();
        let peer = LinkUnspec::new_with_name(POD_INTERFACE).address(hardware).setns_by_pid(shim.0).build();
        let pair =
            LinkVeth::new(&veth_name(sandbox_id), POD_INTERFACE).set_info_data(InfoData::Veth(InfoVeth::Peer(peer)));
        node.link()
            .add(pair.controller(bridge).up().build())
            .execute()
            .await
            .context("failed to create the pod's veth pair")?;

        let pod = in_namespace(shim.1, connect).await?;
        let index = index_of(&pod, POD_INTERFACE).await?;
        for link in [LOOPBACK_INDEX, index] {
            pod.link()
                .set(LinkUnspec::new_with_index(link).up().build())
                .execute()
                .await
                .context("failed to bring up the pod's interfaces")?;
        }
        for (range, address) in self.ranges.iter().zip(addresses) {
            add_address(&pod, index, *address, range).await.context(format!("failed to add the address {address}"))?;
            let route = match gateway(range) {
                IpAddr::V4(gateway) => {
                    RouteMessageBuilder::<Ipv4Addr>::new().gateway(gateway).output_interface(index).build()
                }
                IpAddr::V6(gateway) => {
                    RouteMessageBuilder::<Ipv6Addr>::new().gateway(gateway).output_interface(index).build()
                }
            };
            pod.route().add(route).execute().await.context("failed to add the pod's default route")?;
        }
        Ok(())
    }
}

/// The kernel would remove the pair with the namespace, but possibly after its address has been handed out again.
pub(crate) async fn disconnect_pod(sandbox_id: &str) -> Result<()> {
    remove_link(&veth_name(sandbox_id)).await
}

async fn remove_link(name: &str) -> Result<()> {
    let (name, runtime) = (name.to_owned(), tokio::runtime::Handle::current());
    // The kernel does the work inside the system call, and it takes tens of milliseconds.
    crate::support::blocking(move || {
        let _context = runtime.enter();
        let (connection, netlink, _) = rtnetlink::new_connection().context("failed to open a netlink socket")?;
        let request =
            std::pin::pin!(netlink.link().del_with_message(LinkUnspec::new_with_name(&name).build()).execute());
        match runtime.block_on(futures::future::select(request, connection)) {
            futures::future::Either::Left((result, _)) => {
                unless(Errno::ENODEV, result).context(format!("failed to remove the interface {name}"))
            }
            futures::future::Either::Right(_) => failed("the netlink socket was closed"),
        }
    })
    .await
}

fn unless(
    harmless: Errno,
    result: std::result::Result<(), rtnetlink::Error>,
) -> std::result::Result<(), rtnetlink::Error> {
    match result {
        Err(rtnetlink::Error::NetlinkError(message)) if message.raw_code().abs() == harmless as i32 => Ok(()),
        result => result,
    }
}

/// A netlink connection in the calling thread's network namespace. It closes with the handle.
fn connect() -> Result<Handle> {
    let (connection, handle, _) = rtnetlink::new_connection().context("failed to open a netlink socket")?;
    tokio::spawn(connection);
    Ok(handle)
}

async fn index_of(netlink: &Handle, name: &str) -> Result<u32> {
    let links: Vec<_> = netlink
        .link()
        .get()
        .match_name(name)
        .execute()
        .try_collect()
        .await
        .context(format!("failed to find the interface {name}"))?;
    links.first().map_or_else(|| failed(format!("failed to find the interface {name}")), |link| Ok(link.header.index))
}

async fn add_address(
    netlink: &Handle,
    index: u32,
    address: IpAddr,
    range: &IpNet,
) -> std::result::Result<(), rtnetlink::Error> {
    let mut request = netlink.address().add(index, address, range.prefix_len()).replace();
    // Duplicate address detection would leave an IPv6 address unusable for a second.
    request.message_mut().header.flags.set(AddressHeaderFlags::Nodad, address.is_ipv6());
    request.execute().await
}

/// Runs `work` on a new thread in the network namespace of a process. A socket stays in the namespace where it was created.
pub(crate) async fn in_namespace<T: Send + 'static>(
    process: Arc<OwnedFd>,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let operation = "failed to enter the pod's network namespace";
    let (runtime, (sender, receiver)) = (tokio::runtime::Handle::current(), tokio::sync::oneshot::channel());
    let thread = std::thread::Builder::new().spawn(move || {
        let _context = runtime.enter();
        drop(sender.send(
            nix::sched::setns(&*process, nix::sched::CloneFlags::CLONE_NEWNET).context(operation).and_then(|()| work()),
        ));
    });
    thread.context(operation)?;
    receiver.await.context(operation)?
}
