//! This machine's name, address and ports.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use fairlead_cni::netlink::Netlink;
pub(crate) use fairlead_nft::addresses::lacks;

use crate::error::{During as _, Error, Result, retry};

pub(crate) const APISERVER_PORT: u16 = 6443;
pub(crate) const BALANCER_PORT: u16 = 6444;
pub(crate) const STORE_PORT: u16 = 2379;
pub(crate) const PEER_PORT: u16 = 2380;
pub(crate) const STORE_METRICS_PORT: u16 = 2381;
pub(crate) const NODE_PORT: u16 = 10250;
pub(crate) const NODE_HEALTH_PORT: u16 = 10248;
pub(crate) const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// The components of a run that was killed take a moment to release their ports.
const PORT_PATIENCE: Duration = Duration::from_secs(2);

pub(crate) fn https(address: IpAddr, port: u16) -> String {
    format!("https://{}", SocketAddr::new(address, port))
}

pub(crate) fn unspecified(family: IpAddr) -> IpAddr {
    if family.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

/// `--node-name`, or the host name in lower case.
pub(crate) fn name(given: Option<&str>) -> Result<String> {
    let name = given.map_or_else(|| rustix::system::uname().nodename().to_string_lossy().to_lowercase(), str::to_owned);
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        !label.is_empty() && label.bytes().all(is_allowed) && label.trim_matches('-') == label
    };
    // It is also the value of the label kubernetes.io/hostname.
    if name.len() > 63 || !name.split('.').all(is_label) {
        let rule = "at most 63 lower-case letters, digits, - and .";
        return Err(Error::permanent(format_args!("{name:?} is not a valid node name ({rule}); set --node-name")));
    }
    Ok(name)
}

/// The source address of the route to `target`. Connecting a UDP socket sends nothing.
pub(crate) fn source_address(target: IpAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((unspecified(target), 0)).ok()?;
    socket.connect((target, APISERVER_PORT)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The IPv4 addresses of an interface. The query has its own thread, so the caller may be inside a runtime or not.
pub(crate) fn interface_addresses(name: &str) -> Result<Vec<IpAddr>> {
    const OPERATION: &str = "find the interface's addresses";
    let list = async || -> std::result::Result<Vec<IpAddr>, fairlead_cni::Error> {
        let netlink = Netlink::connect()?;
        let (index, all) = (netlink.index_of(name).await?, netlink.addresses().await?);
        Ok(all
            .into_iter()
            .filter_map(|(each, address)| (each == index && address.is_ipv4()).then_some(address))
            .collect())
    };
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().during(OPERATION)?;
        runtime.block_on(list()).during(OPERATION)
    };
    std::thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// A server's address: `given`, or that of the route to `peer`, or that of the default route.
pub(crate) fn address(given: Option<IpAddr>, peer: Option<IpAddr>) -> Result<IpAddr> {
    let documentation = Ipv4Addr::new(192, 0, 2, 1).into();
    let address = given.or_else(|| source_address(peer.unwrap_or(documentation)));
    let address = address.ok_or_else(|| {
        Error::permanent(
            "cannot detect this machine's address: there is no default route or route to the server; set --node-ip",
        )
    })?;
    if address.is_loopback() || address.is_unspecified() || address.is_multicast() {
        return Err(Error::permanent(format_args!("pods and other machines cannot reach {address}; set --node-ip")));
    }
    Ok(address)
}

/// Fails unless each component can listen on its address.
pub(crate) async fn check_ports(ports: &[(&str, IpAddr, u16)]) -> Result<()> {
    let check = |&(component, address, port): &(&str, IpAddr, u16)| {
        TcpListener::bind((address, port)).map(drop).map_err(|error| {
            let failure = format!("the {component} cannot listen on {}: {error}", SocketAddr::new(address, port));
            match error.kind() {
                ErrorKind::AddrInUse => {
                    Error::transient(format_args!("{failure}; `ss -ltnp` shows what uses the port"))
                }
                ErrorKind::AddrNotAvailable => {
                    Error::permanent(format_args!("this machine lacks that address: {failure}"))
                }
                _ => Error::permanent(failure),
            }
        })
    };
    retry("a free port", PORT_PATIENCE, async || ports.iter().try_for_each(check)).await
}
