//! Client connections: the partition gate, TLS, and the HTTP server.
//!
//! The connection to the apiserver is opened before the client's handshake completes, and the two close together. A client
//! therefore sees an unreachable apiserver as a failure to connect, as it would without the proxy.

use std::io;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use fairlead_http::Stream;
use fairlead_http::server::{Handler, Server};
use fairlead_tls::client::{Trust, client_config};
use fairlead_tls::{ClientVerifier, PrivateKey, pem};
use rustls::pki_types::CertificateDer;
use rustls::server::Acceptor;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, DistinguishedName, ServerConfig};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;
use tokio_rustls::LazyConfigAcceptor;
use tokio_util::sync::CancellationToken;

use crate::exchange::{self, Connection};
use crate::proxy::{Listener, Route};
use crate::upstream::{STREAMS_MAX, Upstream};

pub(crate) const BUFFER_BYTES: usize = 32 << 10;
/// An accept fails when file descriptors have run out, and would fail again at once.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// What a link with limited bandwidth passes at once. Timers are too coarse to delay each chunk by itself.
const BURST: Duration = Duration::from_millis(10);
const H2: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";

/// A listener's TLS settings for both sides.
pub(crate) struct Tls {
    pub(crate) serving: Arc<ServerConfig>,
    certificate: Option<CertificateDer<'static>>,
    identified: ClientConfig,
    anonymous: ClientConfig,
}

impl Tls {
    pub(crate) fn new(listener: &Listener) -> io::Result<Tls> {
        let key = PrivateKey::from_pem(&listener.serving.key).map_err(io::Error::other)?;
        let chain = pem::certificates(&listener.serving.certificate);
        let pair = fairlead_tls::certified_key(chain, &key).map_err(io::Error::other)?;
        let identity = listener.identity.as_ref();
        let certificate = identity.and_then(|identity| pem::certificates(&identity.certificate).into_iter().next());
        let leaf = certificate.as_ref().map(|der| x509_parser::parse_x509_certificate(der)).transpose();
        let leaf = leaf.map_err(|error| io::Error::other(format!("cannot use the client certificate: {error}")))?;
        let issuers =
            leaf.into_iter().map(|(_, leaf)| DistinguishedName::from(leaf.issuer().as_raw().to_vec())).collect();
        let mut serving = ServerConfig::builder_with_provider(Arc::new(fairlead_tls::provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_client_cert_verifier(Arc::new(ClientVerifier::unverified(issuers)))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
        serving.alpn_protocols = vec![H2.to_vec(), HTTP1.to_vec()];
        let client =
            |identity| client_config(Trust::Authorities(&listener.ca), identity, &[]).map_err(io::Error::other);
        Ok(Tls { serving: Arc::new(serving), certificate, identified: client(identity)?, anonymous: client(None)? })
    }

    fn upstream(&self, identified: bool, protocol: &[u8]) -> Arc<ClientConfig> {
        let mut config = if identified { self.identified.clone() } else { self.anonymous.clone() };
        config.alpn_protocols = vec![protocol.to_vec()];
        Arc::new(config)
    }
}

/// The apiserver that a client connection has reached.
#[derive(Default)]
struct Peer {
    name: OnceLock<String>,
    /// Cancelled when the connection to it has closed, which the client learns even if the apiserver is partitioned.
    lost: CancellationToken,
}

/// Accepts a client's connections until the proxy shuts down.
pub(crate) async fn accept(socket: TcpListener, route: Arc<Route>, tls: Arc<Tls>) {
    loop {
        let Ok((tcp, _)) = socket.accept().await else {
            // Out of file descriptors, most likely.
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let Ok(permit) = route.connections.clone().try_acquire_owned() else { continue };
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        let (closed, peer) = (route.connection_token(), Arc::<Peer>::default());
        let relayed = relay(tcp, far, route.clone(), peer.clone());
        let served = serve(near, route.clone(), tls.clone(), closed.clone(), peer);
        fairlead_task::spawn(closed.run_until_cancelled_owned(async move {
            if let (Err(error), _) | (_, Err(error)) = tokio::join!(relayed, served) {
                tracing::debug!(%error, "a client connection failed");
            }
            drop(permit);
        }));
    }
}

/// Moves bytes both ways, except while the client or its apiserver is partitioned.
async fn relay(mut tcp: TcpStream, inner: DuplexStream, route: Arc<Route>, peer: Arc<Peer>) -> io::Result<()> {
    tcp.set_nodelay(true)?;
    let ((from_client, to_client), (from_inner, to_inner)) = (tcp.split(), tokio::io::split(inner));
    let inbound = copy(from_client, to_inner, &route, None);
    let mut outbound = pin!(copy(from_inner, to_client, &route, Some(&peer)));
    tokio::select! {
        // The server may have closed first, with a response still to be flushed.
        _ = inbound => outbound.await,
        done = &mut outbound => done,
    }
}

/// `source` is set for the bytes that go to the client.
async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    route: &Route,
    source: Option<&Peer>,
) -> io::Result<()> {
    let (mut buffer, mut busy_until) = (vec![0; BUFFER_BYTES], Instant::now());
    loop {
        let length = from.read(&mut buffer).await.unwrap_or(0);
        route.shared.rules.connected(&route.client).await;
        if let Some((peer, name)) = source.and_then(|peer| Some((peer, peer.name.get()?))) {
            peer.lost.run_until_cancelled(route.shared.rules.reachable(name)).await;
        }
        if length == 0 {
            return to.shutdown().await;
        }
        let bandwidth = route.shared.bandwidth.load(Ordering::Relaxed);
        if let Some(takes) = Duration::from_secs(length as u64).checked_div(bandwidth) {
            busy_until = busy_until.max(Instant::now()) + takes;
            tokio::time::sleep_until(busy_until - BURST).await;
        }
        to.write_all(&buffer[..length]).await?;
    }
}

async fn serve(
    io: DuplexStream,
    route: Arc<Route>,
    tls: Arc<Tls>,
    closed: CancellationToken,
    peer: Arc<Peer>,
) -> io::Result<()> {
    let start = LazyConfigAcceptor::new(Acceptor::default(), Box::new(io) as Stream).await?;
    let offers_h2 = start.client_hello().alpn().is_some_and(|mut offered| offered.any(|protocol| protocol == H2));
    let protocol = if offers_h2 { H2 } else { HTTP1 };
    let mut upstream = Upstream::connect(route.clone(), tls.upstream(true, protocol)).await?;
    let (stream, session) = fairlead_http::tls::accept_started(tls.serving.clone(), start).await?;
    // The handshake has proved possession of the key, so equal certificates mean the same identity.
    if session.peer_certificates.first() != tls.certificate.as_ref() {
        upstream = Upstream::connect(route.clone(), tls.upstream(false, protocol)).await?;
    }
    peer.name.get_or_init(|| upstream.backend.clone());
    let connection = Arc::new(Connection { route, upstream, closed });
    let service = Handler::new(|request| exchange::handle(connection.clone(), request));
    let mut server = Server::default();
    server.http2.max_concurrent_streams(STREAMS_MAX);
    let mut serving = server.serve(stream, service);
    tokio::select! {
        done = &mut serving => return done.map_err(io::Error::other),
        () = connection.upstream.lost() => serving.graceful_shutdown(),
    }
    peer.lost.cancel();
    serving.await.map_err(io::Error::other)
}
