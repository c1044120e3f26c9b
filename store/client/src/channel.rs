//! A way to one member: a connection that is made when first used and made anew when lost, or anything in the process
//! that answers gRPC requests.
//!
//! Promises: a request is sent at most once; a failed connection is told apart from a failed request (see
//! [`super::Error`]). Does not: choose between members ([`super::endpoints`]).

use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use fairlead_http::client::Connector;
use fairlead_http::{Stream, grpc, resolve};
use fairlead_proto::gather::Gather;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response, Uri};
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt};

use super::error::{BoxError, Error};
use super::tls::Tls;
use super::transfer::Transfer;

/// HTTP/2 window of a stream: a large range comes without a stop for every 64 KiB.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// HTTP/2 window of a connection: the largest that the protocol allows, so that streams which are not read do not stop the others.
/// Memory is bounded by the windows of the streams.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;
/// Requests that may wait for a connection.
const WAITING_REQUESTS_MAX: usize = 1024;

/// How a connection is made and kept.
#[derive(Clone, Copy, Debug)]
pub struct ConnectOptions {
    /// Bound on connecting and the TLS handshake. Default 2 s, as etcdctl's `--dial-timeout`.
    pub timeout: Duration,
    /// Silence on a connection in use after which the member is asked for a sign of life. Default 6 s: etcd takes
    /// anything under 5 s for an attack (`--grpc-keepalive-min-time`).
    pub keep_alive_interval: Duration,
    /// How long that sign may take before the connection counts as lost. Default 3 s.
    pub keep_alive_timeout: Duration,
}

impl Default for ConnectOptions {
    fn default() -> Self {
        ConnectOptions {
            timeout: Duration::from_secs(2),
            keep_alive_interval: Duration::from_secs(6),
            keep_alive_timeout: Duration::from_secs(3),
        }
    }
}

/// A way to one member; cheap to clone, all clones share it.
#[derive(Clone, Debug)]
pub struct Channel {
    service: BoxCloneSyncService<Request<Body>, Response<Body>, BoxError>,
    token: Option<HeaderValue>,
    transfer: Option<Transfer>,
    /// Only a channel to an address has it.
    dialer: Option<Arc<Dialer>>,
}

/// A connection, with the TLS settings that it was made with.
type Dialed = (Option<Arc<ClientConfig>>, Channel);

/// Keeps the connection of a channel to an address.
#[derive(Debug)]
struct Dialer {
    target: Target,
    options: ConnectOptions,
    current: Mutex<Dialed>,
}

impl Dialer {
    fn channel(target: Target, options: ConnectOptions) -> Channel {
        let dialer = Arc::new(Dialer { current: Mutex::new(target.dial(options)), target, options });
        let used = Arc::clone(&dialer);
        let service = tower::service_fn(move |request: Request<Body>| used.connection().oneshot(request));
        Channel { service: BoxCloneSyncService::new(service), token: None, transfer: None, dialer: Some(dialer) }
    }

    fn current(&self) -> MutexGuard<'_, Dialed> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A new one if the TLS settings have changed.
    fn connection(&self) -> Channel {
        let (mut current, config) = (self.current(), self.target.tls.as_ref().map(Tls::config));
        if current.0.as_ref().map(Arc::as_ptr) != config.as_ref().map(Arc::as_ptr) {
            *current = self.target.dial(self.options);
        }
        current.1.clone()
    }
}

impl Channel {
    /// To `http://host:port`, `https://host:port` or `host:port`. Connects when first used.
    ///
    /// # Errors
    /// [`Error::Endpoint`] when the URL cannot be used: another scheme, no host, `https` without `tls`.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn to(endpoint: &str, tls: Option<&Tls>, options: ConnectOptions) -> Result<Self, Error> {
        Ok(Dialer::channel(Target::parse(endpoint, tls)?, options))
    }

    /// Over whatever `connect` makes: one half of a [`tokio::io::duplex`], a Unix socket, a stream with faults.
    /// `connect` is called again when the connection is lost.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn connector<C, F, S>(origin: Uri, options: ConnectOptions, connect: C) -> Self
    where
        C: Fn() -> F + Send + Sync + 'static,
        F: Future<Output = std::io::Result<S>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let connector = Connector::new(move |_| {
            let connecting = connect();
            async move { connecting.await.map(|stream| Box::new(Gather::new(stream)) as Stream) }
        });
        let endpoint = tonic::transport::Channel::builder(origin)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .buffer_size(WAITING_REQUESTS_MAX)
            .http2_keep_alive_interval(options.keep_alive_interval)
            .keep_alive_timeout(options.keep_alive_timeout);
        Self::service(grpc::connect_lazy_with(&endpoint, connector))
    }

    /// Straight into a gRPC service in this process, such as a generated server or tonic's `Routes`: no socket, no
    /// HTTP/2.
    ///
    /// ```
    /// use fairlead_etcd_client::{Channel, Client, Options, kv};
    /// use http::{Request, Response};
    /// use tonic::body::Body;
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> anyhow::Result<()> {
    /// // A member that refuses everything.
    /// let member = tower::service_fn(|_: Request<Body>| async {
    ///     let no = tonic::Status::unavailable("etcdserver: no leader");
    ///     Ok::<_, std::convert::Infallible>(no.into_http::<Body>())
    /// });
    /// let client = Client::over([("in-process".to_owned(), Channel::service(member))], Options::default())?;
    /// let error = client.put(kv::put("a", "1")).await.expect_err("it refuses everything");
    /// assert_eq!(error.to_string(), "in-process refused: etcdserver: no leader");
    /// assert!(!error.is_outcome_unknown());
    /// # Ok(())
    /// # }
    /// ```
    pub fn service<S, B>(service: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<B>> + Clone + Send + Sync + 'static,
        S::Error: Into<BoxError>,
        S::Future: Send + 'static,
        B: tonic::codegen::Body<Data = bytes::Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        let service = service.map_response(|response: Response<B>| response.map(Body::new)).map_err(Into::into);
        Channel { service: BoxCloneSyncService::new(service), token: None, transfer: None, dialer: None }
    }

    /// A channel to the same address, with a connection of its own.
    pub(super) fn another(&self) -> Option<Channel> {
        self.dialer.as_ref().map(|dialer| Dialer::channel(dialer.target.clone(), dialer.options))
    }

    pub(super) fn has_address(&self) -> bool {
        self.dialer.is_some()
    }

    /// Sends later requests over the connection of `other`. Open streams go on.
    pub(super) fn adopt(&self, other: &Channel) {
        if let Some((own, other)) = self.dialer.as_ref().zip(other.dialer.as_ref()) {
            let dialed = other.current().clone();
            *own.current() = dialed;
        }
    }

    /// The same connection, with this auth token in every request.
    pub(super) fn with_token(&self, token: Option<HeaderValue>) -> Self {
        Channel { service: self.service.clone(), token, transfer: None, dialer: None }
    }

    /// Reports the progress of its responses to `transfer`.
    pub(super) fn observed(self, transfer: Option<Transfer>) -> Self {
        Channel { transfer, ..self }
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response<Body>, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(token) = &self.token {
            request.headers_mut().insert("token", token.clone());
        }
        crate::trace_context::inject(request.headers_mut());
        let response = self.service.call(request);
        match self.transfer.clone() {
            Some(transfer) => Box::pin(async move { Ok(transfer.observe(response.await?)) }),
            None => response,
        }
    }
}

/// A member's address, taken apart.
#[derive(Clone, Debug)]
struct Target {
    host: String,
    port: u16,
    tls: Option<Tls>,
}

impl Target {
    fn parse(endpoint: &str, tls: Option<&Tls>) -> Result<Self, Error> {
        let unusable = |reason: String| Error::Endpoint { endpoint: endpoint.to_owned(), reason };
        let (scheme, address) = endpoint.split_once("://").unwrap_or(("http", endpoint));
        let tls = match (scheme, tls) {
            ("http", _) => None,
            ("https", Some(tls)) => Some(tls.clone()),
            ("https", None) => return Err(unusable("https needs a CA".to_owned())),
            _ => return Err(unusable(format!("scheme {scheme:?} is neither http nor https"))),
        };
        let uri: Uri = format!("http://{address}").parse().map_err(|error| unusable(format!("{error}")))?;
        let host =
            uri.host().filter(|host| !host.is_empty()).ok_or_else(|| unusable("the URL has no host".to_owned()))?;
        if !matches!(uri.path(), "" | "/") || uri.query().is_some() {
            return Err(unusable("the URL must not have a path".to_owned()));
        }
        let port = uri.port_u16().ok_or_else(|| unusable("the URL has no port".to_owned()))?;
        // An IPv6 host has brackets in a URL and none for the resolver or a certificate.
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        Ok(Target { host, port, tls })
    }

    fn dial(&self, options: ConnectOptions) -> Dialed {
        let (config, target) = (self.tls.as_ref().map(Tls::config), self.clone());
        (config, Channel::connector(self.origin(), options, move || target.clone().connect(options.timeout)))
    }

    /// `:scheme` and `:authority` of each request.
    fn origin(&self) -> Uri {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        format!("{scheme}://{host}:{}", self.port).parse().expect("its parts were parsed from a URI")
    }

    async fn connect(self, timeout: Duration) -> std::io::Result<Stream> {
        let connecting = async {
            let stream = resolve::connect(&self.host, self.port).await?;
            stream.set_nodelay(true)?;
            let stream: Stream = match &self.tls {
                None => Box::new(stream),
                Some(tls) => tls.handshake(&self.host, stream).await?,
            };
            Ok(stream)
        };
        let late = |_| std::io::Error::new(std::io::ErrorKind::TimedOut, format!("no connection within {timeout:?}"));
        tokio::time::timeout(timeout, connecting).await.map_err(late)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_taken_apart_and_bad_ones_are_named() {
        let target = Target::parse("127.0.0.1:2379", None).unwrap();
        assert_eq!((target.host.as_str(), target.port), ("127.0.0.1", 2379));
        let target = Target::parse("http://[::1]:1", None).unwrap();
        assert_eq!((target.host.as_str(), target.origin().to_string().as_str()), ("::1", "http://[::1]:1/"));
        for (endpoint, reason) in [
            ("https://a:1", "needs a CA"),
            ("ftp://a:1", "scheme \"ftp\""),
            ("http://a", "the URL has no port"),
            ("http://a:1/v3", "a path"),
            ("http:// :1", "invalid"),
        ] {
            let error = Target::parse(endpoint, None).map(|_| ()).expect_err(endpoint).to_string();
            assert!(error.contains(reason), "{endpoint}: {error}");
        }
    }
}
