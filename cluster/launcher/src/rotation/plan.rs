//! The steps of the rotations, each from one generation of the keys to the next.

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::secrets::{Ca, KeyPair, Secrets, random};
use crate::token::Token;

/// Rotations after which a client that has not learned a newer CA can still verify the apiserver.
const CHAIN_MAX: usize = 8;

/// Both sets of CAs are trusted. Arrays are in the order of [`Ca::ALL`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum CaRotation {
    /// The old CAs sign. `link` is the new Kubernetes CA, cross-signed by the old.
    Trusting { new: [KeyPair; 4], link: String },
    /// The new CAs sign. Only the certificates of the old ones are left.
    Signing { old: [String; 4] },
}

/// What earlier rotations leave for old backups and clients. None of it is secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    /// The former Kubernetes CAs.
    pub(crate) cas: Vec<String>,
    /// Each Kubernetes CA, cross-signed by the one before; the current one first.
    pub(crate) chain: Vec<String>,
    /// The IDs of the former bootstrap tokens.
    pub(crate) token_ids: Vec<String>,
    /// The generations that introduced the current tokens.
    pub(crate) server_token_since: u64,
    pub(crate) agent_token_since: u64,
}

impl Secrets {
    fn successor(&self) -> Secrets {
        Secrets { generation: self.generation + 1, ..self.clone() }
    }

    /// Whether the token is a current or a revoked one.
    pub(crate) fn has_had(&self, token: &Token) -> bool {
        [self.token(), self.agent_token()].iter().any(|own| own.secret == token.secret)
            || self.history.token_ids.iter().any(|id| token.bootstrap().starts_with(id))
    }

    /// Whether these keys are `earlier`, or have come from them by rotations. Only then may they replace them.
    pub(crate) fn follows(&self, earlier: &Secrets) -> bool {
        self.generation >= earlier.generation
            && self.account_keys.first() == earlier.account_keys.first()
            && self.encryption.has_keys_of(&earlier.encryption)
            && self.lineage().contains(earlier.ca())
            && self.has_had(&earlier.token())
    }

    pub(crate) fn with_new_cas(&self) -> Result<Secrets> {
        let [kubernetes, store, nodes, proxy] = Ca::ALL.map(|ca| KeyPair::generate(ca, self.generation + 1));
        let new = [kubernetes?, store?, nodes?, proxy?];
        let link = self.authority(Ca::Kubernetes)?.cross_sign(&new[Ca::Kubernetes as usize].authority()?)?;
        Ok(Secrets { ca_rotation: Some(CaRotation::Trusting { new, link }), ..self.successor() })
    }

    pub(crate) fn without_old_cas(&self) -> Result<Secrets> {
        match self.ca_rotation {
            Some(CaRotation::Signing { .. }) => Ok(Secrets { ca_rotation: None, ..self.successor() }),
            _ => Err(Error::permanent("no rotation of the CAs is ready to be finished")),
        }
    }

    pub(crate) fn with_new_account_key(&self) -> Result<Secrets> {
        Ok(Secrets { account_keys: self.account_keys.with_new()?, ..self.successor() })
    }

    pub(crate) fn without_old_account_key(&self) -> Result<Secrets> {
        Ok(Secrets { account_keys: self.account_keys.without_old()?, ..self.successor() })
    }

    pub(crate) fn with_new_encryption_key(&self) -> Result<Secrets> {
        let mut next = self.successor();
        next.encryption.add_key().map(|()| next)
    }

    /// Without `server` a token is generated. Without `agent`, the agents' token changes only if it is derived from the servers'.
    pub(crate) fn with_new_tokens(&self, server: Option<Token>, agent: Option<Token>) -> Result<Secrets> {
        let ids = |secrets: &Secrets| {
            [secrets.token(), secrets.agent_token()].map(|token| token.bootstrap().chars().take(6).collect::<String>())
        };
        let mut next = self.successor();
        let is_chosen = server.is_some();
        next.token_secret = server.map_or(hex::encode(random::<32>()?), |token| token.secret);
        // With the same text chosen for both roles, the old servers' token would go on admitting agents.
        let derived = [self.token().for_agents().secret, self.generated_agent_secret()];
        let separate = self.agent_secret.clone().filter(|secret| !derived.contains(secret));
        let generated = is_chosen.then(|| next.generated_agent_secret());
        next.agent_secret = agent.map(|token| token.secret).or(separate).or(generated);
        next.check_tokens_differ()?;
        let changes = ids(self).into_iter().zip(ids(&next));
        let History { token_ids, server_token_since, agent_token_since, .. } = &mut next.history;
        for ((old, new), since) in changes.zip([server_token_since, agent_token_since]) {
            if token_ids.contains(&new) {
                return Err(Error::permanent("the cluster has had this token before; choose another"));
            }
            if old != new {
                token_ids.push(old);
                *since = next.generation;
            }
        }
        Ok(next)
    }

    /// The generation that follows by itself once all machines have this one.
    pub(crate) fn next_step(&self) -> Option<Secrets> {
        let mut next = self.successor();
        if let Some(CaRotation::Trusting { new, link }) = self.ca_rotation.clone() {
            next.ca_rotation = Some(CaRotation::Signing { old: next.replace_cas(new).map(|old| old.certificate) });
            next.history.cas.push(self.ca().to_owned());
            next.history.chain.insert(0, link);
            next.history.chain.truncate(CHAIN_MAX);
            return Some(next);
        }
        if let Some(account_keys) = self.account_keys.activated() {
            return Some(Secrets { account_keys, ..next });
        }
        // One more generation ends the hand-over of a new token, which 0.3.0 has even stored under the old one.
        let has_new_token = self.generation > 0 && self.generation == self.history.server_token_since;
        (next.encryption.activate() || has_new_token).then_some(next)
    }
}
