//! Connections to other members, as tonic channels that dial when they are first used.
//!
//! A channel reconnects by itself; a member that stops answering is noticed by HTTP/2 pings and by the kernel
//! (`TCP_USER_TIMEOUT`), since a blackholed line never reports an error.
//! Does not: choose among the URLs of a member, retry a call.

use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use fairlead_http::{client, grpc};
use futures::TryFutureExt as _;
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpStream, UnixStream};
use tonic::transport::{Channel, Endpoint};
use tower::Service;

use crate::base::config::{Tls, Url};

use super::connection::Stream;
use super::{Error, Hangup, handshake_error, source, tls};

/// Name resolution, TCP and TLS together may take this long.
const CONNECT_SECONDS_MAX: u64 = 5;
/// Sent data must be acknowledged within this time.
const UNACKNOWLEDGED_MILLIS_MAX: u32 = 5_000;
/// An HTTP/2 ping goes out after this silence.
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// Time to answer the ping.
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// A full stream window at 64 KiB/s.
const SNAPSHOT_PING_TIMEOUT: Duration = Duration::from_secs(64);
/// Flow-control window of one stream: a snapshot chunk or a large append in one round trip.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// Flow-control window of a connection.
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// Minimum time between two log lines about failed TLS handshakes with one URL.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);

/// Dials members. Cheap to clone.
#[derive(Clone)]
pub struct Connector {
    tls: Option<tls::Client>,
    server_name: Option<String>,
    from: Option<IpAddr>,
}

impl Connector {
    /// A connector with the peer side's certificates, for members at `urls`. TLS is set up when it could be needed, that is
    /// when a certificate, a CA or `peer-auto-tls` is set, or when one of `urls` has TLS.
    ///
    /// # Errors
    /// When a file cannot be read or used.
    pub fn new(tls: &Tls, urls: &[Url]) -> Result<Connector, Error> {
        let needed = urls.iter().any(Url::is_tls);
        if !needed && !tls.has_certificate() && tls.trusted_ca_file.is_none() {
            return Ok(Connector { tls: None, server_name: None, from: None });
        }
        match tls::Client::new(tls) {
            Ok(client) => Ok(Connector { tls: Some(client), server_name: None, from: None }),
            Err(error) if needed || tls.trusted_ca_file.is_some() => Err(error.into()),
            Err(error) => {
                // Nobody to dial by TLS so far; a machine without any CA must not keep such a member from starting.
                tracing::warn!(error = %error, "peer TLS is not configured");
                Ok(Connector { tls: None, server_name: None, from: None })
            }
        }
    }

    /// Verifies the certificates of members against `name`, if there is one, instead of the host in their URLs.
    #[must_use]
    pub(crate) fn with_server_name(self, name: Option<String>) -> Connector {
        Connector { server_name: name, ..self }
    }

    /// Dials from this address, if there is one.
    pub(crate) fn with_source(self, from: Option<IpAddr>) -> Connector {
        Connector { from, ..self }
    }

    /// What dials `url`, for `Endpoint::connect_with_connector`.
    #[must_use]
    pub fn dial(&self, url: &Url) -> Dial {
        let Connector { tls, server_name, from } = self.clone();
        Dial { url: url.clone(), tls, server_name, from, warned: Arc::default() }
    }

    /// An endpoint for `url` with pings, windows and no delay set. The scheme in it is always `http`, since TLS is the
    /// connector's business.
    #[must_use]
    pub(crate) fn endpoint(&self, url: &Url) -> Endpoint {
        let authority = if url.is_unix() { "localhost" } else { url.address() };
        let uri = Uri::builder().scheme("http").authority(authority).path_and_query("/").build();
        // An authority that HTTP does not know can only come from an odd host name; it is dialled by `url` all the same.
        Endpoint::from(uri.unwrap_or_else(|_| Uri::from_static("http://member")))
            .connect_timeout(Duration::from_secs(CONNECT_SECONDS_MAX))
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
    }

    /// A channel that dials when it is first used.
    #[must_use]
    pub fn channel(&self, url: &Url) -> Channel {
        self.stream_channel(url).0
    }

    /// Like [`Connector::channel`], with what closes its connection.
    pub(crate) fn stream_channel(&self, url: &Url) -> (Channel, Hangup) {
        self.lazy(url, &self.endpoint(url))
    }

    /// A channel for snapshots. Its pings queue behind all the data that a slow path has buffered.
    pub(crate) fn snapshot_channel(&self, url: &Url) -> (Channel, Hangup) {
        self.lazy(url, &self.endpoint(url).keep_alive_timeout(SNAPSHOT_PING_TIMEOUT))
    }

    fn lazy(&self, url: &Url, endpoint: &Endpoint) -> (Channel, Hangup) {
        let (dial, hangup) = (self.dial(url), Hangup::default());
        let attached = hangup.clone();
        let connector = client::Connector::new(move |_| {
            let hangup = attached.clone();
            dial.clone().connect().map_ok(move |stream| hangup.attach(stream))
        });
        (grpc::connect_lazy_with(endpoint, connector), hangup)
    }
}

/// Dials one URL, whatever URI it is called with.
#[derive(Clone)]
pub struct Dial {
    url: Url,
    tls: Option<tls::Client>,
    server_name: Option<String>,
    from: Option<IpAddr>,
    /// When a failed handshake was last logged.
    warned: Arc<Mutex<Option<Instant>>>,
}

impl Dial {
    async fn connect(self) -> Result<Stream, Error> {
        let url = self.url.clone();
        tokio::time::timeout(Duration::from_secs(CONNECT_SECONDS_MAX), self.connect_unbounded())
            .await
            .unwrap_or(Err(Error::Timeout { url, seconds: CONNECT_SECONDS_MAX }))
    }

    async fn connect_unbounded(self) -> Result<Stream, Error> {
        let Dial { url, tls, server_name, from, warned } = self;
        let stream: Stream = if url.is_unix() {
            let stream = UnixStream::connect(url.address()).await;
            Box::new(stream.map_err(|source| Error::Connect { url: url.clone(), source })?)
        } else {
            Box::new(dial_tcp(&url, from).await?)
        };
        if !url.is_tls() {
            return Ok(stream);
        }
        let Some(tls) = tls else {
            let source = io::Error::other(
                "peer TLS is not configured on this member; see --peer-cert-file and --peer-trusted-ca-file",
            );
            return Err(Error::Handshake { url, source });
        };
        tls.connect(server_name.as_deref().unwrap_or(url.host()), stream).await.map_err(|source| {
            let mut warned = warned.lock().expect("no holder of the lock panics");
            if warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                *warned = Some(Instant::now());
                tracing::warn!(%url, error = handshake_error::describe(&source), "TLS handshake with peer failed");
            }
            Error::Handshake { url, source }
        })
    }
}

/// Tries each address of the host in turn, first those of the IP family of `from`.
async fn dial_tcp(url: &Url, from: Option<IpAddr>) -> Result<TcpStream, Error> {
    let mut addresses = fairlead_http::resolve::lookup(url.host(), url.port())
        .await
        .map_err(|source| Error::Resolve { url: url.clone(), source })?;
    addresses.sort_by_key(|address| from.is_some_and(|from| from.is_ipv4() != address.is_ipv4()));
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no address");
    for address in addresses {
        match source::connect(from, address).await.and_then(tuned) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(Error::Connect { url: url.clone(), source: last })
}

fn tuned(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    rustix::net::sockopt::set_tcp_user_timeout(&stream, UNACKNOWLEDGED_MILLIS_MAX)?;
    Ok(stream)
}

impl Service<Uri> for Dial {
    type Response = TokioIo<Stream>;
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<TokioIo<Stream>, Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let dial = self.clone();
        Box::pin(async move { dial.connect().await.map(TokioIo::new) })
    }
}
