//! Connections to an API server: TCP with or without TLS, or a pipe to a server in the same process.
//!
//! Promises: certificates and the CA are read for each connection, so files that were renewed count; HTTP/2 is spoken where
//! the server offers it, and on every pipe. Does not: pool (see [`super::lanes`]), or go through a proxy.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::config::{Config, Source};
use super::login::Credentials;
use crate::tls::{Identity, Trust, client_config};

/// A connection that is not there after this time will not come.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(30);

/// Where distributions keep the certificates that everybody trusts. Source: Go `crypto/x509/root_linux.go`.
const SYSTEM_CA: [&str; 5] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// What reads and writes.
trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A connection, and whether it speaks HTTP/2.
pub(super) struct Stream {
    io: Box<dyn Io>,
    h2: bool,
}

type Opening = Pin<Box<dyn Future<Output = io::Result<TokioIo<Stream>>> + Send>>;

/// Gives the client's end of a pipe to a server in this process; the server speaks HTTP/2 at the other end.
pub type Pipe = Arc<dyn Fn() -> io::Result<DuplexStream> + Send + Sync>;

/// Makes connections to one server; cheap to clone.
#[derive(Clone)]
pub(super) enum Connector {
    /// Over the network.
    Network(Arc<Network>),
    /// Within the process.
    Pipe(Pipe),
}

pub(super) struct Network {
    pub(super) config: Config,
    pub(super) credentials: Arc<Credentials>,
}

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Opening;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Opening {
        match self.clone() {
            Connector::Pipe(pipe) => {
                Box::pin(async move { Ok(TokioIo::new(Stream { io: Box::new(pipe()?), h2: true })) })
            }
            Connector::Network(network) => Box::pin(async move {
                let opened = tokio::time::timeout(CONNECT_TIME_MAX, network.open(&uri)).await;
                opened.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?.map(TokioIo::new)
            }),
        }
    }
}

impl Network {
    async fn open(&self, uri: &Uri) -> io::Result<Stream> {
        let host = uri.host().unwrap_or_default();
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let secure = uri.scheme_str() == Some("https");
        let port = uri.port_u16().unwrap_or(if secure { 443 } else { 80 });
        let stream = TcpStream::connect((host, port)).await?;
        stream.set_nodelay(true)?;
        if !secure {
            return Ok(Stream { io: Box::new(stream), h2: false });
        }
        let name = self.config.server_name.as_deref().unwrap_or(host).to_owned();
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        let stream = self.tls().await?.connect(name, stream).await?;
        let h2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        Ok(Stream { io: Box::new(stream), h2 })
    }

    async fn tls(&self) -> io::Result<TlsConnector> {
        let identity = match &self.config.identity {
            Some((certificate, key)) => {
                Some(Identity { certificate: certificate.read().await?, key: key.read().await? })
            }
            None => self.credentials.identity().await.map_err(io::Error::other)?,
        };
        let ca = match (&self.config.ca, self.config.unverified) {
            (_, true) => Vec::new(),
            (Some(ca), false) => ca.read().await?,
            (None, false) => system_ca().await?,
        };
        // As in client-go, a certificate of the bundle that does not parse is skipped.
        let roots = fairlead_tls::pem::certificates(&ca);
        let trust = if self.config.unverified { Trust::Everybody } else { Trust::Certificates(roots) };
        let config = client_config(trust, identity.as_ref(), &[b"h2", b"http/1.1"]).map_err(io::Error::other)?;
        Ok(TlsConnector::from(Arc::new(config)))
    }
}

async fn system_ca() -> io::Result<Vec<u8>> {
    for path in SYSTEM_CA {
        if let Ok(pem) = Source::File(path.into()).read().await {
            return Ok(pem);
        }
    }
    Err(io::Error::new(io::ErrorKind::NotFound, "no certificate authority is given, and the system has none"))
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        if self.h2 { Connected::new().negotiated_h2() } else { Connected::new() }
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}
