//! Detects that the machine has a new address, after which a connection from the old one is dead without any error.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(3);

/// Resolves once the machine lacks `source`, and has a route to `peer` from another address. Without a route the connection is
/// kept, because the address may return with its link.
pub(crate) async fn replaced(source: IpAddr, peer: SocketAddr) {
    let any: IpAddr = if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    // Connecting a UDP socket sends nothing. Unlike binding, it fails for a lost address even with `ip_nonlocal_bind`.
    let has_route = |from: IpAddr| UdpSocket::bind((from, 0)).and_then(|socket| socket.connect(peer));
    let is_lost =
        |error: io::Error| matches!(error.kind(), ErrorKind::AddrNotAvailable | ErrorKind::NetworkUnreachable);
    loop {
        tokio::time::sleep(INTERVAL).await;
        // The second check is for a link that has just returned.
        if has_route(source).is_err_and(is_lost) && has_route(any).is_ok() && has_route(source).is_err_and(is_lost) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_address_that_the_machine_lacks_is_replaced() {
        let peer = UdpSocket::bind("127.0.0.1:0").unwrap();
        for (source, expected) in [([127, 0, 0, 1], false), ([127, 0, 0, 2], false), ([203, 0, 113, 77], true)] {
            let result = tokio::time::timeout(INTERVAL * 2, replaced(source.into(), peer.local_addr().unwrap())).await;
            assert_eq!(result.is_ok(), expected, "{source:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_address_is_replaced_although_any_address_can_be_bound() {
        fairlead_nft::skip_without_root!();
        fairlead_nft::lab::Namespace::enter().shell(
            "echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind; ip link add one up type veth peer name two\n\
             ip link set two up; ip address add 198.18.0.2/24 dev one",
        );
        for (source, expected) in [([198, 18, 0, 2], false), ([198, 18, 0, 3], true)] {
            let result = tokio::time::timeout(INTERVAL * 2, replaced(source.into(), ([198, 18, 0, 1], 1).into())).await;
            assert_eq!(result.is_ok(), expected, "{source:?}");
        }
    }
}
