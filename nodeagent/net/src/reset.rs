//! Removes what a node's network has put into the kernel, and ends its data plane process.

use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use fairlead_cni::netlink::{LOOPBACK, Netlink, name_of, remove_link};
use fairlead_cni::{BRIDGE_PREFIX, During as _, Error, ROUTED_PREFIX, Result};
use rtnetlink::packet_route::link::LinkAttribute;

use crate::DNS_ADDRESS;
use crate::data_plane::{Process, dns_port};

/// The exclusive right to change the network of a network namespace. It ends with the process at the latest.
#[derive(Debug)]
pub struct Claim {
    /// An abstract name, which belongs to the network namespace.
    _socket: UnixDatagram,
}

impl Claim {
    /// Takes the claim for the calling thread's network namespace.
    ///
    /// # Errors
    /// If another process has it.
    pub fn take() -> Result<Claim> {
        match SocketAddr::from_abstract_name("fairlead-network").and_then(|name| UnixDatagram::bind_addr(&name)) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => {
                Err(Error("a node agent with --network is running on this machine; stop it first".to_owned()))
            }
            bound => Ok(Claim { _socket: bound.during("claim the network")? }),
        }
    }
}

fn is_numbered(name: &str, prefix: &str, digits: usize) -> bool {
    name.strip_prefix(prefix)
        .is_some_and(|rest| rest.len() == digits && rest.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Removes the data plane process, the interfaces, routes, tables and addresses, and returns a line for each. Sysctls stay.
///
/// # Errors
/// If pods are still attached, which would lose their policies; or if something cannot be removed.
pub async fn reset(_: &Claim) -> Result<Vec<String>> {
    let (netlink, mut removed) = (Netlink::connect()?, Vec::new());
    let links = netlink.links().await?;
    let bridges = || links.iter().filter(|link| is_numbered(name_of(link), BRIDGE_PREFIX, 8));
    let attached = links.iter().find(|link| {
        let is_bridged =
            bridges().any(|bridge| link.attributes.contains(&LinkAttribute::Controller(bridge.header.index)));
        is_bridged || is_numbered(name_of(link), ROUTED_PREFIX, 11)
    });
    if let Some(link) = attached {
        return Err(Error(format!("a pod still runs on the interface {}; name its agent's --root-dir", name_of(link))));
    }
    while let Some(mut process) = Process::find().await? {
        process.stop().await?;
        removed.push(format!("the data plane process {}", process.id));
    }
    let routes = netlink.own_routes().await?;
    removed.extend((!routes.is_empty()).then(|| format!("{} routes", routes.len())));
    for route in routes {
        netlink.remove_route(route).await?;
    }
    let is_tunnel =
        |name: &str| fairlead_overlay::INTERFACES.contains(&name) || name == fairlead_overlay::wireguard::NAME;
    for link in bridges().chain(links.iter().filter(|link| is_tunnel(name_of(link)))) {
        remove_link(name_of(link)).await?;
        removed.push(format!("the interface {}", name_of(link)));
    }
    if netlink.remove_address(LOOPBACK, DNS_ADDRESS.into()).await? {
        removed.push(format!("the address {DNS_ADDRESS}"));
    }
    let announced = fairlead_announce::remove_addresses(&netlink).await?;
    removed.extend(announced.iter().map(|address| format!("the address {address}")));
    let probed = crate::reachability::set_probe_address(&netlink, None).await?;
    removed.extend(probed.iter().map(|address| format!("the address {address}")));
    let tables = match tokio::process::Command::new("nft").args(["list", "tables", "inet"]).output().await {
        // Without nft none was created.
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(removed),
        Ok(output) if !output.status.success() => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
        listed => {
            listed.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).map_err(|error| error.to_string())
        }
    };
    let tables = tables.during("list the nftables tables")?;
    let others = [fairlead_proxy::TABLE, fairlead_policy_rules::TABLE, fairlead_announce::TABLE, dns_port::TABLE];
    for table in fairlead_cni::TABLES.into_iter().chain(others) {
        if tables.lines().any(|line| line.strip_prefix("table inet ") == Some(table)) {
            fairlead_nft::delete_table(table).await.during(format_args!("remove the table {table}"))?;
            removed.push(format!("the table inet {table}"));
        }
    }
    Ok(removed)
}
