//! Connections shared by many requests, with room for every watch.
//!
//! An HTTP/2 server takes a hundred streams on a connection, or a few more, and lets the next one wait until another ends;
//! a watch does not end. So short requests share one lane, and watches go to others, [`WATCHES_MAX`] to each.
//! Promises: no watch makes a request wait; a connection whose other end is silent for [`PING_INTERVAL`] + [`PING_TIME_MAX`]
//! is given up; one on which requests have only failed or hung for [`LEAVE_AFTER`] gets no more, since a
//! load balancer may lead a new one to another server. Does not: retry.
//! Source: client-go `util/net/http.go` (pings), RFC 9113 §6.5.2 (the hundred).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fairlead_http::Body;
use fairlead_http::client::{self, Pool};
use fairlead_stall::Stall;
use fairlead_sync::Mutex;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioTimer};

use super::connect::Connector;
use super::dials::Dials;
use crate::planted::{self, Bug};

/// Watches on one connection.
const WATCHES_MAX: usize = 90;

/// How long a connection may be silent before the other end is asked whether it is there.
const PING_INTERVAL: Duration = Duration::from_secs(8);

/// How long its answer may take.
const PING_TIME_MAX: Duration = Duration::from_secs(8);

/// How long a connection may bring no good response.
const LEAVE_AFTER: Duration = Duration::from_secs(3);

/// Replaces [`LEAVE_AFTER`] during [`EARLY_STALL`] if the connection's last response was a server error. Such a server is not
/// merely slow, and the balancer may lead the next connection to it again.
const LEAVE_FAILING_AFTER: Duration = Duration::from_secs(1);

/// The first part of a stall. If it lasts longer, all servers are probably failing, and new connections help little.
const EARLY_STALL: Duration = Duration::from_secs(5);

/// A balancer may lead one new connection after another to the same server, so this many are tried before they become rarer.
const QUICK_RECONNECTS: u32 = 8;

/// What a stream may send before it is read.
const STREAM_WINDOW: u32 = 2 << 20;

/// The same for a connection: enough for every stream, so that none that is not read can stop the others.
const CONNECTION_WINDOW: u32 = STREAM_WINDOW * 128;

/// How long an unused connection is kept.
const IDLE_TIME_MAX: Duration = Duration::from_secs(90);

#[derive(Clone)]
struct Lane {
    client: Pool,
    /// As many clones as there are streams, and one.
    streams: Arc<()>,
    /// Runs from a request until the next good response. It outlasts the connections that are left meanwhile.
    stall: Stall,
    /// Whether this connection's last response was a server error.
    is_failing: Arc<AtomicBool>,
}

impl Lane {
    async fn request(&self, request: Request<Full<Bytes>>) -> Result<Response<Incoming>, legacy::Error> {
        self.stall.begin();
        let response = self.client.request(request.map(Body::new)).await?;
        self.is_failing.store(response.status().is_server_error(), Ordering::Relaxed);
        if !response.status().is_server_error() && response.status() != StatusCode::TOO_MANY_REQUESTS {
            self.stall.end();
        }
        Ok(response)
    }
}

/// A stream's place in its lane; free again when dropped.
#[derive(Debug)]
pub(super) struct Place {
    _stream: Arc<()>,
}

/// All connections to one server.
pub(super) struct Lanes {
    connector: Connector,
    /// The first is for short requests.
    lanes: Mutex<Vec<Lane>>,
    /// Whether a connection that only fails is kept.
    pub(super) stays: AtomicBool,
}

impl Lanes {
    pub(super) fn new(connector: Connector) -> Lanes {
        Lanes { lanes: Mutex::new(vec![lane(connector.clone())]), connector, stays: AtomicBool::new(false) }
    }

    /// New requests get new connections, and so new certificates; streams that are open go on.
    pub(super) fn renew(&self) {
        *self.lanes.lock() = vec![lane(self.connector.clone())];
    }

    /// Sends a request that will be answered soon.
    pub(super) async fn send(&self, request: Request<Full<Bytes>>) -> Result<Response<Incoming>, legacy::Error> {
        let lane = self.usable(&mut self.lanes.lock()[0]);
        lane.request(request).await
    }

    /// Sends a request whose answer goes on and on, for as long as its place is kept.
    pub(super) async fn open(
        &self,
        request: Request<Full<Bytes>>,
    ) -> (Result<Response<Incoming>, legacy::Error>, Place) {
        let lane = self.roomy();
        (lane.request(request).await, Place { _stream: lane.streams })
    }

    /// Sends a request on a new HTTP/1.1 connection, which can be upgraded.
    pub(super) async fn send_http1(&self, request: Request<Full<Bytes>>) -> Result<Response<Incoming>, legacy::Error> {
        let connector = match &self.connector {
            Connector::Network(network) => Connector::Http1(Arc::clone(network)),
            other => other.clone(),
        };
        let lane = lane(connector);
        lane.client.request(request.map(Body::new)).await
    }

    /// This lane, on a new connection if its present one only fails. Open streams go on.
    fn usable(&self, slot: &mut Lane) -> Lane {
        let stays = self.stays.load(Ordering::Relaxed) || planted::is(Bug::StayOnFailingConnection);
        let fails_early = slot.is_failing.load(Ordering::Relaxed) && slot.stall.duration() < EARLY_STALL;
        let patience = if fails_early { LEAVE_FAILING_AFTER } else { LEAVE_AFTER };
        if slot.stall.takes_step(patience, QUICK_RECONNECTS) && !stays {
            tracing::info!(duration = ?slot.stall.duration(), "no request to the apiserver succeeds; opening another connection");
            *slot = Lane { stall: slot.stall.clone(), ..lane(self.connector.clone()) };
        }
        slot.clone()
    }

    fn roomy(&self) -> Lane {
        let mut lanes = self.lanes.lock();
        let roomy = lanes.iter_mut().skip(1).find(|lane| Arc::strong_count(&lane.streams) <= WATCHES_MAX);
        roomy.map(|lane| self.usable(lane)).unwrap_or_else(|| {
            let lane = lane(self.connector.clone());
            lanes.push(lane.clone());
            lane
        })
    }
}

fn lane(connector: Connector) -> Lane {
    let mut builder = Client::builder(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIME_MAX)
        .http2_initial_stream_window_size(STREAM_WINDOW)
        .http2_initial_connection_window_size(CONNECTION_WINDOW)
        // Or each idle lane would find out by itself, one after the other, that the same server is silent.
        .http2_keep_alive_while_idle(true)
        .http2_keep_alive_interval(PING_INTERVAL)
        .http2_keep_alive_timeout(PING_TIME_MAX);
    let dials = Arc::new(Dials::default());
    let dial = move |uri| {
        let (dials, connector) = (Arc::clone(&dials), connector.clone());
        async move { dials.dial(Box::pin(connector.open(uri))).await }
    };
    let client = Pool::new(&builder, client::Connector::negotiating(dial));
    Lane { client, streams: Arc::new(()), stall: Stall::default(), is_failing: Arc::default() }
}
