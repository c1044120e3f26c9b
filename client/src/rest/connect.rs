//! Connections to an API server: TCP with or without TLS, or a pipe to a server in the same process.
//!
//! Promises: certificates and the CA are read for each connection, so files that were renewed count; HTTP/2 is spoken where
//! the server offers it, and on every pipe. Does not: pool (see [`super::lanes`]), or go through a proxy.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use fairlead_http::Stream;
use fairlead_proto::gather::Gather;
use http::Uri;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::DuplexStream;
use tokio::net::TcpStream;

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

/// Gives the client's end of a pipe to a server in this process; the server speaks HTTP/2 at the other end.
pub type Pipe = Arc<dyn Fn() -> io::Result<DuplexStream> + Send + Sync>;

/// Makes connections to one server; cheap to clone.
#[derive(Clone)]
pub(super) enum Connector {
    /// Over the network.
    Network(Arc<Network>),
    /// Over the network, without offering HTTP/2.
    Http1(Arc<Network>),
    /// Within the process.
    Pipe(Pipe),
}

pub(super) struct Network {
    pub(super) config: Config,
    pub(super) credentials: Arc<Credentials>,
}

impl Connector {
    /// Returns a new connection, and whether it uses HTTP/2.
    pub(super) async fn open(self, uri: Uri) -> io::Result<(Stream, bool)> {
        let offers_http2 = !matches!(self, Connector::Http1(_));
        match self {
            Connector::Pipe(pipe) => Ok((Box::new(pipe()?), true)),
            Connector::Network(network) | Connector::Http1(network) => {
                let opened = tokio::time::timeout(CONNECT_TIME_MAX, network.open(&uri, offers_http2)).await;
                opened.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
            }
        }
    }
}

impl Network {
    async fn open(&self, uri: &Uri, offers_http2: bool) -> io::Result<(Stream, bool)> {
        let host = uri.host().unwrap_or_default();
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let secure = uri.scheme_str() == Some("https");
        let port = uri.port_u16().unwrap_or(if secure { 443 } else { 80 });
        let stream = TcpStream::connect((host, port)).await?;
        stream.set_nodelay(true)?;
        if !secure {
            return Ok((Box::new(stream), false));
        }
        let name = self.config.server_name.as_deref().unwrap_or(host).to_owned();
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        let tls = self.tls(offers_http2).await?;
        let (stream, session) = fairlead_http::tls::connect(tls, name, Box::new(stream)).await?;
        // Without it each request's body is a TLS record and a system call of its own.
        Ok(if session.is_http2 { (Box::new(Gather::new(stream)), true) } else { (stream, false) })
    }

    async fn tls(&self, offers_http2: bool) -> io::Result<Arc<ClientConfig>> {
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
        let protocols: &[&[u8]] = if offers_http2 { &[b"h2", b"http/1.1"] } else { &[b"http/1.1"] };
        let config = client_config(trust, identity.as_ref(), protocols).map_err(io::Error::other)?;
        Ok(Arc::new(config))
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
