//! A thin client of etcd's gRPC API, for Fairlead's store and for etcd.
//!
//! Requests and answers are the wire's own types ([`pb`], [`mvccpb`]) with shared bytes; [`kv`] has constructors for the
//! common requests. Any number of end-points, taken in turn:
//!
//! - of several members, one that fails or stops responding gets no requests until a probe succeeds, unless all are as bad;
//! - a connection on which requests only fail or hang is replaced once a new one does better, as behind a load balancer;
//! - a **read** that gets no answer is asked again of the next end-point;
//! - a **write** is sent once. Only a connection that could not be made lets the next end-point have it. Errors tell
//!   "refused" from "outcome unknown" ([`Error`]). [`Client::with_request_ids`] lets a Txn be sent again safely;
//! - a [`Watch`] goes on at another end-point where it was cut off, without gap or repeat;
//! - a [`KeepAlive`] renews a lease at whatever end-point answers, and says so when its own clock says that it is lost.
//!
//! [`Txn`] builds transactions, [`Client::campaign`] elects a leader whose writes are fenced, and [`Client::cache`] keeps a copy of
//! a prefix. `docs/store/rust-client.md` has a complete program.
//!
//! ```no_run
//! use fairlead_etcd_client::{Client, Options, Update, kv};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> anyhow::Result<()> {
//! let client = Client::connect(["http://127.0.0.1:2379", "http://127.0.0.1:22379"], Options::default())?;
//! let put = client.put(kv::put("greeting", "hello")).await?;
//! let revision = put.header.map_or(0, |header| header.revision);
//!
//! let mut watch = client.watch(kv::watch_prefix("greet").from(revision));
//! if let Update::Events { events, .. } = watch.next().await? {
//!     assert_eq!(events[0].kv.as_ref().map(|kv| &kv.value[..]), Some(&b"hello"[..]));
//! }
//! # Ok(())
//! # }
//! ```
//!
//! [`Client::with_credentials`] adds a user name and password. A call whose token is rejected had no effect, and is sent again
//! after a new login.
//!
//! Does not: discover members.

mod auth;
mod backoff;
mod cache;
mod call;
mod channel;
mod cluster_check;
pub mod compare;
mod election;
mod endpoints;
mod error;
mod health;
pub mod kv;
mod lease;
mod login;
mod maintenance;
mod members;
#[cfg(feature = "planted")]
pub mod planted;
#[cfg(not(feature = "planted"))]
mod planted;
mod probe;
mod replacement;
mod request_id;
mod tls;
mod trace_context;
mod transfer;
mod txn;
mod watch;
mod wrong_url;

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

pub use cache::{Batch, Cache, Change, Changes, Snapshot};
pub use channel::{Channel, ConnectOptions};
pub use cluster_check::FirstCluster;
pub use election::{Deposed, Observer, Term};
pub use error::{BoxError, Error};
pub use fairlead_proto::etcd::{authpb, etcdserverpb as pb, mvccpb};
pub use fairlead_proto::usage;
pub use kv::RangeStream;
pub use lease::{KeepAlive, Lost};
pub use login::Credentials;
pub use maintenance::{SnapshotStream, reports_progress_in_order};
pub use tls::{Identity, Tls, TlsOptions};
pub use trace_context::with_traceparent;
pub use txn::{Operation, Txn};
pub use watch::{Update, Watch, WatchMonitor, WatchOptions};

use endpoints::Endpoints;
use health::Endpoint;
use login::Login;
use request_id::RequestIds;
use transfer::Transfer;

/// Keys in each response while a cache lists its prefix.
const PAGE_SIZE: i64 = 500;

/// How a client behaves.
#[derive(Clone, Debug)]
pub struct Options {
    /// TLS for `https` end-points. Default none.
    pub tls: Option<Tls>,
    /// How connections are made and kept.
    pub connect: ConnectOptions,
    /// Bound on a call, all end-points together. Default 10 s: etcd's own budget for a write is 7 s at default timing.
    pub request_timeout: Duration,
    /// Bound on asking one end-point for a read, before the next one is asked. Default 3 s.
    pub read_attempt_timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            tls: None,
            connect: ConnectOptions::default(),
            request_timeout: Duration::from_secs(10),
            read_attempt_timeout: Duration::from_secs(3),
        }
    }
}

/// A client of one cluster; cheap to clone, all clones share connections.
#[derive(Clone, Debug)]
pub struct Client {
    endpoints: Arc<Endpoints>,
    options: Arc<Options>,
    login: Option<Arc<Login>>,
    /// With stall timeouts: how long a healthy member may take to begin a response.
    patience: Option<Duration>,
    request_ids: Option<Arc<RequestIds>>,
    has_watch_connections: bool,
    page_size: i64,
}

impl Client {
    /// A client of the members at these URLs (see [`Channel::to`]). Connects when first used.
    ///
    /// # Errors
    /// [`Error::Endpoint`] when one of them cannot be used, or when there is none.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn connect<I>(endpoints: I, options: Options) -> Result<Self, Error>
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        let channel = |endpoint: String| {
            let channel = Channel::to(&endpoint, options.tls.as_ref(), options.connect)?;
            Ok((endpoint, channel))
        };
        let channels: Result<Vec<_>, Error> = endpoints.into_iter().map(|endpoint| channel(endpoint.into())).collect();
        Self::over(channels?, options)
    }

    /// A client over ready-made channels, each with the name it has in errors.
    ///
    /// # Errors
    /// [`Error::Endpoint`] when there is none.
    pub fn over(channels: impl IntoIterator<Item = (String, Channel)>, options: Options) -> Result<Self, Error> {
        let none = || Error::Endpoint { endpoint: String::new(), reason: "no endpoint was specified".to_owned() };
        let endpoints = Endpoints::new(channels).ok_or_else(none)?;
        let (endpoints, options) = (Arc::new(endpoints), Arc::new(options));
        Ok(Client {
            endpoints,
            options,
            login: None,
            patience: None,
            request_ids: None,
            has_watch_connections: false,
            page_size: PAGE_SIZE,
        })
    }

    /// Sends no requests to an endpoint that belongs to another cluster than most. The first request waits until a majority
    /// has responded, for up to a second. Call before the client is used.
    #[must_use]
    pub fn with_cluster_check(self, first: FirstCluster) -> Client {
        Client { endpoints: Arc::new(self.endpoints.with_cluster_check(first)), ..self }
    }

    /// Lets a call outlast [`Options::request_timeout`] while its response is arriving. A read that has brought nothing for
    /// [`Options::read_attempt_timeout`] goes on, and another member is asked beside it. A member that passes its probes has at
    /// least `patience` before either, to scan a large range.
    #[must_use]
    pub fn with_stall_timeouts(self, patience: Duration) -> Client {
        Client { patience: Some(patience), ..self }
    }

    /// Opens watches on connections of their own, 32 on each, so that a server's limit on streams stops no request.
    #[must_use]
    pub fn with_watch_connections(self) -> Client {
        Client { has_watch_connections: true, ..self }
    }

    /// Has caches list this many keys in each request, instead of 500. With large values, a page must still arrive in time.
    #[must_use]
    pub fn with_page_size(self, keys: NonZeroU32) -> Client {
        Client { page_size: keys.get().into(), ..self }
    }

    /// Gives a read this long, at one endpoint and in all, so that a slow member's response is not given up.
    #[must_use]
    pub fn with_read_timeout(self, timeout: Duration) -> Client {
        let options = Options { request_timeout: timeout, read_attempt_timeout: timeout, ..(*self.options).clone() };
        Client { options: Arc::new(options), ..self }
    }

    pub(crate) fn transfer(&self, endpoint: &Endpoint) -> Option<Transfer> {
        self.patience.map(|_| Transfer::new(&endpoint.bulk))
    }

    /// The end-points' names, in order.
    pub fn endpoints(&self) -> impl Iterator<Item = &str> {
        self.endpoints.iter().map(|endpoint| endpoint.name.as_str())
    }

    /// A client of that one end-point only, over the same connection: for what concerns a member, not the cluster.
    #[must_use]
    pub fn only(&self, endpoint: &str) -> Option<Client> {
        let endpoints = self.endpoints.only(endpoint)?;
        Some(Client { endpoints: Arc::new(endpoints), ..self.clone() })
    }

    /// Whose turn it is, for a stream.
    pub(crate) fn endpoint(&self) -> &Arc<Endpoint> {
        self.endpoints.next()
    }

    /// Returns when a stream should leave this member, because it is unresponsive and another one is not.
    pub(crate) async fn abandoned(&self, endpoint: &Endpoint) {
        self.endpoints.abandoned(endpoint, Duration::ZERO).await;
    }

    pub(crate) fn endpoint_count(&self) -> usize {
        self.endpoints.len()
    }
}

/// Compiles the manual's programs.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/store/rust-client.md")]
struct Manual;

#[cfg(test)]
mod mod_test;
