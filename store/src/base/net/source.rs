//! The source address of peer connections under the feature gate `SetMemberLocalAddr`.
//!
//! A peer checks the source address against the client certificate, so it must be the advertised one even if the routing table
//! prefers another.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

use crate::base::config::Url;

const REDIAL: Duration = Duration::from_millis(200);

/// Selects the source address among the advertised peer URLs, and logs the result.
pub(crate) fn source_address(advertised: &[Url]) -> Option<IpAddr> {
    let source = first_usable(advertised);
    match source.map(|address| (address, bound(address))) {
        Some((address, Ok(_))) => tracing::info!(%address, "setting member local address"),
        Some((address, Err(error))) => {
            tracing::warn!(%address, %error, "cannot bind the member local address; until it exists, the routes select one");
        }
        None => {
            tracing::warn!("SetMemberLocalAddr has no effect: no advertised peer URL has an IP other than loopback")
        }
    }
    source
}

fn first_usable(advertised: &[Url]) -> Option<IpAddr> {
    let addresses = advertised.iter().filter_map(|url| url.host().parse::<IpAddr>().ok());
    addresses.map(|ip| ip.to_canonical()).find(|ip| !ip.is_loopback() && !ip.is_unspecified())
}

fn bound(source: IpAddr) -> io::Result<TcpSocket> {
    let socket = if source.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.bind(SocketAddr::new(source, 0))?;
    Ok(socket)
}

/// Connects from `source`, unless it is of the other IP family or this machine lacks it, as behind a NAT.
///
/// The kernel repeats a connection request only after a second or more. A peer that returns, above all one that starts from an
/// old copy, must be reached sooner, so a second attempt begins anew every [`REDIAL`].
pub(super) async fn connect(source: Option<IpAddr>, target: SocketAddr) -> io::Result<TcpStream> {
    let again = async {
        sleep(REDIAL).await;
        loop {
            if let Ok(connected) = timeout(REDIAL, connect_once(source, target)).await {
                return connected;
            }
        }
    };
    tokio::select! {
        biased;
        connected = connect_once(source, target) => connected,
        connected = again => connected,
    }
}

async fn connect_once(source: Option<IpAddr>, target: SocketAddr) -> io::Result<TcpStream> {
    match source.filter(|source| source.is_ipv4() == target.is_ipv4()).map(bound) {
        Some(Ok(socket)) => socket.connect(target).await,
        Some(Err(error)) if error.kind() != io::ErrorKind::AddrNotAvailable => Err(error),
        _ => TcpStream::connect(target).await,
    }
}

#[cfg(test)]
mod tests {
    use tower::ServiceExt as _;

    use super::*;
    use crate::base::config::Config;
    use crate::base::net::Connector;

    #[test]
    fn the_source_is_the_first_ip_that_is_neither_loopback_nor_unspecified() {
        let first = |hosts: &[&str]| {
            let urls: Vec<_> = hosts.iter().map(|host| Url::parse(&format!("http://{host}:1")).unwrap()).collect();
            first_usable(&urls).map(|ip| ip.to_string())
        };
        assert_eq!(first(&["a.test", "127.0.0.2", "0.0.0.0", "[::1]", "[::]"]), None);
        assert_eq!(first(&["a.test", "192.0.2.3", "192.0.2.4"]).unwrap(), "192.0.2.3");
        assert_eq!(first(&["[2001:db8::1]"]).unwrap(), "2001:db8::1");
    }

    #[tokio::test]
    async fn peers_are_dialled_from_the_source_address_if_it_fits() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = Url::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        for (source, seen) in [("127.0.0.3", "127.0.0.3"), ("::1", "127.0.0.1")] {
            let connector = Connector::new(&Config::default().peer_tls, &[]).unwrap().with_source(source.parse().ok());
            let _stream = connector.dial(&url).oneshot(http::Uri::default()).await.unwrap();
            assert_eq!(listener.accept().await.unwrap().1.ip().to_string(), seen);
        }
    }
}
