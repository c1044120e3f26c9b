//! TLS towards a member: the CA to trust and, where the member asks for one, a client certificate.
//!
//! Promises: the member's certificate is checked against the given CA and the name asked for, HTTP/2 is negotiated by
//! ALPN. [`Tls::trusting`] takes other CAs, or skips the check. Does not: reload files.

use std::sync::{Arc, PoisonError, RwLock};

use fairlead_http::Stream;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;

use super::error::Error;
pub use fairlead_tls::client::Identity;
use fairlead_tls::client::{Trust, client_config};

/// Ready-made TLS settings; cheap to clone.
#[derive(Clone)]
pub struct Tls {
    config: Arc<RwLock<Arc<ClientConfig>>>,
    server_name: Option<String>,
}

/// TLS material in PEM form.
#[derive(Clone, Debug, Default)]
pub struct TlsOptions {
    /// Certificates to trust, one or more.
    pub ca: Vec<u8>,
    /// Certificate chain and key to show to the member.
    pub identity: Option<Identity>,
    /// The name that the member's certificate must have; the end-point's host when `None`.
    pub server_name: Option<String>,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls").field("server_name", &self.server_name).finish_non_exhaustive()
    }
}

impl Tls {
    /// Reads the material.
    ///
    /// # Errors
    /// [`Error::Tls`] naming the part that cannot be used.
    pub fn new(options: &TlsOptions) -> Result<Self, Error> {
        let tls = Tls::trusting(Trust::Authorities(&options.ca), options.identity.as_ref())?;
        Ok(Tls { server_name: options.server_name.clone(), ..tls })
    }

    /// Settings that verify the endpoint's host as `trust` specifies.
    ///
    /// # Errors
    /// As for [`Tls::new`].
    pub fn trusting(trust: Trust<'_>, identity: Option<&Identity>) -> Result<Self, Error> {
        let config = client_config(trust, identity, &[b"h2"])
            .map_err(|error| Error::Tls { what: error.what, source: error.source })?;
        Ok(Tls { config: Arc::new(RwLock::new(Arc::new(config))), server_name: None })
    }

    /// Gives these settings and their clones the certificates of `other`. New requests then get new connections, and those in flight go on.
    pub fn replace(&self, other: &Tls) {
        let config = other.config();
        *self.config.write().unwrap_or_else(PoisonError::into_inner) = config;
    }

    pub(crate) fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.config.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// The handshake, for the given host unless another name was set.
    pub(crate) async fn handshake(&self, host: &str, stream: TcpStream) -> std::io::Result<Stream> {
        let name = self.server_name.as_deref().unwrap_or(host);
        let name = ServerName::try_from(name.to_owned()).map_err(std::io::Error::other)?;
        Ok(fairlead_http::tls::connect(self.config(), name, Box::new(stream)).await?.0)
    }
}
