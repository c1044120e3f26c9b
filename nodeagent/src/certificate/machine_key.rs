//! The key of all client certificates of a machine that has `--node-owner`. Its Node names it, so neither a request nor a certificate
//! of another holder of the bootstrap token passes for this machine's.
//!
//! The key lasts as long as the Node does. It may have leaked, so the machine joins with a new one after the Node's deletion.

use std::path::Path;

use rcgen::{KeyPair, PublicKeyData as _};
use sha2::{Digest as _, Sha256};

use super::store::Store;
use crate::files;

const FILE: &str = "machine.key";

/// The SHA-256 of a DER-encoded SubjectPublicKeyInfo, in hex.
pub fn key_id(public_key: &[u8]) -> String {
    hex::encode(Sha256::digest(public_key))
}

fn read(path: &Path) -> Result<Option<KeyPair>, String> {
    if !path.exists() {
        return Ok(None);
    }
    let blocks = fairlead_tls::pem::blocks(&files::read(path)?);
    Ok(blocks
        .iter()
        .filter(|it| it.label.ends_with("PRIVATE KEY"))
        .find_map(|it| KeyPair::try_from(&it.bytes[..]).ok()))
}

/// The current certificate's key counts, since another release may have renewed it. Only without any is one generated.
pub(super) fn load_or_create(cert_dir: &Path) -> Result<KeyPair, String> {
    let (path, certificate) = (cert_dir.join(FILE), Store::new(cert_dir, "kubelet-client").current_path());
    let key = match (read(&path)?, read(&certificate)?) {
        (Some(stored), None) => return Ok(stored),
        (Some(stored), Some(current)) if stored.der_bytes() == current.der_bytes() => return Ok(stored),
        (_, Some(current)) => current,
        (None, None) => return generate(cert_dir),
    };
    files::write_private(&path, key.serialize_pem().as_bytes())?;
    Ok(key)
}

fn generate(cert_dir: &Path) -> Result<KeyPair, String> {
    let key = fairlead_tls::generate_key().map_err(|error| format!("cannot generate a key: {error}"))?;
    files::write_private(&cert_dir.join(FILE), key.serialize_pem().as_bytes())?;
    Ok(key)
}

/// Finds a key among those of this machine's certificates, also earlier ones, because a restored Node may name one of these.
pub(super) fn find_certified(cert_dir: &Path, id: &str) -> Result<Option<KeyPair>, String> {
    for path in Store::new(cert_dir, "kubelet-client").paths()? {
        if let Some(key) = read(&path)?.filter(|key| key_id(&key.subject_public_key_info()) == id) {
            return Ok(Some(key));
        }
    }
    Ok(None)
}

/// Returns the stored key if it has had no certificate yet, and otherwise replaces it.
pub(super) fn unused(cert_dir: &Path) -> Result<KeyPair, String> {
    match read(&cert_dir.join(FILE))? {
        Some(key) if find_certified(cert_dir, &key_id(&key.subject_public_key_info()))?.is_none() => Ok(key),
        _ => generate(cert_dir),
    }
}

/// The value of [`fairlead_typed::well_known::NODE_KEY`] for the agent with this `--cert-dir`, once it has a key.
pub fn stored_key_id(cert_dir: &Path) -> Option<String> {
    read(&cert_dir.join(FILE)).ok()?.map(|key| key_id(&key.subject_public_key_info()))
}
