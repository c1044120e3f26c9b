//! The kernel's WireGuard interface.
//!
//! The private key is generated with the interface and stored only in the kernel, so it outlives the agent but not a reboot.
//! Source of the numbers: `linux/wireguard.h`.
//!
//! Other nodes read the public key from the annotation `fairlead.io/wireguard-public-key`. If two Nodes have the same key, the
//! newer one gets it.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;

use fairlead_cni::netlink::{Netlink, is_errno};
use fairlead_cni::{During as _, Error, Result};
use fairlead_nft::netlink::{ACK, DUMP, Generic, NESTED, attribute, attributes, find};
use ipnet::Ipv4Net;
use nix::errno::Errno;
use rtnetlink::LinkWireguard;

/// The name of the interface.
pub const NAME: &str = "fairlead-wg";
/// The bytes to leave free in a packet, as WireGuard's own tools do.
pub const OVERHEAD: u32 = 80;
/// Flannel's, so that the same firewall rules apply.
const PORT: u16 = 51820;

const AF_INET: u16 = 2;
const WG_CMD_GET_DEVICE: u8 = 0;
const WG_CMD_SET_DEVICE: u8 = 1;
const WGDEVICE_A_IFINDEX: u16 = 1;
const WGDEVICE_A_PRIVATE_KEY: u16 = 3;
const WGDEVICE_A_PUBLIC_KEY: u16 = 4;
const WGDEVICE_A_LISTEN_PORT: u16 = 6;
const WGDEVICE_A_PEERS: u16 = 8;
const WGPEER_A_PUBLIC_KEY: u16 = 1;
const WGPEER_A_FLAGS: u16 = 3;
const WGPEER_A_ENDPOINT: u16 = 4;
const WGPEER_A_ALLOWEDIPS: u16 = 9;
const WGPEER_F_REMOVE_ME: u32 = 1;
const WGPEER_F_REPLACE_ALLOWEDIPS: u32 = 2;
const WGALLOWEDIP_A_FAMILY: u16 = 1;
const WGALLOWEDIP_A_IPADDR: u16 = 2;
const WGALLOWEDIP_A_CIDR_MASK: u16 = 3;

/// A node's public key.
pub type Key = [u8; 32];
/// The address and the pod CIDR of each other node.
pub type Peers = BTreeMap<Key, (Ipv4Addr, Ipv4Net)>;

/// Returns the interface's index.
pub(crate) async fn ensure(netlink: &Netlink) -> Result<u32> {
    if let Some(link) = netlink.link(NAME).await? {
        return Ok(link.header.index);
    }
    match netlink.0.link().add(LinkWireguard::new(NAME).build()).execute().await {
        Err(error) if is_errno(&error, Errno::EOPNOTSUPP) => {
            return Err(Error("the kernel has no WireGuard support; choose another --network-backend".to_owned()));
        }
        created => created.during(format_args!("create {NAME}"))?,
    }
    netlink.index_of(NAME).await
}

/// Gives the interface a key, its port and exactly these peers, and returns its public key. Sessions of unchanged peers go on.
pub async fn configure(peers: &Peers) -> Result<Key> {
    let index = Netlink::connect()?.index_of(NAME).await?;
    reconcile(index, peers).during(format_args!("configure {NAME} on UDP port {PORT}"))
}

fn reconcile(index: u32, peers: &Peers) -> io::Result<Key> {
    let (socket, interface) = (Generic::open(c"wireguard")?, attribute(WGDEVICE_A_IFINDEX, &index.to_ne_bytes()));
    let get = || socket.request(WG_CMD_GET_DEVICE, DUMP, &interface);
    let set = |change: Vec<u8>| socket.request(WG_CMD_SET_DEVICE, ACK, &[interface.clone(), change].concat());
    let mut device = get()?;
    if find(&device, WGDEVICE_A_PUBLIC_KEY).is_none() {
        set(attribute(WGDEVICE_A_PRIVATE_KEY, &rand::random::<[u8; 32]>()))?;
        device = get()?;
    }
    for change in changes(&device, peers) {
        set(change)?;
    }
    find(&device, WGDEVICE_A_PUBLIC_KEY).and_then(|key| key.try_into().ok()).ok_or(io::ErrorKind::InvalidData.into())
}

/// A `sockaddr_in`.
fn endpoint(address: Ipv4Addr) -> Vec<u8> {
    [&AF_INET.to_ne_bytes()[..], &PORT.to_be_bytes(), &address.octets(), &[0; 8]].concat()
}

fn list_of_one(kind: u16, fields: &[Vec<u8>]) -> Vec<u8> {
    attribute(kind | NESTED, &attribute(NESTED, &fields.concat()))
}

fn peer_change(key: &[u8], flags: u32, rest: Vec<u8>) -> Vec<u8> {
    list_of_one(
        WGDEVICE_A_PEERS,
        &[attribute(WGPEER_A_PUBLIC_KEY, key), attribute(WGPEER_A_FLAGS, &flags.to_ne_bytes()), rest],
    )
}

fn is_current(peer: &[u8], address: Ipv4Addr, pods: Ipv4Net) -> bool {
    let allowed = attributes(find(peer, WGPEER_A_ALLOWEDIPS).unwrap_or_default());
    let allowed = allowed.map(|(_, it)| find(it, WGALLOWEDIP_A_IPADDR).zip(find(it, WGALLOWEDIP_A_CIDR_MASK)));
    find(peer, WGPEER_A_ENDPOINT) == Some(&endpoint(address)[..])
        && allowed.eq([Some((&pods.network().octets()[..], &[pods.prefix_len()][..]))])
}

/// The attributes, one for each request, that bring a device as the kernel has reported it to the wanted state.
fn changes(device: &[u8], wanted: &Peers) -> Vec<Vec<u8>> {
    let (mut changes, mut missing) = (Vec::new(), wanted.clone());
    if find(device, WGDEVICE_A_LISTEN_PORT) != Some(&PORT.to_ne_bytes()[..]) {
        changes.push(attribute(WGDEVICE_A_LISTEN_PORT, &PORT.to_ne_bytes()));
    }
    let lists = attributes(device).filter(|(kind, _)| *kind == WGDEVICE_A_PEERS);
    for (_, peer) in lists.flat_map(|(_, list)| attributes(list)) {
        let Some(key) = find(peer, WGPEER_A_PUBLIC_KEY) else { continue };
        match wanted.get(key) {
            Some(&(address, pods)) if is_current(peer, address, pods) => _ = missing.remove(key),
            Some(_) => {}
            None => changes.push(peer_change(key, WGPEER_F_REMOVE_ME, Vec::new())),
        }
    }
    for (key, (address, pods)) in missing {
        let range = [
            attribute(WGALLOWEDIP_A_FAMILY, &AF_INET.to_ne_bytes()),
            attribute(WGALLOWEDIP_A_IPADDR, &pods.network().octets()),
            attribute(WGALLOWEDIP_A_CIDR_MASK, &[pods.prefix_len()]),
        ];
        let rest = [attribute(WGPEER_A_ENDPOINT, &endpoint(address)), list_of_one(WGPEER_A_ALLOWEDIPS, &range)];
        changes.push(peer_change(&key, WGPEER_F_REPLACE_ALLOWEDIPS, rest.concat()));
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_peers_that_differ_are_written() {
        let peer = |key: u8, node: u8| {
            ([key; 32], ([198, 18, 0, node].into(), Ipv4Net::new_assert([10, 1, node, 0].into(), 24)))
        };
        let device = changes(&[], &[peer(1, 1), peer(2, 2)].into()).concat();
        assert!(changes(&device, &[peer(1, 1), peer(2, 2)].into()).is_empty());
        assert_eq!(changes(&device, &[peer(1, 1), peer(2, 3)].into()).len(), 1);
        assert_eq!(changes(&device, &[peer(1, 1)].into()), [peer_change(&[2; 32], WGPEER_F_REMOVE_ME, Vec::new())]);
    }
}
