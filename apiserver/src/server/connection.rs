//! One task a connection, bounded in time and number.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use fairlead_http::server::{self, Server};
use fairlead_http::{Stream, tls};
use fairlead_proto::gather::Gather;
use fairlead_stall::Stall;
use fairlead_sync::Mutex;
use fairlead_task::SpawnBoxed as _;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, Version};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::cutoff::{self, SendLimit};
use super::idle::Activity;
use super::{Options, Tls, unread};
use crate::authn::Peer;
use crate::handler::Handler;
use crate::metrics::Metrics;
use crate::storage::OUTAGE_PATIENCE;
use crate::websocket::{self, Messages};

/// Pause after an accept that failed for want of something (open files), so as not to spin.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// Connections that are still taken from the backlog when the server drains.
const LATE_ACCEPTS_MAX: usize = 64;
/// From accept to the end of the TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// What is left of that when the server drains. A client may already have sent its request.
const HANDSHAKE_AT_DRAIN_MAX: Duration = Duration::from_secs(1);
/// From the end of the TLS handshake to the end of the first request's headers (upstream: `ReadHeaderTimeout`).
const FIRST_REQUEST_MAX: Duration = Duration::from_secs(32);
/// From the end of the last response to the end of the next request's headers (upstream: `IdleTimeout`).
const IDLE_MAX: Duration = Duration::from_secs(90);
/// How long an idle connection may take to close in order, before it is dropped.
const CLOSE_MAX: Duration = Duration::from_secs(5);
/// A younger connection is not sent away, which bounds the handshakes when no server is better off.
const LIFE_MIN: Duration = Duration::from_secs(5);
/// Header fields of an HTTP/1.1 request. hyper reserves space for as many on each request.
const HEADER_FIELDS_MAX: usize = 1_000;
/// A silent HTTP/2 connection is asked whether it is there, and has this long to say so.
const PING: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(20));
/// Flow-control window of a stream: 99 % of objects are smaller (upstream: `MaxUploadBufferPerStream`).
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
/// Flow-control window of a connection.
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;
/// Streams that a client has reset and we have not yet seen off.
const RESET_STREAMS_MAX: usize = 200;
/// Bytes of all headers of a request (upstream: `MaxHeaderBytes`).
const HEADER_BYTES_MAX: u32 = 1 << 20;

/// What all connections share.
pub(super) struct Serving {
    tls: Tls,
    handler: Arc<dyn Handler>,
    http: Server,
    slots: Arc<Semaphore>,
    metrics: Metrics,
    draining: CancellationToken,
    /// Cancelled once the listener is closed, so that a client which is sent away cannot connect here again.
    closed: CancellationToken,
    /// Ends what is left when the time to drain is up, or when the server is dropped.
    cut: CancellationToken,
    outage: Stall,
}

fn http(options: &Options) -> Server {
    let mut builder = Server::with_spawner(cutoff::spawn);
    builder.limit_streams(options.streams_max);
    builder.http1.header_read_timeout(None).max_headers(HEADER_FIELDS_MAX);
    builder
        .http2
        .timer(TokioTimer::new())
        .keep_alive_interval(PING.0)
        .keep_alive_timeout(PING.1)
        .max_header_list_size(HEADER_BYTES_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_pending_accept_reset_streams(RESET_STREAMS_MAX);
    builder
}

impl Serving {
    pub(super) fn new(
        tls: Tls,
        handler: Arc<dyn Handler>,
        options: &Options,
        metrics: Metrics,
        draining: CancellationToken,
        outage: Stall,
    ) -> Serving {
        let slots = Arc::new(Semaphore::new(options.connections_max));
        let (closed, cut) = Default::default();
        Serving { tls, handler, http: http(options), slots, metrics, draining, closed, cut, outage }
    }

    pub(super) async fn run(self, listener: TcpListener, options: Options) {
        let (serving, connections) = (Arc::new(self), TaskTracker::new());
        let _cut_when_dropped = serving.cut.clone().drop_guard();
        let mut late = 0..LATE_ACCEPTS_MAX;
        while !serving.draining.is_cancelled() || late.next().is_some() {
            let accepted = async {
                let slot = Arc::clone(&serving.slots).acquire_owned().await.expect("the semaphore is never closed");
                (slot, listener.accept().await)
            };
            let (slot, accepted) = tokio::select! {
                biased;
                accepted = accepted => accepted,
                () = serving.draining.cancelled() => break,
            };
            match accepted {
                Ok((socket, address)) => {
                    let serving = Arc::clone(&serving);
                    connections.spawn_boxed(async move {
                        tokio::select! {
                            biased;
                            () = serving.cut.cancelled() => {}
                            () = serving.connection(socket, address, slot) => {}
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(error = %error, "cannot accept a connection");
                    serving.draining.run_until_cancelled(tokio::time::sleep(ACCEPT_RETRY)).await;
                }
            }
        }
        drop(listener);
        serving.closed.cancel();
        connections.close();
        if tokio::time::timeout(options.drain, connections.wait()).await.is_err() {
            tracing::warn!(connections = connections.len(), "shutdown timed out; aborting the remaining requests");
            serving.cut.cancel();
            connections.wait().await;
        }
    }

    async fn connection(&self, socket: TcpStream, address: SocketAddr, _slot: OwnedSemaphorePermit) {
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let handshake = async {
            socket.set_nodelay(true)?;
            tls::accept(self.tls.current(), Box::new(socket)).await
        };
        let stream = tokio::select! {
            biased;
            () = async { self.closed.cancelled().await; tokio::time::sleep(HANDSHAKE_AT_DRAIN_MAX).await } => return,
            stream = tokio::time::timeout(HANDSHAKE_MAX, handshake) => stream,
        };
        match stream {
            Ok(Ok((stream, session))) => cutoff::run(self.serve(stream, session, address)).await,
            failed => {
                self.metrics.requests.tls_handshake_errors.inc();
                let error = failed.map_or("timed out".to_owned(), |failed| {
                    failed.err().map(|error| error.to_string()).unwrap_or_default()
                });
                tracing::debug!("remote-addr" = %address, error, "TLS handshake error");
            }
        }
    }

    async fn serve(&self, stream: Stream, session: tls::Session, address: SocketAddr) {
        let certificates = session.peer_certificates.into_iter().map(|certificate| certificate.to_vec()).collect();
        let peer = Arc::new(Peer { address: address.to_string(), certificates });
        // Set when an answer asks the client to connect anew.
        let leave = CancellationToken::new();
        let (handler, told) = (Arc::clone(&self.handler), leave.clone());
        let socket = Arc::<Mutex<Option<Socket>>>::default();
        let opened = Arc::clone(&socket);
        let activity = Activity::new();
        let requests = activity.clone();
        let service = server::Handler::new(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(Arc::clone(&peer));
            let (handler, leave, opened) = (Arc::clone(&handler), told.clone(), Arc::clone(&opened));
            let requests = requests.clone();
            async move {
                let in_flight = requests.begin();
                let (version, upgrade) = (request.version(), request.extensions().get::<OnUpgrade>().cloned());
                let (request, unread) = unread::lend(request);
                let mut response = handler.serve(request).await;
                if let Some(socket) = upgrade.and_then(|upgrade| Socket::take(&mut response, upgrade)) {
                    *opened.lock() = Some(socket);
                } else if let Some(unread) = unread
                    && !unread.finish().await
                {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                Ok::<_, std::convert::Infallible>(cutoff::limited(goodbye(response, version, &leave), in_flight))
            }
        });
        let mut serving = self.http.serve(Box::new(Gather::accepted(stream)), service);
        // Yields how long the connection may then stay idle.
        let closing = async {
            tokio::select! {
                () = self.closed.cancelled() => IDLE_MAX,
                () = leave.cancelled() => IDLE_MAX,
                // Only when the watches end anyway, since some clients fail at a GOAWAY.
                () = async { tokio::time::sleep(LIFE_MIN).await; self.outage.exceeds(OUTAGE_PATIENCE).await } => IDLE_MAX,
                () = activity.timed_out(FIRST_REQUEST_MAX, IDLE_MAX) => CLOSE_MAX,
            }
        };
        let ended = tokio::select! {
            biased;
            ended = &mut serving => ended,
            idle_max = closing => {
                tokio::select! {
                    ended = serving.drain() => ended,
                    () = async { tokio::time::sleep(CLOSE_MAX).await; activity.idle_for(idle_max).await } => return,
                }
            }
        };
        if let Err(error) = ended {
            tracing::debug!("remote-addr" = %address, error, "connection ended");
            return;
        }
        let socket = socket.lock().take();
        if let Some(socket) = socket
            && let Err(error) = socket.tell().await
        {
            tracing::debug!("remote-addr" = %address, %error, "WebSocket ended");
        }
    }
}

/// What a connection has become that is no longer HTTP's.
struct Socket {
    upgrade: OnUpgrade,
    body: Body,
    messages: Messages,
    limit: Option<SendLimit>,
}

impl Socket {
    /// Takes the body out of an answer that begins a WebSocket.
    fn take(response: &mut Response<Body>, upgrade: OnUpgrade) -> Option<Socket> {
        let messages = response.extensions_mut().remove::<Messages>()?;
        let limit = response.extensions_mut().remove::<SendLimit>();
        Some(Socket { upgrade, body: std::mem::take(response.body_mut()), messages, limit })
    }

    /// Tells the client all that is in the body.
    async fn tell(self) -> io::Result<()> {
        let connection = self.upgrade.await.map_err(io::Error::other)?;
        self.limit.into_iter().for_each(SendLimit::start);
        websocket::tell(TokioIo::new(connection), self.body, self.messages).await
    }
}

/// HTTP/2 has no `Connection: close`: there it becomes GOAWAY, as with Go's server.
fn goodbye(mut response: Response<Body>, version: Version, leave: &CancellationToken) -> Response<Body> {
    if version == Version::HTTP_2 && response.headers_mut().remove(CONNECTION).is_some() {
        leave.cancel();
    }
    response
}
