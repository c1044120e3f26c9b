//! The sockets and responses of the ports for health checks and metrics.

use std::io;
use std::net::SocketAddr;

use http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Response, StatusCode};
use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;

const BACKLOG: i32 = 128;

/// Listens. A wildcard address stands for both families, if the kernel has IPv6.
pub(crate) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let dual = address.ip().is_unspecified().then(|| Socket::new(Domain::IPV6, Type::STREAM, None).ok()).flatten();
    let (socket, address) = match dual {
        Some(socket) => socket.set_only_v6(false).map(|()| (socket, SocketAddr::from(([0; 16], address.port()))))?,
        None => (Socket::new(Domain::for_address(address), Type::STREAM, None)?, address),
    };
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

pub(crate) fn response(status: StatusCode, content_type: &'static str, body: String) -> Response<String> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

pub(crate) fn not_found() -> Response<String> {
    response(StatusCode::NOT_FOUND, "text/plain", "404 page not found\n".to_owned())
}
