//! Plain HTTP for health checks and metrics: one response per connection.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use fairlead_http::server::{Handler, Server};
use futures::StreamExt as _;
use http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Request, Response, StatusCode};
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpStream};

/// For each port. Further connections wait in the listen queue.
const CONNECTIONS_MAX: usize = 64;
const BACKLOG: i32 = 128;
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(5);
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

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

/// Passes the path of each request to `respond`. Connections to local addresses that are not `is_open` are closed. Never returns.
pub(crate) async fn serve(
    listener: TcpListener,
    is_open: impl Fn(SocketAddr) -> bool + Sync,
    respond: impl Fn(&str) -> Response<String> + Sync,
) {
    let accept = |listener: TcpListener| async move {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => return Some((stream, listener)),
                Err(_) => tokio::time::sleep(ACCEPT_RETRY).await,
            }
        }
    };
    let (is_open, respond) = (&is_open, &respond);
    let connection = |stream: TcpStream| async move {
        if stream.local_addr().is_ok_and(is_open) {
            let service = Handler::new(|request: Request<_>| {
                std::future::ready(Ok::<_, Infallible>(respond(request.uri().path())))
            });
            let mut server = Server::default();
            server.http1.keep_alive(false);
            let served = server.serve_http1(Box::new(stream), service);
            // A client that goes away is no error of ours.
            let _ = tokio::time::timeout(CONNECTION_TIME_MAX, served).await;
        }
    };
    futures::stream::unfold(listener, accept).for_each_concurrent(CONNECTIONS_MAX, connection).await;
}
