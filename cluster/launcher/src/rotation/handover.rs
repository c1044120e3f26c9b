//! How a new servers' token reaches the other servers: encrypted to a key of each, whose private half never enters the store.
//!
//! An archive keeps all that the store has ever held, so whatever the old token opened would stay open to it. The scheme is ECIES:
//! ephemeral ECDH on P-256, HMAC-SHA256 and AES-256-GCM.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use fairlead_pki::{files, generate_key};
use p256::elliptic_curve::point::AffineCoordinates as _;
use ring::agreement::{self, ECDH_P256, EphemeralPrivateKey, UnparsedPublicKey};
use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::secrets::{self, Secrets};
use crate::state::DataDir;
use crate::token::Token;

const FILE: &str = "pki/handover.key";
/// Of an uncompressed point.
const POINT_BYTES: usize = 65;

/// One server's key.
pub(crate) struct HandoverKey {
    private: p256::SecretKey,
    /// The point, in base64.
    pub(super) public: String,
}

impl HandoverKey {
    pub(crate) fn load_or_create(data: &DataDir) -> Result<HandoverKey> {
        let pem = match files::read(&data.file(FILE))? {
            Some(pem) => pem,
            None => {
                let pem = generate_key()?;
                data.write(FILE, &pem).map(|()| pem)?
            }
        };
        let block = fairlead_tls::pem::blocks(pem.as_bytes()).pop();
        let private = block.and_then(|block| p256::SecretKey::from_der(&block.bytes).ok());
        let private = private.ok_or_else(|| data.error(format_args!("has a damaged {FILE}; move it away")))?;
        Ok(HandoverKey { public: BASE64_STANDARD.encode(private.public_key().to_sec1_bytes()), private })
    }
}

/// The token of one generation, for each recipient's public key.
#[derive(Serialize, Deserialize)]
pub(super) struct Handover {
    pub(super) generation: u64,
    tokens: BTreeMap<String, String>,
}

/// The first ServiceAccount key is the secret that all generations share. So it is not enough to write a public key into the store.
fn derive(cluster: &Secrets, shared: &[u8], sender: &[u8], recipient: &str) -> hmac::Tag {
    let key = hmac::Key::new(hmac::HMAC_SHA256, cluster.account_keys.first().as_bytes());
    hmac::sign(&key, &[&b"handover"[..], shared, sender, recipient.as_bytes()].concat())
}

fn seal(new: &Secrets, recipient: &str) -> Option<String> {
    let theirs = UnparsedPublicKey::new(&ECDH_P256, BASE64_STANDARD.decode(recipient).ok()?);
    let private = EphemeralPrivateKey::generate(&ECDH_P256, &ring::rand::SystemRandom::new()).ok()?;
    let sender = private.compute_public_key().ok()?;
    let key = agreement::agree_ephemeral(private, &theirs, |it| derive(new, it, sender.as_ref(), recipient)).ok()?;
    let sealed = secrets::seal(&key, new.token().to_string().into_bytes()).ok()?;
    Some(BASE64_STANDARD.encode([sender.as_ref(), &sealed].concat()))
}

impl Handover {
    pub(super) fn new(new: &Secrets, recipients: Vec<String>) -> Result<Handover> {
        let tokens = recipients.into_iter().map(|recipient| match seal(new, &recipient) {
            Some(sealed) => Ok((recipient, sealed)),
            None => Err(Error::transient(format_args!("cannot encrypt the token to a server's key {recipient:?}"))),
        });
        Ok(Handover { generation: new.generation, tokens: tokens.collect::<Result<_>>()? })
    }

    pub(super) fn is_for(&self, recipient: &str) -> bool {
        self.tokens.contains_key(recipient)
    }

    /// `own` is any generation of the cluster's keys.
    pub(super) fn open(&self, own: &Secrets, key: &HandoverKey) -> Option<Token> {
        let bytes = BASE64_STANDARD.decode(self.tokens.get(&key.public)?).ok()?;
        let (sender, sealed) = bytes.split_at_checked(POINT_BYTES)?;
        // ring has no ECDH with a stored key.
        let shared = p256::PublicKey::from_sec1_bytes(sender).ok()?.to_projective() * *key.private.to_nonzero_scalar();
        let text = secrets::open(&derive(own, &shared.to_affine().x(), sender, &key.public), sealed)?;
        String::from_utf8(text).ok()?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::token::Role;

    fn directory() -> (tempfile::TempDir, DataDir) {
        let temporary = tempfile::tempdir().unwrap();
        let data = DataDir::open(temporary.path(), Role::Server).unwrap();
        (temporary, data)
    }

    #[test]
    fn the_new_token_needs_both_a_recipients_key_and_the_clusters_keys() {
        let [old, other] = [(); 2].map(|()| Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap());
        let [ours, stranger] = [(); 2].map(|()| HandoverKey::load_or_create(&directory().1).unwrap());
        let new = old.with_new_tokens(None, None).unwrap();
        let mut handover = Handover::new(&new, vec![ours.public.clone()]).unwrap();
        assert!(handover.open(&old, &ours) == Some(new.token()));
        assert!(handover.open(&other, &ours).is_none() && handover.open(&old, &stranger).is_none());
        assert!(handover.open(&old, &HandoverKey { public: ours.public.clone(), ..stranger }).is_none());
        for length in [120, 92, 4, 0] {
            handover.tokens.values_mut().for_each(|sealed| sealed.truncate(length));
            assert!(handover.open(&old, &ours).is_none());
        }
        assert!(Handover::new(&new, vec![BASE64_STANDARD.encode([4; POINT_BYTES])]).is_err());
    }

    #[test]
    fn a_key_is_kept_and_a_damaged_one_is_named() {
        let (_temporary, data) = directory();
        let public = || HandoverKey::load_or_create(&data).map(|key| key.public);
        let first = public().unwrap();
        assert_eq!(public().unwrap(), first);
        data.write(FILE, "damaged").unwrap();
        assert!(public().unwrap_err().to_string().contains(FILE));
    }
}
