//! Server connections in HTTP/1.1, with upgrades, and HTTP/2.

mod connection;
mod handler;
mod listener;

pub use connection::{Connection, DRAIN_GRACE};
use futures::future::BoxFuture;
pub use handler::Handler;
use hyper::server::conn::{http1, http2};
pub use listener::Listener;

use crate::Stream;
use crate::transport::Transport;

/// The settings of a server's connections. The default is hyper's, without timers.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Server {
    /// The settings for HTTP/1.1.
    pub http1: http1::Builder,
    /// The settings for HTTP/2.
    pub http2: http2::Builder<Executor>,
}

impl Default for Server {
    fn default() -> Server {
        Server { http1: http1::Builder::new(), http2: http2::Builder::new(Executor(None)) }
    }
}

impl Server {
    /// A server that passes the task of each HTTP/2 stream to `spawn` instead of [`tokio::spawn`].
    pub fn with_spawner(spawn: fn(BoxFuture<'static, ()>)) -> Server {
        Server { http1: http1::Builder::new(), http2: http2::Builder::new(Executor(Some(spawn))) }
    }

    /// Limits the concurrent streams of an HTTP/2 connection. `u32::MAX` means no limit, and is not announced, as in Go's gRPC.
    ///
    /// h2 remembers each stream that it has reset for 5 s, and hyper has no setting for how many: twice the announced limit,
    /// or 8,192 (about 3 MB) if there is none. With `u32::MAX` announced, a flood of refused requests would have no bound.
    pub fn limit_streams(&mut self, streams_max: u32) {
        self.http2.max_concurrent_streams((streams_max < u32::MAX).then_some(streams_max));
    }

    /// Serves the HTTP version that the client's first bytes show. No timer runs until they have arrived.
    pub fn serve<'a>(&self, stream: Stream, handler: Handler<'a>) -> Connection<'a> {
        Connection::detect(self.clone(), stream, handler)
    }

    /// Serves only HTTP/1.1.
    pub fn serve_http1<'a>(&self, stream: Stream, handler: Handler<'a>) -> Connection<'a> {
        Connection::http1(self, Transport::new(stream), handler)
    }

    /// Serves only HTTP/2.
    pub fn serve_http2<'a>(&self, stream: Stream, handler: Handler<'a>) -> Connection<'a> {
        Connection::http2(self, Transport::new(stream), handler)
    }
}

/// Spawns the tasks of HTTP/2 streams.
#[derive(Clone, Copy, Debug)]
pub struct Executor(Option<fn(BoxFuture<'static, ()>)>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, task: F) {
        match self.0 {
            Some(spawn) => spawn(Box::pin(task)),
            None => drop(tokio::spawn(task)),
        }
    }
}
