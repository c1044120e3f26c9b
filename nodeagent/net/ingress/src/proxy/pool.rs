//! One worker's connections to endpoints, and the retry rules.
//!
//! A connection carries one request at a time, also with HTTP/2. Requests would otherwise share its flow control window and its
//! limit of streams, which one stalled client can use up.
//!
//! A request of which nothing was sent is tried on another connection, whatever its method. One that may have arrived is
//! repeated only if it is idempotent and has no body. Only these two kinds leave an endpoint that is avoided as unreachable.
//! Other requests, responses and tunnels wait for it, until it is also no longer listed as serving.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use fairlead_http::client::{self, Driver, Http1Sender, Http2Sender};
use fairlead_http::{Body, Stream};
use fairlead_sync::Mutex;
use futures::future::Either;
use http::{Request, Response, StatusCode, Version};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustc_hash::FxHashMap;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::task::AbortOnDropHandle;

use super::abortable::{self, Abortable};
use super::connection::HEAD_MAX;
use crate::backend::Backend;
use crate::transport::Transport;

/// Longer than the first retransmission of a SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a waiting request checks whether its endpoint was removed, and then whether that still exists.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(1);
const EXISTENCE_INTERVAL: Duration = Duration::from_secs(5);
const ATTEMPTS_MAX: usize = 8;
/// How often a request that may have arrived is repeated. It might be what crashes the endpoints.
const REPEATS_MAX: usize = 2;
/// The most of a response that is buffered for a slow client of an HTTP/2 backend.
const WINDOW_BYTES: u32 = 256 << 10;
/// Idle connections per endpoint.
const IDLE_MAX: usize = 256;
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// Sweeps after which an idle connection is closed.
const IDLE_SWEEPS: u64 = 6;
/// Sweeps for which an endpoint that could not be reached is avoided.
const AVOID_SWEEPS: u64 = 2;

/// Dropping it closes the connection.
struct Http1 {
    sender: Http1Sender,
    _task: AbortOnDropHandle<hyper::Result<()>>,
}

enum Link {
    Http1(Http1),
    /// With the body of its last request. The connection ends when its sender and its stream are gone.
    Http2(Http2Sender, Weak<()>),
}

impl Link {
    fn is_ready(&self) -> bool {
        match self {
            Link::Http1(connection) => connection.sender.is_ready(),
            Link::Http2(_, upload) => upload.strong_count() == 0,
        }
    }

    fn is_closed(&self) -> bool {
        match self {
            Link::Http1(connection) => connection.sender.is_closed(),
            Link::Http2(sender, _) => sender.is_closed(),
        }
    }
}

/// An endpoint, whether HTTP/2 is used, and the ID of the TLS settings.
type Destination = (SocketAddr, bool, Option<u128>);

/// Times are counted in sweeps, which spares each request a reading of the clock.
#[derive(Default)]
struct State {
    now: u64,
    idle: FxHashMap<Destination, Vec<(Link, u64)>>,
    unreachable: FxHashMap<SocketAddr, u64>,
}

pub(super) struct Pool {
    state: Mutex<State>,
    /// One per connection; shared by all workers.
    permits: Arc<Semaphore>,
}

/// A connection that carries a response.
pub(super) struct Lease {
    pool: Arc<Pool>,
    destination: Destination,
    connection: Link,
    _share: OwnedSemaphorePermit,
}

impl Lease {
    pub(super) fn endpoint(&self) -> SocketAddr {
        self.destination.0
    }

    /// Returns the connection to its pool, after the end of the response.
    pub(super) fn release(self) {
        let mut state = self.pool.state.lock();
        let now = state.now;
        let idle = state.idle.entry(self.destination).or_default();
        if idle.len() < IDLE_MAX {
            idle.push((self.connection, now));
        }
    }
}

impl State {
    /// As a method of the locked state, it always takes the backend's lock after the pool's.
    fn choose(&self, backend: &Backend, tried: &[SocketAddr]) -> Option<SocketAddr> {
        backend.choose(tried, |it| !self.unreachable.contains_key(it))
    }

    fn take(&mut self, destination: Destination) -> Option<Link> {
        let idle = self.idle.get_mut(&destination)?;
        // One that is neither ready nor closed still sends the body of a request that got an early response.
        while let Some(at) = idle.iter().rposition(|(it, _)| it.is_ready() || it.is_closed()) {
            let (connection, _) = idle.remove(at);
            if !connection.is_closed() {
                return Some(connection);
            }
        }
        None
    }
}

async fn holding(_permit: OwnedSemaphorePermit, connection: Driver) -> hyper::Result<()> {
    connection.await
}

fn copy_without_body(request: &Request<Body>) -> Request<Body> {
    let mut copy = Request::new(Body::empty());
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    copy
}

impl Pool {
    pub(super) fn new(permits: Arc<Semaphore>) -> Pool {
        Pool { state: Mutex::default(), permits }
    }

    /// Closes idle connections in time. Never returns.
    pub(super) async fn keep_sweeping(&self) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let mut state = self.state.lock();
            state.now += 1;
            let now = state.now;
            state.idle.retain(|_, idle| {
                idle.retain(|(connection, since)| now - since < IDLE_SWEEPS && !connection.is_closed());
                !idle.is_empty()
            });
            state.unreachable.retain(|_, since| now - *since < AVOID_SWEEPS);
        }
    }

    fn permit(&self) -> Result<OwnedSemaphorePermit, StatusCode> {
        self.permits.clone().try_acquire_owned().map_err(|_| {
            // This frees permits for the next requests.
            self.state.lock().idle.clear();
            StatusCode::SERVICE_UNAVAILABLE
        })
    }

    async fn dial(
        &self,
        backend: &Backend,
        address: SocketAddr,
        transport: &Transport,
        is_http2: bool,
    ) -> io::Result<Stream> {
        let dial = async {
            let limit = transport.connect_timeout.unwrap_or(CONNECT_TIMEOUT);
            let stream = tokio::time::timeout(limit, super::identity::connect(address)).await??;
            stream.set_nodelay(true)?;
            let mut stream: Stream = Box::new(Abortable::new(stream, backend.lost(address)));
            if let Some(tls) = &transport.tls {
                stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.connect(stream, address.ip(), is_http2)).await??;
            }
            io::Result::Ok(stream)
        };
        let stream = tokio::select! {
            stream = dial => stream?,
            () = backend.avoided(address) => return Err(abortable::unreachable()),
        };
        self.state.lock().unreachable.remove(&address);
        Ok(stream)
    }

    /// Returns once the endpoint is avoided, or has been removed and does not respond to a new connection. One that terminates
    /// gracefully accepts or refuses that, and keeps its requests.
    async fn vanished(&self, backend: &Backend, address: SocketAddr) {
        loop {
            tokio::time::sleep(REMOVAL_INTERVAL).await;
            if backend.avoids(address) {
                return;
            }
            if backend.has_replaced(address)
                && let Ok(permit) = self.permits.try_acquire()
            {
                let failure = Box::pin(self.dial(backend, address, &Transport::default(), false)).await.err();
                if failure
                    .is_some_and(|it| matches!(it.kind(), io::ErrorKind::TimedOut | io::ErrorKind::HostUnreachable))
                {
                    return;
                }
                drop(permit);
                tokio::time::sleep(EXISTENCE_INTERVAL).await;
            }
        }
    }

    fn avoid(&self, backend: &Backend, address: SocketAddr, error: &io::Error) {
        // It would outlast the suspicion.
        if backend.avoids(address) {
            return;
        }
        if error.kind() == io::ErrorKind::TimedOut {
            backend.note_timeout();
        }
        let mut state = self.state.lock();
        let now = state.now;
        if state.unreachable.insert(address, now).is_none() {
            tracing::warn!(%address, %error, "ingress failed to connect to an endpoint");
        }
    }

    /// A connection that is not for HTTP, and is never pooled.
    pub(super) async fn open(
        &self,
        backend: &Backend,
        transport: &Transport,
    ) -> Option<(Stream, OwnedSemaphorePermit)> {
        let (permit, mut tried) = (self.permit().ok()?, Vec::new());
        while tried.len() < ATTEMPTS_MAX {
            let address = self.state.lock().choose(backend, &tried)?;
            match self.dial(backend, address, transport, false).await {
                Ok(stream) => return Some((stream, permit)),
                Err(error) => self.avoid(backend, address, &error),
            }
            tried.push(address);
        }
        None
    }

    async fn connect(
        &self,
        backend: &Backend,
        address: SocketAddr,
        transport: &Transport,
        is_http2: bool,
        permit: OwnedSemaphorePermit,
    ) -> io::Result<Link> {
        let io = self.dial(backend, address, transport, is_http2).await?;
        if is_http2 {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            // gRPC servers close connections that are pinged more often.
            builder.timer(TokioTimer::new()).keep_alive_interval(Duration::from_secs(300));
            builder
                .max_header_list_size(HEAD_MAX as u32)
                .max_send_buf_size(HEAD_MAX)
                .initial_stream_window_size(WINDOW_BYTES);
            let (sender, connection) = client::http2_with(&builder, io).await.map_err(io::Error::other)?;
            fairlead_task::spawn(holding(permit, connection));
            return Ok(Link::Http2(sender, Weak::new()));
        }
        let handshake = client::http1_with(http1::Builder::new().max_buf_size(HEAD_MAX), io);
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        Ok(Link::Http1(Http1 {
            sender,
            _task: AbortOnDropHandle::new(fairlead_task::spawn(holding(permit, connection))),
        }))
    }

    /// Sends a request, in the HTTP version that it has, to one of the backend's endpoints. `upload` lasts as long as its body.
    pub(super) async fn send(
        self: &Arc<Pool>,
        backend: &Backend,
        preferred: Option<SocketAddr>,
        transport: &Transport,
        mut request: Request<Body>,
        upload: Weak<()>,
        share: OwnedSemaphorePermit,
    ) -> Result<(Response<Incoming>, Lease), StatusCode> {
        let is_http2 = request.version() == Version::HTTP_2;
        let destination = |address| (address, is_http2, transport.tls.as_ref().map(|tls| tls.id));
        let is_repeatable = request.method().is_idempotent() && request.body().is_end_stream();
        let (mut tried, mut repeats) = (Vec::new(), if is_repeatable { REPEATS_MAX } else { 0 });
        for _ in 0..ATTEMPTS_MAX {
            let (address, pooled) = {
                let mut state = self.state.lock();
                let preferred = preferred.and_then(|it| backend.or_stand_in(it));
                let preferred = preferred.filter(|it| !tried.contains(it) && !state.unreachable.contains_key(it));
                let Some(address) = preferred.or_else(|| state.choose(backend, &tried)) else {
                    return Err(if tried.is_empty() {
                        StatusCode::SERVICE_UNAVAILABLE
                    } else {
                        StatusCode::BAD_GATEWAY
                    });
                };
                (address, state.take(destination(address)))
            };
            let was_pooled = pooled.is_some();
            let mut link = match pooled {
                Some(link) => link,
                None => match Box::pin(self.connect(backend, address, transport, is_http2, self.permit()?)).await {
                    Ok(link) => link,
                    Err(error) => {
                        self.avoid(backend, address, &error);
                        tried.push(address);
                        continue;
                    }
                },
            };
            let copy = (repeats > 0).then(|| copy_without_body(&request));
            let exchange = match &mut link {
                Link::Http1(connection) => Either::Left(connection.sender.try_send_request(request)),
                Link::Http2(sender, last) => {
                    last.clone_from(&upload);
                    Either::Right(sender.try_send_request(request))
                }
            };
            let result = tokio::select! {
                biased;
                result = exchange => result.map_err(|mut error| error.take_message()),
                () = self.vanished(backend, address), if repeats > 0 => Err(None),
            };
            let unsent = match result {
                Ok(response) => {
                    return Ok((
                        response,
                        Lease {
                            pool: self.clone(),
                            destination: destination(address),
                            connection: link,
                            _share: share,
                        },
                    ));
                }
                Err(unsent) => unsent,
            };
            request = match unsent {
                Some(unsent) => unsent,
                None => {
                    let copy = copy.ok_or(StatusCode::BAD_GATEWAY)?;
                    repeats -= 1;
                    copy
                }
            };
            if was_pooled {
                // The endpoint has probably closed its other idle connections too.
                self.state.lock().idle.remove(&destination(address));
            } else {
                tried.push(address);
            }
        }
        Err(StatusCode::BAD_GATEWAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn opening_a_connection_holds_no_lock_of_the_backend_while_it_waits_for_the_pool() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let backend = Backend::fixed(vec![listener.local_addr().unwrap()]);
        let pool = Pool::new(Arc::new(Semaphore::new(1)));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        std::thread::scope(|scope| {
            let state = pool.state.lock();
            let opening = scope.spawn(|| runtime.block_on(pool.open(&backend, &Transport::default())).is_some());
            while pool.permits.available_permits() > 0 {
                std::thread::yield_now();
            }
            std::thread::sleep(Duration::from_millis(50));
            assert!(!backend.is_locked());
            drop(state);
            assert!(opening.join().unwrap());
        });
    }
}
