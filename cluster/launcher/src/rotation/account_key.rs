//! The keys of ServiceAccount tokens in `cluster.json`, and the steps from one to the next.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use fairlead_pki::{generate_key, public_key};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Step {
    /// The old key signs, and the new one is trusted too. `old` is the public half of the former.
    Trusting { new: String, old: String },
    /// The new key signs. Only the public half of the old one is left.
    Signing { old: String },
}

/// A release that cannot rotate fails to read the second form. It would otherwise trust the first key again.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AccountKeys {
    #[serde(rename = "service_account_key")]
    First(String),
    #[serde(rename = "service_account_keys")]
    Rotated { first: String, signing: String, step: Option<Step> },
}

/// The `kid` of the tokens of a public key.
fn id(public: &str) -> String {
    let der = fairlead_tls::pem::blocks(public.as_bytes()).pop().map(|block| block.bytes).unwrap_or_default();
    BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, &der))
}

impl AccountKeys {
    /// The secret that all generations share, also when it no longer signs. It identifies the cluster.
    pub(crate) fn first(&self) -> &str {
        let (AccountKeys::First(first) | AccountKeys::Rotated { first, .. }) = self;
        first
    }

    pub(crate) fn signing(&self) -> &str {
        let (AccountKeys::First(signing) | AccountKeys::Rotated { signing, .. }) = self;
        signing
    }

    pub(crate) fn step(&self) -> Option<&Step> {
        match self {
            AccountKeys::First(_) => None,
            AccountKeys::Rotated { step, .. } => step.as_ref(),
        }
    }

    /// The public keys that verify tokens, in PEM.
    pub(crate) fn trusted(&self) -> Result<String> {
        let other = match self.step() {
            Some(Step::Trusting { new, .. }) => public_key(new)?,
            Some(Step::Signing { old }) => old.clone(),
            None => String::new(),
        };
        Ok(public_key(self.signing())? + &other)
    }

    /// The ID of the signing key, unless that is the first.
    pub(crate) fn new_id(&self) -> Result<Option<String>> {
        Ok(if self.signing() == self.first() { None } else { Some(id(&public_key(self.signing())?)) })
    }

    /// The ID of the key that `--finish` drops.
    pub(crate) fn old_id(&self) -> Option<String> {
        match self.step()? {
            Step::Trusting { .. } => None,
            Step::Signing { old } => Some(id(old)),
        }
    }

    fn with(&self, signing: &str, step: Option<Step>) -> AccountKeys {
        AccountKeys::Rotated { first: self.first().to_owned(), signing: signing.to_owned(), step }
    }

    pub(super) fn with_new(&self) -> Result<AccountKeys> {
        Ok(self.with(self.signing(), Some(Step::Trusting { new: generate_key()?, old: public_key(self.signing())? })))
    }

    /// Lets the new key sign. `None` if there is none that waits for it.
    pub(super) fn activated(&self) -> Option<AccountKeys> {
        let Step::Trusting { new, old } = self.step()? else { return None };
        Some(self.with(new, Some(Step::Signing { old: old.clone() })))
    }

    pub(super) fn without_old(&self) -> Result<AccountKeys> {
        match self.step() {
            Some(Step::Signing { .. }) => Ok(self.with(self.signing(), None)),
            _ => Err(Error::permanent("no rotation of the ServiceAccount key is ready to be finished")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secrets::Secrets;

    #[test]
    fn each_step_accepts_the_tokens_of_its_neighbours_and_the_last_only_new_ones() {
        let first = Secrets::generate("10.42.0.0/16".into(), "10.43.0.0/16".into()).unwrap();
        let trusting = first.with_new_account_key().unwrap();
        assert!(trusting.without_old_account_key().is_err());
        let signing = trusting.next_step().unwrap();
        assert!(signing.next_step().is_none());
        let all = [signing.without_old_account_key().unwrap(), signing, trusting, first];
        let accepts = |verifier: &Secrets, signer: &Secrets| {
            verifier.account_keys.trusted().unwrap().contains(&public_key(signer.account_keys.signing()).unwrap())
        };
        for [later, earlier] in all.array_windows() {
            assert!(accepts(later, earlier) && accepts(earlier, later) && later.follows(earlier));
            assert!(Secrets::decrypt(&later.encrypt(&later.token()).unwrap(), &later.token()).unwrap() == *later);
        }
        assert!(!accepts(&all[0], &all[3]));

        let key = fairlead_tls::PrivateKey::from_pem(all[3].account_keys.signing().as_bytes()).unwrap();
        let token = key.sign_jwt(b"{}").unwrap();
        let header = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').next().unwrap()).unwrap();
        assert!(String::from_utf8(header).unwrap().contains(&all[1].account_keys.old_id().unwrap()));
        let has_old_field = |it: &Secrets| serde_json::to_value(it).unwrap()["service_account_key"].is_string();
        assert_eq!(all.each_ref().map(has_old_field), [false, false, false, true]);
    }
}
