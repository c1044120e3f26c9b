//! The connection to an apiserver that serves one client connection, in the same HTTP version and with the same identity.
//!
//! It goes to the first of the client's backends that completes a handshake. If it is lost, requests that are still held
//! open another, unless it went through a load balancer. No request is sent twice.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fairlead_client::rest;
use fairlead_http::{Body, client, tls};
use fairlead_tls::Certificate;
use futures::future::Either;
use http::header::HOST;
use http::{HeaderValue, Request, Response, Uri, Version};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http2};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use crate::proxy::Route;

/// A paused apiserver accepts connections and never completes the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than any client waits for a handshake.
const BALANCED_CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// The client's pings end at the proxy, so the proxy sends its own, at client-go's intervals.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(15);
/// Streams per client connection.
pub(crate) const STREAMS_MAX: u32 = 250;
const STREAM_WINDOW: u32 = 256 << 10;

/// How soon a client behind a load balancer learns of its apiserver's GOAWAY.
const GOAWAY_WITHIN: Duration = Duration::from_millis(50);

type Sent = Result<Response<Incoming>, TrySendError<Request<Body>>>;

enum Sender {
    Http1(client::Http1Sender),
    Http2(client::Http2Sender),
}

struct Link {
    backend: String,
    is_balanced: bool,
    address: SocketAddr,
    sender: Sender,
}

enum Transport {
    Dialed(Dialer, Mutex<Link>),
    /// A client with the user's credentials, which has its own connections.
    Remote(rest::Client),
}

pub(crate) struct Upstream {
    transport: Transport,
    /// The name of the apiserver.
    pub(crate) backend: String,
}

struct Dialer {
    route: Arc<Route>,
    tls: Arc<ClientConfig>,
    lost: CancellationToken,
}

impl Upstream {
    pub(crate) async fn connect(route: Arc<Route>, tls: Arc<ClientConfig>) -> io::Result<Upstream> {
        let dialer = Dialer { route, tls, lost: CancellationToken::new() };
        let link = dialer.connect().await?;
        Ok(Upstream { backend: link.backend.clone(), transport: Transport::Dialed(dialer, Mutex::new(link)) })
    }

    pub(crate) fn remote(backend: &str, client: rest::Client) -> Upstream {
        Upstream { backend: backend.to_owned(), transport: Transport::Remote(client) }
    }

    /// Waits until the connection has closed.
    pub(crate) async fn lost(&self) {
        match &self.transport {
            Transport::Dialed(dialer, _) => dialer.lost.cancelled().await,
            Transport::Remote(_) => std::future::pending().await,
        }
    }

    pub(crate) async fn send(&self, request: Request<Full<Bytes>>) -> io::Result<Response<Incoming>> {
        let (dialer, link) = match &self.transport {
            Transport::Dialed(dialer, link) => (dialer, link),
            Transport::Remote(client) => {
                return client.forward(request).await.map_err(|error| io::Error::other(fairlead_errors::chain(&error)));
            }
        };
        let response = match dialer.send(link, request.clone()).await? {
            // hyper has noticed a GOAWAY, and has not sent the request.
            Err(error) if error.message().is_some() => dialer.send(link, request).await?,
            response => response,
        };
        response.map_err(|error| io::Error::other(error.into_error()))
    }
}

impl Dialer {
    async fn send(&self, link: &Mutex<Link>, request: Request<Full<Bytes>>) -> io::Result<Sent> {
        let mut link = link.lock().await;
        let usable = match &mut link.sender {
            Sender::Http1(sender) => sender.ready().await.is_ok(),
            Sender::Http2(sender) => !sender.is_closed(),
        };
        if !usable && link.is_balanced {
            return Err(io::Error::other("the connection through the load balancer was lost"));
        }
        if !usable {
            *link = self.connect().await?;
        }
        let (address, request) = (link.address, request.map(Body::new));
        let response = match &mut link.sender {
            Sender::Http1(sender) => {
                Either::Left(sender.try_send_request(addressed(request, address, Version::HTTP_11)?))
            }
            Sender::Http2(sender) => {
                Either::Right(sender.try_send_request(addressed(request, address, Version::HTTP_2)?))
            }
        };
        drop(link);
        Ok(response.await)
    }

    async fn connect(&self) -> io::Result<Link> {
        let mut failure = io::Error::other("the client has no known backend");
        for (backend, address) in self.route.backends() {
            let is_balanced = self.route.shared.balancer.get() == Some(&backend);
            let within = if is_balanced { BALANCED_CONNECT_TIMEOUT } else { CONNECT_TIMEOUT };
            match tokio::time::timeout(within, self.handshake(address)).await {
                Ok(Ok((sender, common_name))) => {
                    let backend = common_name.filter(|_| is_balanced).unwrap_or(backend);
                    return Ok(Link { backend, is_balanced, address, sender });
                }
                Ok(Err(error)) => failure = io::Error::other(format!("{backend}: {error}")),
                Err(_) => failure = io::Error::other(format!("{backend}: the handshake timed out")),
            }
        }
        Err(failure)
    }

    fn drive(&self, mut connection: client::Driver) {
        let (lost, has_balancer) = (self.lost.clone(), self.route.shared.balancer.get().is_some());
        self.route.shared.spawn(async move {
            // A GOAWAY does not wake hyper's connection, which notices it only when it is polled again.
            let ended = loop {
                if !has_balancer {
                    break connection.await;
                }
                if let Ok(ended) = tokio::time::timeout(GOAWAY_WITHIN, &mut connection).await {
                    break ended;
                }
            };
            if let Err(error) = ended {
                tracing::debug!(%error, "the connection to an apiserver failed");
            }
            lost.cancel();
        });
    }

    /// Also returns the common name in the server's certificate.
    async fn handshake(&self, address: SocketAddr) -> io::Result<(Sender, Option<String>)> {
        let tcp = TcpStream::connect(address).await?;
        tcp.set_nodelay(true)?;
        let (stream, session) = tls::connect(self.tls.clone(), ServerName::from(address.ip()), Box::new(tcp)).await?;
        let leaf = session.peer_certificates.first().and_then(|leaf| Certificate::from_der(leaf).ok());
        let common_name = leaf.map(|leaf| leaf.common_name().to_owned());
        if !session.is_http2 {
            let (sender, connection) = client::http1(stream).await.map_err(io::Error::other)?;
            self.drive(connection);
            return Ok((Sender::Http1(sender), common_name));
        }
        // The connection window covers all streams, so a withheld watch never stalls another request.
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(STREAM_WINDOW * (STREAMS_MAX + 1));
        let (sender, connection) = client::http2_with(&builder, stream).await.map_err(io::Error::other)?;
        self.drive(connection);
        Ok((Sender::Http2(sender), common_name))
    }
}

/// Puts the apiserver's address where the HTTP version expects it.
fn addressed<B>(mut request: Request<B>, address: SocketAddr, version: Version) -> io::Result<Request<B>> {
    let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
    let uri = if version == Version::HTTP_2 { format!("https://{address}{target}") } else { target.to_owned() };
    *request.uri_mut() = Uri::try_from(uri).map_err(io::Error::other)?;
    *request.version_mut() = version;
    request.headers_mut().remove(HOST);
    if version != Version::HTTP_2 {
        request.headers_mut().insert(HOST, HeaderValue::try_from(address.to_string()).map_err(io::Error::other)?);
    }
    Ok(request)
}
