//! The socket options by which NetworkPolicy recognizes the proxy.

use std::io;
use std::net::SocketAddr;

use fairlead_services::{INGRESS_MARK, INGRESS_TTL};
use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream};

/// Connects to an endpoint with the proxy's mark and TTL.
pub(super) async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv6() { TcpSocket::new_v6() } else { TcpSocket::new_v4() }?;
    if address.is_ipv4() {
        SockRef::from(&socket).set_ttl_v4(INGRESS_TTL.into())?;
    }
    mark(&socket)?;
    socket.connect(address).await
}

/// Marks a socket before it listens or connects. A process that may not do so cannot enforce policies either.
pub(super) fn mark(socket: &TcpSocket) -> io::Result<()> {
    match SockRef::from(socket).set_mark(INGRESS_MARK) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        result => result,
    }
}
