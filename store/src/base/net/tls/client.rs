//! The starting side of TLS: connections to other members.
//!
//! A member is believed when the trusted CA signed its certificate for the host that was dialled; without a CA setting the
//! system's CAs count. Between members with self-signed certificates and no CA nothing is verified, as in etcd.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fairlead_http::Stream;
use fairlead_tls::ServerVerifier;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use crate::base::config::Tls;

use super::expiry::{self, Expiries};
use super::reload::{Built, Reloading};
use super::verify::{CheckedServers, Checks};
use super::{Error, files, provider};

/// Starts handshakes. Cheap to clone.
#[derive(Clone)]
pub struct Client {
    state: Arc<Reloading<Settings>>,
}

/// What a client builds from its files.
struct Settings {
    config: Arc<ClientConfig>,
    expiries: Expiries,
}

impl Client {
    /// Reads all files once.
    ///
    /// # Errors
    /// When a file cannot be read or used.
    pub fn new(tls: &Tls) -> Result<Client, Error> {
        let tls = tls.clone();
        let pair = pair(&tls);
        let watched = pair.iter().flat_map(|(cert, key)| [cert, key]).chain(&tls.trusted_ca_file).cloned().collect();
        let state = Reloading::new(watched, move || build(&tls))?;
        Ok(Client { state: Arc::new(state) })
    }

    /// When the certificates that the next handshake would use expire.
    pub(super) async fn expiries(&self) -> Expiries {
        self.state.current().await.expiries.clone()
    }

    /// Starts a handshake on `io` with the server that should be called `host`.
    ///
    /// # Errors
    /// When the handshake fails or the server is not believed.
    pub(in crate::base::net) async fn connect(&self, host: &str, io: Stream) -> io::Result<Stream> {
        let name = ServerName::try_from(host.to_owned())
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let config = Arc::clone(&self.state.current().await.config);
        Ok(fairlead_http::tls::connect(config, name, io).await?.0)
    }
}

/// The pair that is shown: the one for dialling, else the server's own.
fn pair(tls: &Tls) -> Option<(PathBuf, PathBuf)> {
    let of = |cert: &Option<PathBuf>, key: &Option<PathBuf>| cert.clone().zip(key.clone());
    of(&tls.client_cert_file, &tls.client_key_file).or_else(|| of(&tls.cert_file, &tls.key_file))
}

fn build(tls: &Tls) -> Result<Built<Settings>, Error> {
    let provider = provider::provider(tls)?;
    let versions = provider::versions(tls, &provider);
    let checks = Checks::for_dialling(tls)?;
    let verifier = match &tls.trusted_ca_file {
        Some(path) => CheckedServers { inner: ServerVerifier::new(files::roots(path)?), checks },
        // As in etcd: the connection is encrypted and the member is not authenticated, so its names mean nothing.
        None if tls.is_self_signed() => CheckedServers { inner: ServerVerifier::insecure(), checks: Checks::default() },
        None => CheckedServers { inner: ServerVerifier::new(files::system_roots()?), checks },
    };
    let pair = pair(tls);
    let place = pair.as_ref().map_or(Path::new(""), |(cert, _)| cert.as_path());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions)
        .map_err(|error| Error::content(place, error, "other TLS versions or cipher suites"))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match &pair {
        None => builder.with_no_client_auth(),
        Some((cert_file, key_file)) => builder.with_client_cert_resolver(files::pair(cert_file, key_file)?),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    // A resumed session would skip the checks above.
    config.resumption = rustls::client::Resumption::disabled();
    let expiries = expiry::read(pair.as_ref().map(|(cert, _)| cert.as_path()), tls.trusted_ca_file.as_deref());
    Ok(Built { value: Settings { config: Arc::new(config), expiries }, renew_at: None })
}
