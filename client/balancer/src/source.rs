//! Detects that the machine has a new address, after which a connection from the old one is dead without any error.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(3);

/// Resolves once the machine lacks `source`, and has a route to `peer` from another address. Without a route the connection is
/// kept, because the address may return with its link.
pub(crate) async fn replaced(source: IpAddr, peer: SocketAddr) {
    let any: IpAddr = if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    loop {
        tokio::time::sleep(INTERVAL).await;
        // Connecting a UDP socket sends nothing.
        if UdpSocket::bind((source, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
            && UdpSocket::bind((any, 0)).and_then(|socket| socket.connect(peer)).is_ok()
        {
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
}
