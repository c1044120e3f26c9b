//! How a route talks to its endpoints: the HTTP version, TLS and timeouts.

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use fairlead_http::Stream;
use fairlead_tls::client::{Trust, client_config};
use fairlead_tls::{Purpose, Roots};
use rustls::ClientConfig;
use rustls::pki_types::{ServerName, UnixTime};
use sha2::{Digest as _, Sha256};

/// Without ALPN, and for HTTP/2. They check that the peer has its certificate's key; [`Tls::connect`] checks the rest.
static CONFIGS: LazyLock<[Arc<ClientConfig>; 2]> = LazyLock::new(|| {
    let protocols: [&[&[u8]]; 2] = [&[], &[b"h2"]];
    protocols.map(|protocols| {
        let mut config = client_config(Trust::Everybody, None, protocols).expect("there is no material to reject");
        config.resumption = rustls::client::Resumption::disabled();
        Arc::new(config)
    })
});
static SYSTEM_ROOTS: LazyLock<Option<Arc<Roots>>> =
    LazyLock::new(|| Roots::from_parsable(&rustls_native_certs::load_native_certs().certs).ok().map(Arc::new));

#[derive(Clone, Debug, Default)]
pub(crate) struct Transport {
    /// HTTP/2 even if the Service's port does not ask for it.
    pub(crate) is_http2: bool,
    pub(crate) tls: Option<Arc<Tls>>,
    pub(crate) connect_timeout: Option<Duration>,
    /// For the start of the response, and between its parts.
    pub(crate) read_timeout: Option<Duration>,
    /// Between the parts of the request.
    pub(crate) send_timeout: Option<Duration>,
}

#[derive(Debug)]
pub(crate) struct Tls {
    /// A digest of the settings. A connection is reused only under the settings that it was verified with.
    pub(crate) id: u128,
    server_name: Option<ServerName<'static>>,
    /// `None` accepts any certificate.
    roots: Option<Arc<Roots>>,
    /// The certificate needs one of these hostnames or URIs.
    names: Vec<String>,
}

fn digest(settings: impl std::fmt::Debug) -> u128 {
    Sha256::digest(format!("{settings:?}")).iter().fold(0, |id, byte| id << 8 | u128::from(*byte))
}

impl Tls {
    /// An empty `host` sends no server name.
    pub(crate) fn unverified(host: &str) -> Arc<Tls> {
        Arc::new(Tls { id: digest(host), server_name: host.to_owned().try_into().ok(), roots: None, names: Vec::new() })
    }

    /// Without `authorities`, which are PEM, the machine's are trusted.
    pub(crate) fn verified(host: &str, authorities: Option<&str>, names: Vec<String>) -> Result<Arc<Tls>, String> {
        let server_name = Some(host.to_owned().try_into().map_err(|_| format!("the hostname {host:?} is invalid"))?);
        let roots = match authorities {
            Some(text) => Arc::new(Roots::from_pem(text.as_bytes()).map_err(|error| error.to_string())?),
            None => SYSTEM_ROOTS.clone().ok_or("the node has no CA certificates")?,
        };
        Ok(Arc::new(Tls { id: digest((host, authorities, &names)), server_name, roots: Some(roots), names }))
    }

    pub(crate) async fn connect(&self, stream: Stream, address: IpAddr, is_http2: bool) -> io::Result<Stream> {
        let name = self.server_name.clone().unwrap_or(address.into());
        let (stream, session) =
            fairlead_http::tls::connect(CONFIGS[usize::from(is_http2)].clone(), name, stream).await?;
        let Some(roots) = &self.roots else { return Ok(stream) };
        let now = UnixTime::now().as_secs().cast_signed();
        let leaf = roots.verify(&session.peer_certificates, Purpose::Server, now).map_err(io::Error::other)?;
        let has = |name: &String| match ServerName::try_from(name.as_str()) {
            Ok(host) => leaf.is_valid_for(&host),
            Err(_) if name.starts_with('*') => leaf.dns_names().contains(name),
            Err(_) => leaf.uris().contains(name),
        };
        match self.names.iter().any(has) {
            true => Ok(stream),
            false => Err(io::Error::other(format!("its certificate has none of the names {:?}", self.names))),
        }
    }
}
