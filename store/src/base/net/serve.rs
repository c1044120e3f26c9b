//! Serving a router on bound sockets: a task per connection, each bounded in time and number.
//!
//! ```text
//! slot (connections_max) ─► accept ─► first byte in time ─► [handshake slot ─► TLS in time] ─► HTTP ─► drained or cut
//! ```
//! A full listener leaves further connections in the kernel's backlog. What a connection does wrong ends that connection.
//! At shutdown the sockets close, then the connections drain; what is left after `Options::drain` is cut.
//! Does not: bound the requests of a connection beyond `concurrent_streams_max`.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use fairlead_http::server::{self, Server};
use fairlead_proto::gather::Gather;
use fairlead_task::SpawnBoxed as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Request, Version};
use hyper::body::Incoming;
use hyper_util::rt::TokioTimer;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::Service as _;

use crate::base::config::{Config, Limits};

use super::connection::{Connection, Remote, Stream};
use super::listener::{Bound, BoundSocket, Speaks};
use super::ping_limit::PingLimit;
use super::read_ahead::ReadAhead;
use super::repaired::Repaired;
use super::{Listener, Metrics, handshake_error, held, host_whitelist, resets, tls};

/// Pause after an accept that failed for want of something (open files), so as not to spin.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// Connections that are still taken from the backlog at shutdown. Their clients may have sent a request already.
const LATE_ACCEPTS_MAX: usize = 64;
/// Headers of an HTTP/1.1 request must have come within this time.
const HEADERS_SECONDS_MAX: Duration = Duration::from_secs(30);
/// Flow-control window of one HTTP/2 stream: larger than the largest usual request, so that it comes in one round trip.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// Flow-control window of a connection: a few such streams.
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;
/// Streams that a client has reset and we have not yet seen off; gRPC clients cancel calls in bursts.
const RESET_STREAMS_MAX: usize = 8_192;

/// How a listener serves.
#[derive(Clone)]
pub struct Options {
    /// The listener's kind in logs and metrics: `client`, `peer`, `metrics`.
    pub name: &'static str,
    /// Bounds.
    pub limits: Limits,
    /// An HTTP/2 ping goes to a connection idle for this long; `None` never.
    pub keepalive_interval: Option<Duration>,
    /// Time to answer the ping.
    pub keepalive_timeout: Duration,
    /// Time for requests under way after shutdown has been asked for.
    pub drain: Duration,
    /// The TLS side; needed where a URL has `https` or `unixs`.
    pub tls: Option<tls::Server>,
    /// Counters.
    pub metrics: Metrics,
    /// Hosts that a request without TLS may name; empty allows all.
    pub(crate) host_whitelist: Vec<String>,
    /// Minimum time between a client's HTTP/2 pings; zero allows any rate.
    pub(crate) keepalive_min_time: Duration,
    pub(crate) shortcut: Option<Shortcut>,
    /// Until this is cancelled, gRPC clients' connections do not become ready.
    pub(crate) released: Option<CancellationToken>,
}

impl Options {
    /// Options of a kind of listener, from the store's settings.
    #[must_use]
    pub fn new(name: &'static str, config: &Config, tls: Option<tls::Server>, metrics: Metrics) -> Options {
        Options {
            name,
            limits: config.limits,
            keepalive_interval: Some(config.grpc_keepalive_interval)
                .filter(|interval| !interval.is_zero() && !config.grpc_keepalive_timeout.is_zero()),
            keepalive_timeout: config.grpc_keepalive_timeout,
            drain: Duration::from_millis(250),
            tls,
            metrics,
            host_whitelist: Vec::new(),
            keepalive_min_time: Duration::ZERO,
            shortcut: None,
            released: None,
        }
    }
}

/// A handler for the most frequent requests. It gets them before the router, and the [`Connection`] as an argument
/// instead of an extension.
#[derive(Clone)]
pub(crate) struct Shortcut {
    pub(crate) path_prefix: &'static str,
    pub(crate) handler: Arc<Handler>,
}

type Handler = dyn Fn(Request<Incoming>, &Connection) -> BoxFuture<'static, Result<Response, Infallible>> + Send + Sync;

/// Serves `router` on all sockets of `listener` until `shutdown`, then drains. Every request carries a [`Connection`]
/// extension, and tonic's `TcpConnectInfo` where it came over TCP.
///
/// # Cancel safety
/// Dropped, it cuts all its connections.
pub async fn serve(listener: Listener, router: Router, options: Options, shutdown: CancellationToken) {
    let drain = options.drain;
    let cut = CancellationToken::new();
    let _cut_when_dropped = cut.clone().drop_guard();
    let shared = Arc::new(Shared {
        slots: Arc::new(Semaphore::new(options.limits.connections_max)),
        handshakes: Semaphore::new(options.limits.tls_handshakes_max),
        http: http_builder(&options),
        options,
        router,
        shutdown,
        closed: CancellationToken::new(),
        cut: cut.clone(),
    });
    let connections = TaskTracker::new();
    futures::future::join_all(listener.sockets.into_iter().map(|bound| accept_all(bound, &shared, &connections))).await;
    shared.closed.cancel();
    connections.close();
    if tokio::time::timeout(drain, connections.wait()).await.is_err() {
        cut.cancel();
        connections.wait().await;
    }
}

/// What all connections of a listener share.
struct Shared {
    options: Options,
    router: Router,
    http: Server,
    slots: Arc<Semaphore>,
    handshakes: Semaphore,
    shutdown: CancellationToken,
    /// Cancelled once the sockets are closed, so that a client which is sent away cannot connect here again.
    closed: CancellationToken,
    cut: CancellationToken,
}

/// Why a connection ended before its first request.
#[derive(Debug, thiserror::Error)]
enum Rejected {
    #[error("timed out waiting for the first byte")]
    Silent,
    #[error("the connection was closed before the first byte")]
    Closed,
    #[error("the TLS handshake timed out")]
    Slow,
    #[error("{}", handshake_error::describe(.0))]
    Handshake(io::Error),
    #[error("TLS is not configured for this listener")]
    NoTls,
}

fn http_builder(options: &Options) -> Server {
    let mut builder = Server::default();
    builder.limit_streams(options.limits.concurrent_streams_max);
    builder.http1.timer(TokioTimer::new()).header_read_timeout(HEADERS_SECONDS_MAX);
    builder
        .http2
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .keep_alive_interval(options.keepalive_interval)
        .keep_alive_timeout(options.keepalive_timeout)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_pending_accept_reset_streams(RESET_STREAMS_MAX);
    builder
}

async fn accept_all(bound: Bound, shared: &Arc<Shared>, connections: &TaskTracker) {
    let mut late = 0..LATE_ACCEPTS_MAX;
    while !shared.shutdown.is_cancelled() || late.next().is_some() {
        let accepted = async {
            let slot = Arc::clone(&shared.slots).acquire_owned().await.expect("the semaphore is never closed");
            (slot, accept(&bound.socket).await)
        };
        let (slot, accepted) = tokio::select! {
            biased;
            accepted = accepted => accepted,
            () = shared.shutdown.cancelled() => return,
        };
        match accepted {
            Ok((socket, remote)) => {
                let shared = Arc::clone(shared);
                let speaks = bound.speaks;
                connections.spawn_boxed(async move {
                    tokio::select! {
                        biased;
                        () = shared.cut.cancelled() => {}
                        () = connection(&shared, socket, remote, speaks, slot) => {}
                    }
                });
            }
            Err(error) if is_of_one_connection(&error) => {}
            Err(error) => {
                tracing::warn!(listener = shared.options.name, error = %error, "cannot accept connections");
                shared.shutdown.run_until_cancelled(tokio::time::sleep(ACCEPT_RETRY)).await;
            }
        }
    }
}

/// A socket just accepted.
enum Socket {
    Tcp(TcpStream),
    Unix(tokio::net::UnixStream),
}

async fn accept(socket: &BoundSocket) -> io::Result<(Socket, Remote)> {
    match socket {
        BoundSocket::Tcp(socket) => {
            let (stream, remote) = socket.accept().await?;
            let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
            Ok((Socket::Tcp(stream), Remote::Tcp(remote)))
        }
        BoundSocket::Unix { socket, .. } => Ok((Socket::Unix(socket.accept().await?.0), Remote::Unix)),
    }
}

/// Whether an accept failed because the connection had already gone.
fn is_of_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}

async fn connection(shared: &Arc<Shared>, socket: Socket, remote: Remote, speaks: Speaks, _slot: OwnedSemaphorePermit) {
    let name = shared.options.name;
    let open = shared.options.metrics.connections.with_label_values(&[name]);
    open.inc();
    let _closed = scopeguard(move || open.dec());
    match establish(shared, socket, remote, speaks).await {
        Ok((stream, connection)) => serve_http(shared, stream, connection).await,
        Err(Rejected::Closed) => {} // probes of load balancers do this all day
        Err(rejected) => {
            shared.options.metrics.handshake_failures.with_label_values(&[name]).inc();
            let endpoint = if name == "peer" { "peer" } else { "client" };
            tracing::warn!(listener = name, "remote-addr" = %remote, error = %rejected, "rejected connection on {endpoint} endpoint");
        }
    }
}

/// Runs `on_drop` when the value is dropped, on every way out.
fn scopeguard<F: FnOnce()>(on_drop: F) -> impl Drop {
    struct Guard<F: FnOnce()>(Option<F>);
    impl<F: FnOnce()> Drop for Guard<F> {
        fn drop(&mut self) {
            if let Some(on_drop) = self.0.take() {
                on_drop();
            }
        }
    }
    Guard(Some(on_drop))
}

/// Waits for the first byte and, where TLS is spoken, for the handshake.
async fn establish(
    shared: &Shared,
    socket: Socket,
    remote: Remote,
    speaks: Speaks,
) -> Result<(Stream, Connection), Rejected> {
    let limits = &shared.options.limits;
    let first_byte = tokio::time::timeout(Duration::from_secs(limits.first_byte_seconds_max), first_byte(&socket));
    let first_byte = tokio::select! {
        biased;
        () = shared.closed.cancelled().then(|()| tokio::time::sleep(server::DRAIN_GRACE)) => return Err(Rejected::Closed),
        byte = first_byte => byte.map_err(|_| Rejected::Silent)?.map_err(|_| Rejected::Closed)?,
    };
    static NEXT_ID: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
    let id = NEXT_ID.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    let mut connection = Connection { id, listener: shared.options.name, remote, is_tls: false, certificate: None };
    let stream: Stream = match socket {
        Socket::Tcp(stream) => {
            stream.set_nodelay(true).map_err(|_| Rejected::Closed)?;
            Box::new(stream)
        }
        Socket::Unix(stream) => Box::new(stream),
    };
    /// The first byte of every TLS handshake (RFC 8446, section 5.1).
    const HANDSHAKE: u8 = 22;
    let is_tls = match speaks {
        Speaks::Plain => false,
        Speaks::Tls => true,
        Speaks::Both => first_byte == Some(HANDSHAKE),
    };
    if !is_tls {
        return Ok((stream, connection));
    }
    let server = shared.options.tls.as_ref().ok_or(Rejected::NoTls)?;
    let ip = match remote {
        Remote::Tcp(address) => Some(address.ip()),
        Remote::Unix => None,
    };
    let handshake = async {
        let _slot = shared.handshakes.acquire().await.expect("the semaphore is never closed");
        server.accept(stream, ip).await.map_err(Rejected::Handshake)
    };
    let deadline = Duration::from_secs(limits.tls_handshake_seconds_max);
    let (stream, certificate) = tokio::time::timeout(deadline, handshake).await.map_err(|_| Rejected::Slow)??;
    connection.is_tls = true;
    connection.certificate = certificate.map(Arc::new);
    Ok((Box::new(stream), connection))
}

/// Waits until something has come in and gives the first byte without taking it; `None` for unix sockets, which have no peek.
async fn first_byte(socket: &Socket) -> io::Result<Option<u8>> {
    match socket {
        Socket::Tcp(stream) => {
            let mut byte = [0];
            match stream.peek(&mut byte).await? {
                0 => Err(io::ErrorKind::UnexpectedEof.into()),
                _ => Ok(Some(byte[0])),
            }
        }
        Socket::Unix(stream) => stream.readable().await.map(|()| None),
    }
}

/// Speaks HTTP/1.1 or HTTP/2, whichever comes, until the client leaves or shutdown has drained it.
async fn serve_http(shared: &Arc<Shared>, stream: Stream, connection: Connection) {
    let Shared { router, options, .. } = &**shared;
    let tcp = match connection.remote {
        Remote::Tcp(remote) => {
            Some(tonic::transport::server::TcpConnectInfo { local_addr: None, remote_addr: Some(remote) })
        }
        Remote::Unix => None,
    };
    let remote = connection.remote;
    let whitelist = if connection.is_tls { &[] } else { options.host_whitelist.as_slice() };
    let read_ahead = &Arc::new(ReadAhead::default());
    let service = server::Handler::boxed(move |mut request: Request<Incoming>| {
        if let Some(rejection) = host_whitelist::rejection(whitelist, &request) {
            return std::future::ready(Ok(rejection)).boxed();
        }
        if let Some(shortcut) = &options.shortcut
            && request.uri().path().starts_with(shortcut.path_prefix)
        {
            return (shortcut.handler)(request, &connection);
        }
        request.extensions_mut().insert(connection.clone());
        if let Some(tcp) = &tcp {
            request.extensions_mut().insert(tcp.clone());
        }
        let mut request = request.map(Body::new);
        if request.version() == Version::HTTP_2 {
            request = request.map(|body| read_ahead.wrap(body));
        }
        router.clone().call(request).boxed()
    });
    let stream: Stream = match options.keepalive_min_time {
        Duration::ZERO => stream,
        min_time => Box::new(PingLimit::new(stream, remote, min_time)),
    };
    let opening_max = Duration::from_secs(shared.options.limits.first_byte_seconds_max);
    let mut stream = Gather::accepted(stream);
    let input = match &options.released {
        Some(released) => tokio::select! {
            biased;
            input = held::hold(&mut stream, released) => input,
            () = shared.closed.cancelled() => None,
        },
        None => Some(bytes::BytesMut::new()),
    };
    let Some(input) = input else { return };
    let stream = Repaired::new(stream, remote).after(input).opening_within(opening_max);
    let mut serving = shared.http.serve(Box::new(stream.bounded_by(Arc::clone(read_ahead))), service);
    let mut serving = std::pin::pin!(async move {
        tokio::select! {
            biased;
            ended = &mut serving => ended,
            () = shared.closed.cancelled() => serving.drain().await,
        }
    });
    let ended = std::future::poll_fn(|cx| {
        read_ahead.make_room();
        serving.as_mut().poll(cx)
    });
    if let Err(error) = ended.await {
        resets::ended(remote, &*error);
    }
}

#[cfg(test)]
mod serve_test;
