//! The key with which a machine that has `--node-owner` bootstraps, each time. Its Node names it, so a request for a certificate
//! shows who made it even if the bootstrap token is known to others.

use std::path::Path;

use rcgen::{KeyPair, PublicKeyData as _};
use sha2::{Digest as _, Sha256};

use crate::files;

/// The annotation of a Node that holds the [`key_id`] of its machine's key.
pub const NODE_KEY: &str = "fairlead.io/node-key";
const FILE: &str = "machine.key";

/// The SHA-256 of a DER-encoded SubjectPublicKeyInfo, in hex.
pub fn key_id(public_key: &[u8]) -> String {
    hex::encode(Sha256::digest(public_key))
}

/// A key that is lost is replaced. The Node then names the new one, as long as the node has a certificate.
pub(super) fn load_or_create(cert_dir: &Path) -> Result<KeyPair, String> {
    let path = cert_dir.join(FILE);
    if path.exists()
        && let Ok(key) = KeyPair::from_pem(&String::from_utf8_lossy(&files::read(&path)?))
    {
        return Ok(key);
    }
    let key = fairlead_tls::generate_key().map_err(|error| format!("cannot generate a key: {error}"))?;
    files::write_private(&path, key.serialize_pem().as_bytes())?;
    Ok(key)
}

/// The value of [`NODE_KEY`].
pub(crate) fn id(cert_dir: &Path) -> Result<String, String> {
    load_or_create(cert_dir).map(|key| key_id(&key.subject_public_key_info()))
}
