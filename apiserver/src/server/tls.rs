//! Who we show ourselves as, by the name that the client asks for, and what is spoken.
//!
//! Files are looked at again at the next handshake, at most once a second; a change that cannot be read is logged, and the
//! last good state stays. Client certificates are asked for and taken whatever their issuer, but only from whoever has the
//! key: authentication decides what they are worth.
//! Source: apiserver `pkg/server/dynamiccertificates/{tlsconfig,named_certificates}.go`.

mod resolver;
mod suites;

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fairlead_sync::Mutex;
use fairlead_tls::{ClientVerifier, PrivateKey, Roots, pem};
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use tokio::time::Instant;

use resolver::ByName;

/// How long files are believed to be as they were.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// A certificate and its key, in files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pair {
    /// The chain, leaf first, in PEM.
    pub certificate: PathBuf,
    /// Its key in PEM.
    pub key: PathBuf,
    /// Hosts for which it is shown, `*.` at the start being any word; empty for those that it names itself.
    pub hosts: Vec<String>,
}

/// The oldest version that is spoken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    /// TLS 1.2.
    #[default]
    V1_2,
    /// TLS 1.3.
    V1_3,
}

/// What TLS is made from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TlsOptions {
    /// Shown to whoever asks for no name, or for an unknown one.
    pub pair: Pair,
    /// Shown to whoever asks for one of their hosts.
    pub by_name: Vec<Pair>,
    /// CAs whose names clients are told, so that they choose the right certificate. Whoever has one of another CA may show none, so
    /// all that are believed belong here. Empty asks for no certificate.
    pub client_cas: Vec<PathBuf>,
    /// The oldest version.
    pub version_min: Version,
    /// Suites of TLS 1.2 by their names; empty for all that are safe.
    pub cipher_suites: Vec<String>,
    /// Whether HTTP/1.1 is all that is offered.
    pub http1_only: bool,
}

/// Why TLS cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read, or holds something else.
    #[error("{path}: {why}")]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        why: String,
    },
    /// No suite of that name.
    #[error("--tls-cipher-suites: {0} is not supported or doesn't exist, try {1}")]
    Suite(String, String),
    /// Nothing is left to speak.
    #[error("no usable combination of TLS version and cipher suite: {0}")]
    Nothing(rustls::Error),
}

pub(super) fn file(path: &Path, why: impl ToString) -> Error {
    Error::File { path: path.to_owned(), why: why.to_string() }
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(|error| file(path, error))
}

/// Certificates of a PEM file.
pub(super) fn chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let chain = pem::certificates(&read(path)?);
    if chain.is_empty() { Err(file(path, "the file contains no certificate")) } else { Ok(chain) }
}

pub(super) fn key(path: &Path) -> Result<PrivateKey, Error> {
    PrivateKey::from_pem(&read(path)?).map_err(|error| file(path, error))
}

/// Requests a certificate of these CAs. One of an unknown issuer does not fail the handshake, since the client may also have a token.
fn client_verifier(cas: &[PathBuf]) -> Result<ClientVerifier, Error> {
    let mut subjects = Vec::new();
    for path in cas {
        subjects.extend(Roots::from_pem(&read(path)?).map_err(|error| file(path, error))?.subjects());
    }
    Ok(ClientVerifier::unverified(subjects))
}

type Stamp = Option<(u64, u64, i64, i64, i64, i64)>;

#[derive(Debug)]
struct Loaded {
    config: Arc<ServerConfig>,
    stamps: Vec<Stamp>,
    looked: Instant,
}

/// Ready-made TLS. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Tls {
    options: Arc<TlsOptions>,
    loaded: Arc<Mutex<Loaded>>,
}

impl Tls {
    /// Reads all files.
    ///
    /// # Errors
    /// [`Error`] says which part cannot be used.
    pub(crate) fn new(options: TlsOptions) -> Result<Tls, Error> {
        // Before reading: a write in between is seen next time.
        let stamps = stamps(&options);
        let loaded = Loaded { config: Arc::new(build(&options)?), stamps, looked: Instant::now() };
        Ok(Tls { options: Arc::new(options), loaded: Arc::new(Mutex::new(loaded)) })
    }

    /// As the files are now, or were when they were last good.
    pub(super) fn current(&self) -> Arc<ServerConfig> {
        let mut loaded = self.loaded.lock();
        if loaded.looked.elapsed() >= LOOK_INTERVAL {
            loaded.looked = Instant::now();
            let stamps = stamps(&self.options);
            if stamps != loaded.stamps {
                loaded.stamps = stamps;
                match build(&self.options) {
                    Ok(config) => {
                        tracing::info!("reloaded the serving certificates");
                        loaded.config = Arc::new(config);
                    }
                    Err(error) => {
                        tracing::warn!(error = %error, "failed to reload the serving certificates; keeping the previous ones")
                    }
                }
            }
        }
        Arc::clone(&loaded.config)
    }
}

fn stamps(options: &TlsOptions) -> Vec<Stamp> {
    let pairs = options.by_name.iter().chain([&options.pair]);
    let files = pairs.flat_map(|pair| [&pair.certificate, &pair.key]).chain(&options.client_cas);
    let stamp = |path: &PathBuf| {
        let meta = std::fs::metadata(path).ok()?;
        Some((meta.ino(), meta.len(), meta.mtime(), meta.mtime_nsec(), meta.ctime(), meta.ctime_nsec()))
    };
    files.map(stamp).collect()
}

fn build(options: &TlsOptions) -> Result<ServerConfig, Error> {
    let provider = Arc::new(suites::provider(&options.cipher_suites)?);
    let versions: &[&rustls::SupportedProtocolVersion] = match options.version_min {
        Version::V1_2 => &[&rustls::version::TLS13, &rustls::version::TLS12],
        Version::V1_3 => &[&rustls::version::TLS13],
    };
    let verifier = client_verifier(&options.client_cas)?;
    let resolver = ByName::new(options)?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)
        .map_err(Error::Nothing)?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(Arc::new(resolver));
    let spoken: &[&[u8]] = if options.http1_only { &[b"http/1.1"] } else { &[b"h2", b"http/1.1"] };
    config.alpn_protocols = spoken.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(config)
}

#[cfg(test)]
mod tests {
    use rustls::server::danger::ClientCertVerifier as _;

    use super::*;
    use crate::certificates::Folder;

    #[test]
    fn clients_are_told_of_every_authority() {
        let place = tempfile::tempdir().unwrap();
        let cas =
            ["clients", "proxies"].map(|name| Folder::open(&place.path().join(name)).unwrap().client_ca().unwrap());
        let told = |cas: &[PathBuf]| {
            let verifier = client_verifier(cas).unwrap();
            (verifier.offer_client_auth(), verifier.root_hint_subjects().len())
        };
        assert_eq!([told(&[]), told(&cas[..1]), told(&cas)], [(false, 0), (true, 1), (true, 2)]);
    }
}
