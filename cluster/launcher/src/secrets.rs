//! The keys and settings that all servers of a cluster share, and their encrypted form in the API.

use fairlead_pki::{Authority, DAY, Pair};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::clock::CLOCK_MIN;
use crate::encryption::Encryption;
use crate::error::{During as _, Error, Result};
use crate::rotation::{AccountKeys, CaRotation, History};
use crate::token::Token;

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
    pub(crate) token_secret: String,
    pub(crate) ca: KeyPair,
    pub(crate) store_ca: KeyPair,
    pub(crate) node_ca: KeyPair,
    pub(crate) front_proxy_ca: KeyPair,
    #[serde(flatten)]
    pub(crate) account_keys: AccountKeys,
    pub(crate) cluster_cidr: String,
    pub(crate) service_cidr: String,
    /// The agents' bootstrap token, unless it is derived from the servers' token.
    #[serde(default)]
    pub(crate) agent_secret: Option<String>,
    /// Whether LoadBalancer Services get the nodes' addresses by default. They do not in clusters of older releases.
    #[serde(default)]
    pub(crate) has_servicelb: bool,
    /// Whether the cluster is a federation's hub.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_hub: bool,
    /// Whether the operator runs the store.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_external_store: bool,
    /// Counts the changes of the keys.
    #[serde(default)]
    pub(crate) generation: u64,
    #[serde(default)]
    pub(crate) encryption: Encryption,
    #[serde(default)]
    pub(crate) ca_rotation: Option<CaRotation>,
    #[serde(default)]
    pub(crate) history: History,
}

impl KeyPair {
    /// CAs of different generations have different names, by which some clients choose between them.
    pub(crate) fn generate(ca: Ca, generation: u64) -> Result<KeyPair> {
        let start = std::time::UNIX_EPOCH + CLOCK_MIN.as_duration().unsigned_abs();
        let suffix = if generation == 0 { String::new() } else { format!("@{generation}") };
        let Pair { certificate, key } =
            Pair::authority_since(&format!("fairlead-{}{suffix}", ca.name()), start, DAY * CA_DAYS)?;
        Ok(KeyPair { certificate, key })
    }

    pub(crate) fn authority(&self) -> Result<Authority> {
        let KeyPair { certificate, key } = self.clone();
        Ok(Authority::from_pem(&Pair { certificate, key })?)
    }
}

pub(crate) fn random<const N: usize>() -> Result<[u8; N]> {
    let generated = ring::rand::generate(&ring::rand::SystemRandom::new());
    Ok(generated
        .map_err(|_| Error::permanent("cannot generate a secret: the system provides no random numbers"))?
        .expose())
}

fn cipher(key: &hmac::Tag) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key.as_ref()).ok().map(LessSafeKey::new)
}

/// A random nonce, followed by the text under AES-256-GCM.
pub(crate) fn seal(key: &hmac::Tag, mut text: Vec<u8>) -> Result<Vec<u8>> {
    let nonce = random::<NONCE_LEN>()?;
    cipher(key)
        .and_then(|it| it.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text).ok())
        .ok_or_else(|| Error::permanent("cannot encrypt the cluster's keys"))?;
    Ok([&nonce, &text[..]].concat())
}

pub(crate) fn open(key: &hmac::Tag, sealed: &[u8]) -> Option<Vec<u8>> {
    let (nonce, text) = sealed.split_first_chunk::<NONCE_LEN>()?;
    let mut text = text.to_vec();
    Some(cipher(key)?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut text).ok()?.to_vec())
}

impl Secrets {
    pub(crate) fn generate(cluster_cidr: String, service_cidr: String) -> Result<Secrets> {
        let authority = |ca| KeyPair::generate(ca, 0);
        Ok(Secrets {
            token_secret: hex::encode(random::<32>()?),
            ca: authority(Ca::Kubernetes)?,
            store_ca: authority(Ca::Store)?,
            node_ca: authority(Ca::Nodes)?,
            front_proxy_ca: authority(Ca::FrontProxy)?,
            account_keys: AccountKeys::First(fairlead_pki::generate_key()?),
            cluster_cidr,
            service_cidr,
            agent_secret: None,
            has_servicelb: true,
            is_hub: false,
            has_external_store: false,
            generation: 0,
            encryption: Encryption::default(),
            ca_rotation: None,
            history: History::default(),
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
        self.pair(ca).authority()
    }

    /// Makes these CAs, in the order of [`Ca::ALL`], the ones that sign, and returns the previous ones.
    pub(crate) fn replace_cas(&mut self, mut pairs: [KeyPair; 4]) -> [KeyPair; 4] {
        let own = [&mut self.ca, &mut self.store_ca, &mut self.node_ca, &mut self.front_proxy_ca];
        own.into_iter().zip(&mut pairs).for_each(|(own, other)| std::mem::swap(own, other));
        pairs
    }

    /// The certificates to trust: that of the CA that signs, and during a rotation the other one.
    pub(crate) fn trusted(&self, ca: Ca) -> String {
        let other = match &self.ca_rotation {
            Some(CaRotation::Trusting { new, .. }) => new[ca as usize].certificate.as_str(),
            Some(CaRotation::Signing { old }) => old[ca as usize].as_str(),
            None => "",
        };
        format!("{}{other}", self.pair(ca).certificate)
    }

    /// All Kubernetes CAs that this cluster has or had. They identify it, and are not to be trusted.
    pub(crate) fn lineage(&self) -> String {
        self.trusted(Ca::Kubernetes) + &self.history.cas.concat()
    }

    pub(crate) fn agent_token(&self) -> Token {
        let mut token = self.token().for_agents();
        token.secret = self.agent_secret.clone().unwrap_or(token.secret);
        token
    }

    /// The agents' secret beside a chosen servers' token. It changes with that, but no agent can join with the chosen text, which
    /// would otherwise end up on every machine.
    pub(crate) fn generated_agent_secret(&self) -> String {
        let salted = self.token().derive(self.account_keys.first());
        Token::of_server("", &hex::encode(salted)).for_agents().secret
    }

    /// Fails if the agents' token was chosen with the text of the servers'.
    pub(crate) fn check_tokens_differ(&self) -> Result<()> {
        match self.agent_secret == Some(self.token().for_agents().secret) {
            true => Err(Error::permanent(
                "the agents' token must differ from the servers', which gives full control of the cluster",
            )),
            false => Ok(()),
        }
    }

    /// The certificate of the Kubernetes CA.
    pub(crate) fn ca(&self) -> &str {
        &self.ca.certificate
    }

    /// The servers' token.
    pub(crate) fn token(&self) -> Token {
        Token::of_server(self.ca(), &self.token_secret)
    }

    pub(crate) fn encrypt(&self, token: &Token) -> Result<Vec<u8>> {
        seal(&token.derive("keys"), serde_json::to_vec(self).during("encode the cluster's keys")?)
    }

    pub(crate) fn decrypt(encrypted: &[u8], token: &Token) -> Result<Secrets> {
        let rejected = || Error::permanent("the token does not decrypt the cluster's keys");
        let text = open(&token.derive("keys"), encrypted).ok_or_else(rejected)?;
        serde_json::from_slice(&text).during("decode the cluster's keys")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_servers_token_decrypts_the_keys() {
        let secrets = Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap();
        let (token, mut encrypted) = (secrets.token(), secrets.encrypt(&secrets.token()).unwrap());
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
