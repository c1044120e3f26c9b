//! A gRPC server that takes the place of a store member, and fails every call.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use fairlead_http::server::{Handler, Server};
use fairlead_task::SpawnBoxed as _;
use http::Response;
use http::header::CONTENT_TYPE;
use http_body_util::Full;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// Further connections are closed.
const CONNECTIONS_MAX: usize = 256;
const INTERNAL: u16 = 13;

/// Responds to every gRPC call at `address` with the code `Internal`. Dropping the future closes the port and its connections.
///
/// # Errors
/// If the address is in use, or a connection cannot be accepted.
#[fairlead_task::compiled_once]
pub async fn fail_grpc_calls(address: SocketAddr) -> io::Result<Infallible> {
    let (socket, mut connections) = (TcpListener::bind(address).await?, JoinSet::new());
    loop {
        let (tcp, _) = socket.accept().await?;
        while connections.try_join_next().is_some() {}
        if connections.len() < CONNECTIONS_MAX {
            let serving = Server::default().serve_http2(Box::new(tcp), Handler::new(|_| async { failure() }));
            // The client reports a connection that fails.
            connections.spawn_boxed(async move { drop(serving.await) });
        }
    }
}

fn failure() -> http::Result<Response<Full<Bytes>>> {
    let response = Response::builder().header(CONTENT_TYPE, "application/grpc");
    response.header("grpc-status", INTERNAL).header("grpc-message", "injected failure").body(Full::default())
}
