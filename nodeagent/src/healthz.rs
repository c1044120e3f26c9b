//! The plain HTTP port for local health checks.

use std::convert::Infallible;
use std::time::Duration;

use fairlead_http::server::{Handler, Server};
use futures::StreamExt as _;
use http::{Request, Response, StatusCode};
use tokio::net::{TcpListener, TcpStream};

/// Further connections wait in the listen queue.
const CONNECTIONS_MAX: usize = 64;
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(5);

/// Never returns.
pub(crate) async fn serve(listener: TcpListener) {
    let accept = |listener: TcpListener| async move { Some((listener.accept().await, listener)) };
    let connections = futures::stream::unfold(listener, accept).then(|accepted| async {
        if accepted.is_err() {
            // Out of file descriptors, for example.
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        accepted.ok().map(|(stream, _)| stream)
    });
    connections.for_each_concurrent(CONNECTIONS_MAX, respond).await;
}

async fn respond(stream: Option<TcpStream>) {
    let Some(stream) = stream else { return };
    let service = Handler::new(|request: Request<_>| {
        let (status, body) = match request.uri().path() {
            "/healthz" | "/healthz/ping" => (StatusCode::OK, "ok"),
            _ => (StatusCode::NOT_FOUND, "404 page not found\n"),
        };
        let mut response = Response::new(body.to_owned());
        *response.status_mut() = status;
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let mut server = Server::default();
    server.http1.keep_alive(false);
    let connection = server.serve_http1(Box::new(stream), service);
    if !matches!(tokio::time::timeout(CONNECTION_TIME_MAX, connection).await, Ok(Ok(()))) {
        tracing::debug!("a health check connection ended without a response");
    }
}
