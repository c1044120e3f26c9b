//! Forwarding to upstream resolvers, with failover and a cache.
//!
//! Equal questions share one exchange. That also ends forwarding loops: a query that comes back joins the exchange that caused it,
//! and both time out.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use fairlead_sync::Mutex;
use tokio::sync::watch;

use crate::cache::Cache;
use crate::upstream::{Connections, Protocol, Upstream};
use crate::wire::{Question, Response};

/// Upstream resolvers that one question is sent to.
const ATTEMPTS_MAX: usize = 3;
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

type Outcome = Option<Arc<Response>>;

#[derive(Debug)]
pub(crate) struct Forwarder {
    /// The node's resolvers.
    pub(crate) upstreams: watch::Sender<Vec<SocketAddr>>,
    route: Route,
    pub(crate) connections: Arc<Connections>,
    pub(crate) timeout: Duration,
    /// The index of the upstream that responded last.
    preferred: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Debug)]
enum Route {
    Node(Protocol),
    Fixed(Vec<Upstream>),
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
        self.0.state.lock().in_flight.remove(self.1);
    }
}

impl Forwarder {
    pub(crate) fn new(upstreams: Vec<SocketAddr>, timeout: Duration) -> Forwarder {
        Forwarder {
            upstreams: watch::Sender::new(upstreams),
            route: Route::Node(Protocol::Udp),
            connections: Arc::default(),
            timeout,
            preferred: AtomicUsize::new(0),
            state: Mutex::default(),
        }
    }

    /// Another forwarder, with a cache of its own.
    fn with_route(&self, route: Route) -> Forwarder {
        let (upstreams, connections) = (self.upstreams.clone(), self.connections.clone());
        Forwarder { upstreams, route, connections, ..Forwarder::new(Vec::new(), self.timeout) }
    }

    /// A forwarder that reaches the node's resolvers by another protocol.
    pub(crate) fn with_protocol(&self, protocol: Protocol) -> Forwarder {
        self.with_route(Route::Node(protocol))
    }

    /// A forwarder to other resolvers than the node's.
    pub(crate) fn with_upstreams(&self, upstreams: Vec<Upstream>) -> Forwarder {
        self.with_route(Route::Fixed(upstreams))
    }

    fn current_upstreams(&self) -> Vec<Upstream> {
        match &self.route {
            Route::Fixed(upstreams) => upstreams.clone(),
            Route::Node(protocol) => self
                .upstreams
                .borrow()
                .iter()
                .map(|&address| Upstream { address, protocol: protocol.clone() })
                .collect(),
        }
    }

    pub(crate) fn has_upstreams(&self) -> bool {
        matches!(self.route, Route::Fixed(_)) || !self.upstreams.borrow().is_empty()
    }

    /// A cached response, with its age in seconds.
    pub(crate) fn cached(&self, question: &Question) -> Option<(Arc<Response>, u32)> {
        self.state.lock().cache.get(question, Instant::now())
    }

    /// A response, with its age in seconds; `None` if no upstream gave a usable one.
    pub(crate) async fn resolve(&self, question: &Question) -> Option<(Arc<Response>, u32)> {
        let (sender, receiver) = watch::channel(None);
        let joined = {
            let mut state = self.state.lock();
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
        self.state.lock().cache.insert(question.clone(), response.clone(), Instant::now());
        sender.send_replace(Some(response.clone()));
        Some((response, 0))
    }

    async fn ask_upstreams(&self, question: &Question) -> Option<Response> {
        let upstreams = self.current_upstreams();
        let (first, count) = (self.preferred.load(Relaxed), upstreams.len());
        // A single upstream gets a second attempt, in case a datagram was lost.
        for index in (0..count.clamp(2, ATTEMPTS_MAX)).filter_map(|attempt| (first + attempt).checked_rem(count)) {
            let upstream = &upstreams[index];
            let error = match tokio::time::timeout(self.timeout, self.connections.exchange(upstream, question)).await {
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
            let mut state = self.state.lock();
            if state.last_warning.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
                state.last_warning = Some(Instant::now());
                tracing::warn!(upstream = %upstream.address, name = question.name(), error, "failed to forward a DNS query");
            }
        }
        None
    }
}
