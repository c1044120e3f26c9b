//! The certificate of the HTTPS port: from files, self-signed, or signed by the cluster.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::clock::Clock;
use fairlead_client::rest::Client;
use fairlead_server::ServingCertificate;
use fairlead_typed::InstantExt as _;
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose};

use super::Rejections;
use super::request::{Purpose, obtain};
use super::store::{Pair, Store};
use crate::files;
use crate::node::NodeWatch;

const RELOAD_INTERVAL: Duration = Duration::from_secs(60);
const SELF_SIGNED_LIFETIME_SECONDS: i64 = 365 * 86_400;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ServingSource {
    Files { certificate: PathBuf, key: PathBuf },
    SelfSigned,
    Cluster,
}

pub(crate) struct Serving {
    pub(crate) certificate: ServingCertificate,
    pub(crate) source: ServingSource,
    pub(crate) cert_dir: PathBuf,
    pub(crate) node: String,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) clock: Clock,
    pub(crate) rejections: Arc<Rejections>,
}

fn read_pair(certificate: &Path, key: &Path) -> Result<Pair, String> {
    Pair::join(&files::read(certificate)?, &files::read(key)?)
        .map_err(|why| format!("cannot use {} with {}: {why}", certificate.display(), key.display()))
}

impl Serving {
    fn store(&self) -> Store {
        Store::new(&self.cert_dir, "kubelet-server")
    }

    fn install(&self, pair: &Pair) -> Result<(), String> {
        self.certificate
            .set(&pair.pem, &pair.pem)
            .map_err(|error| format!("cannot use the serving certificate: {error}"))
    }

    /// Installs what is available without the apiserver.
    pub(crate) fn load(&self) -> Result<(), String> {
        match &self.source {
            ServingSource::Files { certificate, key } => self.install(&read_pair(certificate, key)?),
            ServingSource::SelfSigned => self.install(&self.self_signed()?),
            ServingSource::Cluster => self.store().load(self.clock.now()).map_or(Ok(()), |pair| self.install(&pair)),
        }
    }

    /// The pair in `kubelet.crt` and `kubelet.key`. It is generated if it is missing, or if it was generated and is not valid now.
    fn self_signed(&self) -> Result<Pair, String> {
        let (certificate_path, key_path) = (self.cert_dir.join("kubelet.crt"), self.cert_dir.join("kubelet.key"));
        let now = self.clock.now();
        if certificate_path.exists() {
            let pair = read_pair(&certificate_path, &key_path)?;
            let is_valid = pair.leaf.not_before() <= now.seconds && pair.is_valid(now.plus(RELOAD_INTERVAL * 2));
            if is_valid || !pair.leaf.has_generated_serial() {
                return Ok(pair);
            }
            // A crash between the two writes below must not leave a certificate beside another key.
            std::fs::remove_file(&certificate_path)
                .map_err(|error| format!("cannot replace {}: {error}", certificate_path.display()))?;
        } else {
            files::keep_copy(&key_path)?;
        }
        let generate = || {
            let names = std::iter::once(self.node.clone()).chain(self.addresses.iter().map(IpAddr::to_string));
            let mut params = CertificateParams::new(names.collect::<Vec<_>>())?;
            params.distinguished_name = DistinguishedName::new();
            params.distinguished_name.push(DnType::CommonName, format!("{}@{}", self.node, now.seconds));
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
            let at = |seconds: i64| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds.unsigned_abs());
            params.not_before = at(now.seconds - 3600);
            params.not_after = at(now.seconds + SELF_SIGNED_LIFETIME_SECONDS);
            let key = fairlead_tls::generate_key()?;
            Ok::<_, rcgen::Error>((params.self_signed(&key)?.pem(), key.serialize_pem()))
        };
        let (certificate, key) = generate().map_err(|error| format!("cannot generate a certificate: {error}"))?;
        files::write_private(&key_path, key.as_bytes())?;
        files::write_private(&certificate_path, certificate.as_bytes())?;
        Pair::join(certificate.as_bytes(), key.as_bytes())
    }

    /// Keeps the certificate current. Never returns.
    pub(crate) async fn maintain(&self, client: &Client, node: NodeWatch) {
        if self.source == ServingSource::Cluster {
            return self.rotate(client, node).await;
        }
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            if let Err(error) = self.load() {
                tracing::warn!(error, "cannot reload the serving certificate; keeping the previous one");
            }
        }
    }

    async fn rotate(&self, client: &Client, mut node: NodeWatch) {
        let (store, mut backoff) = (self.store(), super::backoff(client.chance()));
        let mut current = store.load(self.clock.now());
        // A certificate that had not begun when it arrived shows that this clock is behind, and the next would be no better.
        let mut obtained_at = i64::MAX;
        loop {
            let names = next_names(&mut node, &[]).await;
            let attempt = async {
                if let Some(pair) = current.as_ref().filter(|pair| names_of(pair) == names) {
                    tokio::select! {
                        () = super::wait_for_age(&store, pair, super::rotation_point(client.chance()), self.clock) => {}
                        () = super::wait_for_clock_before(pair.leaf.not_before().min(obtained_at), self.clock) => {}
                    }
                }
                let pair = obtain(client, &store, &self.node, Purpose::Serving(&names), None, self.clock).await?;
                self.install(&pair).map(|()| pair)
            };
            let result = tokio::select! {
                result = attempt => result,
                _ = next_names(&mut node, &names) => continue,
                () = self.rejections.replaced.notified() => {
                    current = None;
                    continue;
                }
            };
            match result {
                Ok(pair) => (current, obtained_at) = (Some(pair), self.clock.now().seconds),
                Err(error) => {
                    tracing::warn!(error, "cannot obtain a serving certificate");
                    crate::metrics::AGENT.server_renew_errors.inc();
                }
            }
            tokio::time::sleep(backoff.failed()).await;
        }
    }
}

fn sorted(names: impl Iterator<Item = String>) -> Vec<String> {
    names.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}

fn names_of(pair: &Pair) -> Vec<String> {
    sorted(pair.leaf.dns_names().iter().cloned().chain(pair.leaf.ip_addresses().iter().map(IpAddr::to_string)))
}

/// Waits until the Node has addresses other than `known`.
async fn next_names(node: &mut NodeWatch, known: &[String]) -> Vec<String> {
    loop {
        let current = node.borrow_and_update().clone();
        let addresses = current.iter().flat_map(|node| node.status().addresses());
        let names = sorted(addresses.map(|address| address.address().to_owned()));
        if !names.is_empty() && names != known {
            return names;
        }
        if node.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}
