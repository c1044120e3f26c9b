//! The answering side of TLS, for client, peer and metrics listeners.

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fairlead_http::Stream;
use fairlead_tls::ClientVerifier;
use rustls::ServerConfig;

use rustls::server::{NoClientAuth, NoServerSessionStorage};

use crate::base::config::{Config, Tls, Url};

use super::expiry::{self, Expiries};
use super::reload::{Built, Reloading};
use super::revocable::{Revocable, Settings};
use super::verify::{CheckedClients, Checks};
use super::{Certificate, Error, files, peer_address, provider, self_signed};

/// Which settings are meant: names the folder of a self-signed certificate, and what is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// Clients.
    Client,
    /// Other members: their address must fit their certificate.
    Peer,
    /// Scrapers and probes: their certificates are checked like those of clients.
    Metrics,
}

/// Answers handshakes. Cheap to clone.
#[derive(Clone)]
pub struct Server {
    state: Arc<Reloading<Settings>>,
    /// Whether the remote address must fit the certificate.
    checks_address: bool,
}

impl Server {
    /// The server of a side's listeners by the store's settings; `None` when none of their URLs has TLS.
    ///
    /// # Errors
    /// Those of [`Server::new`].
    pub fn of(config: &Config, side: Side) -> Result<Option<Server>, Error> {
        let (tls, urls) = match side {
            Side::Client => {
                (&config.client_tls, [config.listen_client_urls.as_slice(), &config.listen_client_http_urls].concat())
            }
            Side::Peer => (&config.peer_tls, config.listen_peer_urls.clone()),
            Side::Metrics => (&config.client_tls, config.listen_metrics_urls.clone()),
        };
        for url in urls.iter().filter(|url| !url.is_tls() && side != Side::Metrics) {
            if tls.has_certificate() || tls.demands_client_certificate() {
                tracing::warn!(%url, ?side, "ignoring the TLS settings for a URL whose scheme does not use TLS");
            }
        }
        if !urls.iter().any(Url::is_tls) {
            return Ok(None);
        }
        if tls.auto && !tls.is_self_signed() {
            tracing::warn!(?side, "ignoring automatic TLS since a certificate is given");
        }
        let hosts: Vec<String> = urls.iter().map(|url| url.host().to_owned()).collect();
        Server::new(tls, side, &config.data_dir, &hosts).map(Some)
    }

    /// Reads all files once. `data_dir` keeps a self-signed certificate; `hosts` are the names put into it.
    ///
    /// # Errors
    /// When a file cannot be read or used, or a certificate cannot be made.
    pub fn new(tls: &Tls, side: Side, data_dir: &Path, hosts: &[String]) -> Result<Server, Error> {
        let tls = tls.clone();
        let checks_address =
            side == Side::Peer && tls.demands_client_certificate() && !tls.skip_client_san_verification;
        let folder = data_dir.join("fixtures").join(if side == Side::Peer { "peer" } else { "client" });
        let hosts = hosts.to_vec();
        let watched = [&tls.cert_file, &tls.key_file, &tls.trusted_ca_file, &tls.crl_file]
            .into_iter()
            .flatten()
            .cloned()
            .collect();
        let state = Reloading::new(watched, move || build(&tls, side, &folder, &hosts))?;
        Ok(Server { state: Arc::new(state), checks_address })
    }

    /// When the certificates that the next handshake would use expire.
    pub(super) async fn expiries(&self) -> Expiries {
        self.state.current().await.expiries.clone()
    }

    /// Answers a handshake on `io` and gives the names of the certificate shown, if one was demanded.
    ///
    /// # Errors
    /// When the handshake fails, the certificate is refused or does not fit `remote`.
    pub(in crate::base::net) async fn accept(
        &self,
        io: Stream,
        remote: Option<IpAddr>,
    ) -> io::Result<(Revocable<Stream>, Option<Certificate>)> {
        let settings = self.state.current().await;
        let (stream, session) = fairlead_http::tls::accept(Arc::clone(&settings.config), io).await?;
        let (mut stream, chain) = (Revocable::new(stream), session.peer_certificates);
        let certificate = chain.first().and_then(Certificate::from_der);
        if !chain.is_empty() {
            stream.watch(Arc::clone(&self.state), settings, chain);
        }
        if self.checks_address
            && let (Some(certificate), Some(remote)) = (&certificate, remote)
        {
            peer_address::check(certificate, remote.to_canonical()).await.map_err(io::Error::other)?;
        }
        Ok((stream, certificate))
    }
}

fn build(tls: &Tls, side: Side, folder: &Path, hosts: &[String]) -> Result<Built<Settings>, Error> {
    let provider = provider::provider(tls)?;
    let versions = provider::versions(tls, &provider);
    let pair = Pair::of(tls, folder, hosts)?;

    let verifier: Arc<dyn rustls::server::danger::ClientCertVerifier> = match &tls.trusted_ca_file {
        Some(path) => {
            let inner = ClientVerifier::required(files::roots(path)?);
            let mut checks = Checks::new(tls)?;
            if side == Side::Peer {
                checks = checks.for_peers(files::chain(&pair.cert_file)?.first());
            }
            Arc::new(CheckedClients { inner, checks })
        }
        // `Tls::validate` refuses the flag without a CA; were it ever let through, nobody must get in.
        None if tls.client_cert_auth => {
            return Err(Error::content(Path::new(""), "client-cert-auth without a trusted CA", "--trusted-ca-file"));
        }
        None => Arc::new(NoClientAuth),
    };
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&versions);
    let mut config = builder
        .map_err(|error| Error::content(&pair.cert_file, error, "other TLS versions or cipher suites"))?
        .with_client_cert_verifier(Arc::clone(&verifier))
        .with_cert_resolver(files::pair(&pair.cert_file, &pair.key_file)?);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    if tls.demands_client_certificate() {
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    let expiries = expiry::read(Some(pair.cert_file.as_path()), tls.trusted_ca_file.as_deref());
    Ok(Built { value: Settings { config: Arc::new(config), verifier, expiries }, renew_at: pair.renew_at })
}

/// A certificate with its key, given or self-signed.
pub(super) struct Pair {
    pub(super) cert_file: PathBuf,
    pub(super) key_file: PathBuf,
    pub(super) renew_at: Option<std::time::SystemTime>,
}

impl Pair {
    fn of(tls: &Tls, folder: &Path, hosts: &[String]) -> Result<Pair, Error> {
        if let (Some(cert_file), Some(key_file)) = (&tls.cert_file, &tls.key_file) {
            return Ok(Pair { cert_file: cert_file.clone(), key_file: key_file.clone(), renew_at: None });
        }
        let made = self_signed::ensure(folder, hosts, tls.self_signed_validity_years)?;
        Ok(Pair { cert_file: made.cert_file, key_file: made.key_file, renew_at: made.renew_at })
    }
}
