//! The keys and settings that all servers of a cluster share, and their encrypted form in the API.

use fairlead_pki::{Authority, DAY, Pair};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};

use crate::clock::CLOCK_MIN;
use crate::error::{During as _, Error, Result};
use crate::token::{Token, hex};

const CA_DAYS: u32 = 30 * 365;

/// One of the cluster's CAs. They are separate so that a certificate for one purpose opens nothing else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ca {
    /// The apiservers and their clients.
    Kubernetes,
    /// The store's members and clients.
    Store,
    /// The nodes' serving certificates. A node chooses the addresses in them, so no client of the apiserver may trust this CA.
    Nodes,
    /// The apiserver as a client of aggregated API servers.
    FrontProxy,
}

impl Ca {
    pub(crate) const ALL: [Ca; 4] = [Ca::Kubernetes, Ca::Store, Ca::Nodes, Ca::FrontProxy];

    /// The stem of its files.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Ca::Kubernetes => "ca",
            Ca::Store => "store-ca",
            Ca::Nodes => "node-ca",
            Ca::FrontProxy => "front-proxy-ca",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyPair {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

/// The content of `cluster.json`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Secrets {
    token_secret: String,
    ca: KeyPair,
    store_ca: KeyPair,
    node_ca: KeyPair,
    front_proxy_ca: KeyPair,
    pub(crate) service_account_key: String,
    pub(crate) cluster_cidr: String,
    pub(crate) service_cidr: String,
}

pub(crate) fn random<const N: usize>() -> Result<[u8; N]> {
    let generated = ring::rand::generate(&ring::rand::SystemRandom::new());
    Ok(generated
        .map_err(|_| Error::permanent("cannot generate a secret: the system provides no random numbers"))?
        .expose())
}

fn cipher(token: &Token) -> Result<LessSafeKey> {
    let key = UnboundKey::new(&AES_256_GCM, token.derive("keys").as_ref());
    Ok(LessSafeKey::new(key.map_err(|_| Error::permanent("cannot derive a key from the token"))?))
}

impl Secrets {
    pub(crate) fn generate(cluster_cidr: String, service_cidr: String) -> Result<Secrets> {
        let start = std::time::UNIX_EPOCH + CLOCK_MIN.as_duration().unsigned_abs();
        let authority = |ca: Ca| {
            let Pair { certificate, key } =
                Pair::authority_since(&format!("fairlead-{}", ca.name()), start, DAY * CA_DAYS)?;
            Ok::<_, Error>(KeyPair { certificate, key })
        };
        Ok(Secrets {
            token_secret: hex(&random::<32>()?),
            ca: authority(Ca::Kubernetes)?,
            store_ca: authority(Ca::Store)?,
            node_ca: authority(Ca::Nodes)?,
            front_proxy_ca: authority(Ca::FrontProxy)?,
            service_account_key: fairlead_pki::generate_key()?,
            cluster_cidr,
            service_cidr,
        })
    }

    pub(crate) fn pair(&self, ca: Ca) -> &KeyPair {
        match ca {
            Ca::Kubernetes => &self.ca,
            Ca::Store => &self.store_ca,
            Ca::Nodes => &self.node_ca,
            Ca::FrontProxy => &self.front_proxy_ca,
        }
    }

    pub(crate) fn authority(&self, ca: Ca) -> Result<Authority> {
        let KeyPair { certificate, key } = self.pair(ca).clone();
        Ok(Authority::from_pem(&Pair { certificate, key })?)
    }

    /// The certificate of the Kubernetes CA.
    pub(crate) fn ca(&self) -> &str {
        &self.ca.certificate
    }

    /// The servers' token.
    pub(crate) fn token(&self) -> Token {
        Token::of_server(self.ca(), &self.token_secret)
    }

    /// A random nonce, followed by the JSON under AES-256-GCM.
    pub(crate) fn encrypt(&self) -> Result<Vec<u8>> {
        let (nonce, mut text) = (random::<NONCE_LEN>()?, serde_json::to_vec(self).during("encode the cluster's keys")?);
        cipher(&self.token())?
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text)
            .map_err(|_| Error::permanent("cannot encrypt the cluster's keys"))?;
        Ok([&nonce, &text[..]].concat())
    }

    pub(crate) fn decrypt(encrypted: &[u8], token: &Token) -> Result<Secrets> {
        let rejected = || Error::permanent("the token does not decrypt the cluster's keys");
        let (nonce, text) = encrypted.split_first_chunk::<NONCE_LEN>().ok_or_else(rejected)?;
        let mut text = text.to_vec();
        let text = cipher(token)?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut text);
        serde_json::from_slice(text.map_err(|_| rejected())?).during("decode the cluster's keys")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_servers_token_decrypts_the_keys() {
        let secrets = Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap();
        let (token, mut encrypted) = (secrets.token(), secrets.encrypt().unwrap());
        assert!(Secrets::decrypt(&encrypted, &token).unwrap() == secrets);
        assert!(!String::from_utf8_lossy(&encrypted).contains("PRIVATE KEY"));
        // Both bootstrap tokens can be read from the API.
        for known in [token.bootstrap(), token.for_agents().bootstrap()] {
            assert!(Secrets::decrypt(&encrypted, &Token::of_server(secrets.ca(), &known)).is_err());
        }
        assert!(Secrets::decrypt(&encrypted[..5], &token).is_err());
        encrypted[40] ^= 1;
        assert!(Secrets::decrypt(&encrypted, &token).is_err());
    }
}
