//! The serving certificate and the client CAs, both of which may change while the server runs.

use std::sync::Arc;
use std::time::Duration;

use fairlead_sync::{Mutex, RwLock};
use fairlead_tls::{ClientVerifier, PrivateKey, Roots, TLS12_SUITES, certified_key, pem};
use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use tokio::time::Instant;

use crate::{Error, Settings};

/// How often the client CA file is read again, at most.
const RELOAD_PERIOD: Duration = Duration::from_secs(10);

/// The certificate that a server presents. Clones share it. Handshakes fail until one is set.
#[derive(Clone, Debug, Default)]
pub struct ServingCertificate(Arc<RwLock<Option<Arc<CertifiedKey>>>>);

impl ServingCertificate {
    /// Replaces the certificate for new connections. Both arguments may be the same file's content.
    ///
    /// # Errors
    /// If there is no certificate or no key that belongs to it. The previous certificate stays in use.
    pub fn set(&self, certificate_pem: &[u8], key_pem: &[u8]) -> Result<(), Error> {
        let pair =
            PrivateKey::from_pem(key_pem).and_then(|key| certified_key(pem::certificates(certificate_pem), &key));
        let pair = pair.map_err(|error| Error(format!("cannot use the serving certificate: {error}")))?;
        *self.0.write() = Some(Arc::new(pair));
        Ok(())
    }
}

impl ResolvesServerCert for ServingCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.read().clone()
    }
}

/// What follows from one version of the client CA file.
pub(crate) struct Trust {
    pem: Vec<u8>,
    pub(crate) roots: Option<Roots>,
    pub(crate) config: Arc<ServerConfig>,
}

pub(crate) struct Tls {
    certificate: ServingCertificate,
    current: Mutex<(Instant, Arc<Trust>)>,
}

impl Tls {
    pub(crate) fn new(settings: &Settings, certificate: ServingCertificate) -> Result<Tls, Error> {
        let trust = trust(settings, &certificate, read(settings)?)?;
        Ok(Tls { certificate, current: Mutex::new((Instant::now(), Arc::new(trust))) })
    }

    pub(crate) fn current(&self, settings: &Settings) -> Arc<Trust> {
        let mut guard = self.current.lock();
        let (read_at, current) = &mut *guard;
        if read_at.elapsed() >= RELOAD_PERIOD {
            *read_at = Instant::now();
            let reloaded = read(settings).and_then(|pem| {
                if pem != current.pem {
                    *current = Arc::new(trust(settings, &self.certificate, pem)?);
                }
                Ok(())
            });
            if let Err(error) = reloaded {
                tracing::warn!(%error, "cannot reload the client CAs; keeping the previous ones");
            }
        }
        Arc::clone(current)
    }
}

fn read(settings: &Settings) -> Result<Vec<u8>, Error> {
    let Some(path) = &settings.client_ca_file else { return Ok(Vec::new()) };
    std::fs::read(path).map_err(|error| Error(format!("cannot read the client CA file {}: {error}", path.display())))
}

fn trust(settings: &Settings, certificate: &ServingCertificate, pem: Vec<u8>) -> Result<Trust, Error> {
    let roots = settings.client_ca_file.as_ref().map(|path| {
        Roots::from_pem(&pem)
            .map_err(|error| Error(format!("cannot use the client CA file {}: {error}", path.display())))
    });
    let roots = roots.transpose()?;
    let mut provider = fairlead_tls::provider();
    if !settings.cipher_suites.is_empty() {
        let is_named = |name: &str| settings.cipher_suites.iter().any(|each| each == name);
        let is_allowed = |id| TLS12_SUITES.iter().any(|(name, suite)| *suite == id && is_named(name));
        provider.cipher_suites.retain(|suite| suite.tls13().is_some() || is_allowed(suite.suite()));
    }
    let versions: &[_] = if settings.tls13_only { &[&TLS13] } else { &[&TLS13, &TLS12] };
    let builder = ServerConfig::builder_with_provider(Arc::new(provider)).with_protocol_versions(versions);
    // The chain is verified for each request, so that a bad certificate gets a 401 and a removed CA takes effect.
    let verifier = ClientVerifier::unverified(roots.as_ref().map(Roots::subjects).unwrap_or_default());
    let mut config = builder
        .map_err(|error| Error(format!("cannot use the TLS settings: {error}")))?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(Arc::new(certificate.clone()));
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Trust { pem, roots, config: Arc::new(config) })
}
