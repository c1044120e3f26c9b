//! Serves a tower service, such as a gRPC server or a router, to trusted local clients: there is no TLS, limit or timeout.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Incoming;
use tokio::net::{TcpListener, UnixListener};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::{Service, ServiceExt as _};

use super::{Connection, Handler, Server};
use crate::{BoxError, Stream};

/// An accept fails when file descriptors have run out, and would fail again at once.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// A listening socket for fakes, tests and failpoints.
#[derive(Debug)]
#[non_exhaustive]
pub enum Listener {
    /// A TCP socket.
    Tcp(TcpListener),
    /// A Unix socket.
    Unix(UnixListener),
}

impl Listener {
    /// Serves until `shutdown`, then waits for the requests in flight. Dropping the future starts the same shutdown.
    pub fn serve<S, B>(self, service: S, shutdown: &CancellationToken) -> BoxFuture<'static, ()>
    where
        S: Service<Request<Incoming>, Response = Response<B>> + Clone + Send + 'static,
        S::Future: Send,
        S::Error: Into<BoxError>,
        B: hyper::body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let handler = move || {
            let service = service.clone();
            Handler::new(move |request| service.clone().oneshot(request))
        };
        self.run(Box::new(handler), shutdown.child_token())
    }

    fn run(
        self,
        handler: Box<dyn Fn() -> Handler<'static> + Send>,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let _shutdown_on_drop = shutdown.clone().drop_guard();
            let (mut server, connections) = (Server::default(), TaskTracker::new());
            server.http2.max_concurrent_streams(None);
            while let Some(accepted) = shutdown.run_until_cancelled(self.accept()).await {
                match accepted {
                    Ok(stream) => drop(connections.spawn(drive(server.serve(stream, handler()), shutdown.clone()))),
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection");
                        tokio::time::sleep(ACCEPT_BACKOFF).await;
                    }
                }
            }
            drop(self);
            connections.close();
            connections.wait().await;
        })
    }

    async fn accept(&self) -> io::Result<Stream> {
        match self {
            Listener::Tcp(listener) => Ok(Box::new(listener.accept().await?.0)),
            Listener::Unix(listener) => Ok(Box::new(listener.accept().await?.0)),
        }
    }
}

async fn drive(mut connection: Connection<'static>, shutdown: CancellationToken) {
    let result = match shutdown.run_until_cancelled(&mut connection).await {
        Some(result) => result,
        None => {
            connection.graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "a connection failed");
    }
}
