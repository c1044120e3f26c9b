//! Connections to an API server: TCP with or without TLS, or a pipe to a server in the same process.
//!
//! Promises: certificates and the CA are read for each connection, so files that were renewed count; HTTP/2 is spoken where
//! the server offers it, and on every pipe. Does not: pool (see [`super::lanes`]).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use fairlead_http::Stream;
use fairlead_http::tls::Session;
use fairlead_proto::gather::Gather;
use fairlead_tls::client::{Identity, Trust, client_config};
use http::Uri;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::DuplexStream;
use tokio::net::TcpStream;

use super::config::Config;
use super::login::Credentials;

/// A connection that is not there after this time will not come.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);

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
        let stream = self.config.proxy.open(uri, self).await?;
        if uri.scheme_str() != Some("https") {
            return Ok((stream, false));
        }
        let (stream, session) = self.secure(uri, stream, offers_http2).await?;
        // Without it each request's body is a TLS record and a system call of its own.
        Ok(if session.is_http2 { (Box::new(Gather::new(stream)), true) } else { (stream, false) })
    }

    /// Starts TLS. As in kubectl, the same settings apply to a proxy.
    pub(super) async fn secure(&self, uri: &Uri, stream: Stream, offers_http2: bool) -> io::Result<(Stream, Session)> {
        let name = self.config.server_name.as_deref().unwrap_or(host_and_port(uri).0).to_owned();
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        fairlead_http::tls::connect(self.tls(offers_http2).await?, name, stream).await
    }

    async fn tls(&self, offers_http2: bool) -> io::Result<Arc<ClientConfig>> {
        let identity = match &self.config.identity {
            Some((certificate, key)) => {
                Some(Identity { certificate: certificate.read().await?, key: key.read().await? })
            }
            None => self.credentials.identity().map_err(io::Error::other)?,
        };
        let ca = match (&self.config.ca, self.config.unverified) {
            (_, true) => Vec::new(),
            (Some(ca), false) => ca.read().await?,
            (None, false) => fairlead_task::spawn_blocking(system_ca).await??,
        };
        // As in client-go, a certificate of the bundle that does not parse is skipped.
        let roots = fairlead_tls::pem::certificates(&ca);
        let trust = if self.config.unverified { Trust::Everybody } else { Trust::Certificates(roots) };
        let protocols: &[&[u8]] = if offers_http2 { &[b"h2", b"http/1.1"] } else { &[b"http/1.1"] };
        let config = client_config(trust, identity.as_ref(), protocols).map_err(io::Error::other)?;
        Ok(Arc::new(config))
    }
}

/// An IPv6 address is returned without brackets.
pub(super) fn host_and_port(uri: &Uri) -> (&str, u16) {
    let port = uri.port_u16().unwrap_or(match uri.scheme_str() {
        Some("https") => 443,
        Some("socks5" | "socks5h") => 1080,
        _ => 80,
    });
    (uri.host().unwrap_or_default().trim_matches(['[', ']']), port)
}

pub(super) async fn tcp(uri: &Uri) -> io::Result<Stream> {
    let stream = TcpStream::connect(host_and_port(uri)).await?;
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

/// The distribution's bundle, and what `SSL_CERT_FILE` and `SSL_CERT_DIR` add.
fn system_ca() -> io::Result<Vec<u8>> {
    let folders = std::env::var_os("SSL_CERT_DIR").unwrap_or_default();
    let listed = std::env::split_paths(&folders).flat_map(std::fs::read_dir).flatten().flatten();
    let added = listed.map(|file| file.path()).chain(std::env::var_os("SSL_CERT_FILE").map(Into::into));
    let bundles: Vec<_> =
        SYSTEM_CA.iter().flat_map(std::fs::read).take(1).chain(added.flat_map(std::fs::read)).collect();
    if !bundles.is_empty() {
        return Ok(bundles.join(&b'\n'));
    }
    Err(io::Error::new(io::ErrorKind::NotFound, "no certificate authority is given, and the system has none"))
}
