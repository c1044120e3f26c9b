//! A certificate with its key in the kubelet's layout: `kubelet-client-current.pem` links to a dated file.

use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_tls::{Certificate, PrivateKey};
use fairlead_typed::{Instant, InstantExt as _};

use crate::files;

/// A certificate chain and its key.
#[derive(Clone)]
pub(super) struct Pair {
    pub(super) leaf: Certificate,
    pub(super) pem: Vec<u8>,
}

impl Pair {
    pub(super) fn parse(pem: Vec<u8>) -> Result<Pair, String> {
        let leaf = Certificate::from_pem(&pem).map_err(|error| error.to_string())?;
        let key = PrivateKey::from_pem(&pem).map_err(|error| error.to_string())?;
        match leaf.public_key() {
            Ok(public) if public == *key.public_key() => Ok(Pair { leaf, pem }),
            _ => Err("the certificate does not match the private key".to_owned()),
        }
    }

    pub(super) fn join(certificate: &[u8], key: &[u8]) -> Result<Pair, String> {
        Pair::parse([certificate.trim_ascii_end(), b"\n", key].concat())
    }

    pub(super) fn is_valid(&self, now: Instant) -> bool {
        now.seconds < self.leaf.not_after()
    }

    /// The time until a fraction of its lifetime has passed.
    pub(super) fn time_until(&self, fraction: f64, now: Instant) -> Duration {
        let lifetime = self.leaf.not_after().saturating_sub(self.leaf.not_before());
        let start = Instant { seconds: self.leaf.not_before(), nanos: 0 };
        start.plus_seconds((lifetime as f64 * fraction) as i64).since(now)
    }
}

#[derive(Clone, Debug)]
pub(super) struct Store {
    directory: PathBuf,
    /// `kubelet-client` or `kubelet-server`.
    prefix: &'static str,
}

impl Store {
    pub(super) fn new(directory: &Path, prefix: &'static str) -> Store {
        Store { directory: directory.to_owned(), prefix }
    }

    pub(super) fn current_path(&self) -> PathBuf {
        self.directory.join(format!("{}-current.pem", self.prefix))
    }

    /// The files of all pairs that have been saved.
    pub(super) fn paths(&self) -> Result<Vec<PathBuf>, String> {
        let names = std::fs::read_dir(&self.directory)
            .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect::<Result<Vec<_>, _>>())
            .map_err(|error| format!("cannot list {}: {error}", self.directory.display()))?;
        let names = names.iter().filter_map(|name| name.to_str()).filter(|name| name.starts_with(self.prefix));
        let paths = names.map(|name| self.directory.join(name));
        Ok(paths.filter(|path| path.extension().is_some_and(|extension| extension == "pem")).collect())
    }

    /// The current pair, unless it is missing, damaged or expired.
    pub(super) fn load(&self, now: Instant) -> Option<Pair> {
        Pair::parse(std::fs::read(self.current_path()).ok()?).ok().filter(|pair| pair.is_valid(now))
    }

    pub(super) fn save(&self, pair: &Pair, now: Instant) -> Result<(), String> {
        let time = now.format(fairlead_api::time::Precision::Seconds).replace(['T', ':'], "-");
        let dated = PathBuf::from(format!("{}-{}.pem", self.prefix, time.trim_end_matches('Z')));
        files::write_private(&self.directory.join(&dated), &pair.pem)?;
        files::keep_copy(&self.current_path())?;
        files::link(&self.current_path(), &dated)
    }

    /// Whether the file `PREFIX.renew` existed. It requests one attempt at a renewal, as after a change of the CA.
    pub(super) fn take_renewal_request(&self) -> bool {
        std::fs::remove_file(self.directory.join(format!("{}.renew", self.prefix))).is_ok()
    }

    fn pending_path(&self) -> PathBuf {
        self.directory.join(format!("{}.key.tmp", self.prefix))
    }

    /// The key of the request in progress. It outlives the process, so that a restart finds its request again.
    pub(super) fn pending_key(&self) -> Result<rcgen::KeyPair, String> {
        let stored = std::fs::read_to_string(self.pending_path()).ok();
        if let Some(key) = stored.and_then(|pem| rcgen::KeyPair::from_pem(&pem).ok()) {
            return Ok(key);
        }
        let key = fairlead_tls::generate_key().map_err(|error| format!("cannot generate a key: {error}"))?;
        files::write_private(&self.pending_path(), key.serialize_pem().as_bytes())?;
        Ok(key)
    }

    pub(super) fn discard_pending_key(&self) {
        if let Err(error) = std::fs::remove_file(self.pending_path()) {
            tracing::warn!(path = %self.pending_path().display(), %error, "cannot remove the pending private key");
        }
    }
}
