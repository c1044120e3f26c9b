//! Binding the port. Source: apiserver `pkg/server/options/serving.go` (`CreateListener`).

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;

/// Connections that the kernel keeps for us before they are accepted.
const BACKLOG_CONNECTIONS_MAX: i32 = 4_096;

/// An address that cannot be had.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {source}; try another --bind-address or --secure-port")]
pub struct CannotBind {
    address: SocketAddr,
    source: io::Error,
}

/// Listens there; `0.0.0.0` also takes IPv6, as with Go. With `shares_port` others may listen on the same.
///
/// # Errors
/// [`CannotBind`], above all when somebody else has the port.
pub(crate) fn bind(address: IpAddr, port: u16, shares_port: bool) -> Result<TcpListener, CannotBind> {
    let wanted = SocketAddr::new(address, port);
    let bound = match address {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => {
            match try_bind(SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), port), shares_port) {
                // A machine without IPv6.
                Err(error) if !matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied) => {
                    try_bind(wanted, shares_port)
                }
                bound => bound,
            }
        }
        _ => try_bind(wanted, shares_port),
    };
    bound.map_err(|source| CannotBind { address: wanted, source })
}

fn try_bind(address: SocketAddr, shares_port: bool) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED) {
        socket.set_only_v6(false)?;
    }
    // A restart must not wait for connections that linger.
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(shares_port)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG_CONNECTIONS_MAX)?;
    TcpListener::from_std(socket.into())
}
