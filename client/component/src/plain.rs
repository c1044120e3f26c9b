//! Plain HTTP for health checks and metrics: one response per connection.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use fairlead_http::server::{Handler, Server};
use futures::StreamExt as _;
use http::{Request, Response};
use tokio::net::{TcpListener, TcpStream};

/// For each port. Further connections wait in the listen queue.
const CONNECTIONS_MAX: usize = 64;
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(5);
/// After a failure, such as a lack of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Passes the path of each request to `respond`. Connections to local addresses that are not `is_open` are closed. Never returns.
pub async fn serve_plain(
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
            if !matches!(tokio::time::timeout(CONNECTION_TIME_MAX, served).await, Ok(Ok(()))) {
                tracing::debug!("a health check connection ended without a response");
            }
        }
    };
    futures::stream::unfold(listener, accept).for_each_concurrent(CONNECTIONS_MAX, connection).await;
}
