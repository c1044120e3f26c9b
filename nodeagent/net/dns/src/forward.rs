//! Forwarding to upstream resolvers, with failover and a cache.
//!
//! Each exchange has a random id and a new socket with a random port. Equal questions share one exchange. That also ends
//! forwarding loops: a query that comes back joins the exchange that caused it, and both time out.

use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::watch;

use crate::cache::Cache;
use crate::wire::{self, Question, Response};

/// Upstream resolvers that one question is sent to.
const ATTEMPTS_MAX: usize = 3;
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

type Outcome = Option<Arc<Response>>;

#[derive(Debug)]
pub(crate) struct Forwarder {
    pub(crate) upstreams: watch::Sender<Vec<SocketAddr>>,
    pub(crate) timeout: Duration,
    /// The index of the upstream that responded last.
    preferred: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    cache: Cache,
    in_flight: HashMap<Question, watch::Receiver<Outcome>>,
    last_warning: Option<Instant>,
}

/// Removes a question from [`State::in_flight`], also if its exchange is cancelled.
struct Flight<'a>(&'a Forwarder, &'a Question);

impl Drop for Flight<'_> {
    fn drop(&mut self) {
        self.0.state().in_flight.remove(self.1);
    }
}

impl Forwarder {
    pub(crate) fn new(upstreams: Vec<SocketAddr>, timeout: Duration) -> Forwarder {
        Forwarder {
            upstreams: watch::Sender::new(upstreams),
            timeout,
            preferred: AtomicUsize::new(0),
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn has_upstreams(&self) -> bool {
        !self.upstreams.borrow().is_empty()
    }

    /// A cached response, with its age in seconds.
    pub(crate) fn cached(&self, question: &Question) -> Option<(Arc<Response>, u32)> {
        self.state().cache.get(question, Instant::now())
    }

    /// A response, with its age in seconds; `None` if no upstream gave a usable one.
    pub(crate) async fn resolve(&self, question: &Question) -> Option<(Arc<Response>, u32)> {
        let (sender, receiver) = watch::channel(None);
        let joined = {
            let mut state = self.state();
            if let Some(cached) = state.cache.get(question, Instant::now()) {
                return Some(cached);
            }
            let joined = state.in_flight.get(question).cloned();
            state.in_flight.entry(question.clone()).or_insert(receiver);
            joined
        };
        if let Some(mut outcome) = joined {
            outcome.changed().await.ok()?;
            return outcome.borrow().clone().map(|response| (response, 0));
        }
        let _flight = Flight(self, question);
        let response = Arc::new(self.ask_upstreams(question).await?);
        self.state().cache.insert(question.clone(), response.clone(), Instant::now());
        sender.send_replace(Some(response.clone()));
        Some((response, 0))
    }

    async fn ask_upstreams(&self, question: &Question) -> Option<Response> {
        let upstreams = self.upstreams.borrow().clone();
        let (first, count) = (self.preferred.load(Relaxed), upstreams.len());
        // A single upstream gets a second attempt, in case a datagram was lost.
        for index in (0..count.clamp(2, ATTEMPTS_MAX)).filter_map(|attempt| (first + attempt).checked_rem(count)) {
            let upstream = upstreams[index];
            let error = match tokio::time::timeout(self.timeout, exchange(upstream, question)).await {
                Ok(Ok(message)) => match Response::parse(message) {
                    Some(response) => {
                        self.preferred.store(index, Relaxed);
                        return Some(response.without_authority());
                    }
                    None => "it reported an error, or its response is malformed".into(),
                },
                Ok(Err(error)) => error.to_string(),
                Err(_) => "timed out; it is down, or forwards back to this server".into(),
            };
            self.preferred.store((index + 1) % count, Relaxed);
            let mut state = self.state();
            if state.last_warning.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
                state.last_warning = Some(Instant::now());
                tracing::warn!(%upstream, name = question.name(), error, "failed to forward a DNS query");
            }
        }
        None
    }
}

async fn exchange(upstream: SocketAddr, question: &Question) -> io::Result<Vec<u8>> {
    let mut edns = true;
    let mut message = over_udp(upstream, question, edns).await?;
    if wire::is_format_error(&message) {
        edns = false;
        message = over_udp(upstream, question, edns).await?;
    }
    if !wire::is_truncated(&message) {
        return Ok(message);
    }
    let (id, mut stream) = (rand::random(), TcpStream::connect(upstream).await?);
    write_message(&mut stream, &question.to_query(id, edns)).await?;
    let message = read_message(&mut stream).await?;
    match question.is_answered_by(id, &message) {
        true => Ok(message),
        false => Err(io::Error::other("its response does not match the query")),
    }
}

async fn over_udp(upstream: SocketAddr, question: &Question, edns: bool) -> io::Result<Vec<u8>> {
    let any = if upstream.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let (id, socket) = (rand::random(), UdpSocket::bind(SocketAddr::new(any, 0)).await?);
    socket.connect(upstream).await?;
    socket.send(&question.to_query(id, edns)).await?;
    let mut buffer = vec![0; 4096];
    loop {
        let length = socket.recv(&mut buffer).await?;
        if question.is_answered_by(id, &buffer[..length]) {
            return Ok(buffer[..length].to_vec());
        }
    }
}

/// Reads a message with its length prefix.
pub(crate) async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Writes a message with its length prefix.
pub(crate) async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}
