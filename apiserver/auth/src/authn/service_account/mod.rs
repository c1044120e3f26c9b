//! Tokens of service accounts: made here, and known here.
//!
//! [`ServiceAccounts`] knows them, be they bound to an object or kept in a Secret; [`TokenRequests`] makes new ones;
//! [`Discovery`] tells others how to verify them.
//! Source: k8s.io/kubernetes `pkg/serviceaccount/jwt.go`.

mod claims;
mod discovery;
mod keys;
mod legacy;
mod request;

use std::sync::Arc;

use async_trait::async_trait;

use self::claims::Claims;
use super::jwt;
use super::{Known, Refused, Tokens};
use crate::authz::quoted;
use crate::objects::Objects;
use crate::world::World;

pub use super::jwt::{BadKey, PrivateKey, PublicKey};
pub use discovery::{CONFIGURATION_PATH, Discovery, KEYS_PATH, NoDiscovery};
pub(crate) use keys::OldKeyUses;
pub use keys::{KeySet, Keys, OldKeyHolder};
pub use request::{Issuer, TokenRequests};

/// Knows service accounts by their tokens.
#[derive(Debug)]
pub struct ServiceAccounts {
    /// Whose tokens are taken; new ones are made by the first.
    pub issuers: Vec<String>,
    /// Keys that may have signed them.
    pub keys: Keys,
    /// The apiserver's own audiences, for which tokens hold that name none.
    pub audiences: Vec<String>,
    /// Where accounts, and what tokens are bound to, are.
    pub objects: Arc<dyn Objects>,
    /// Tells which have expired.
    pub world: Arc<dyn World>,
}

#[async_trait]
impl Tokens for ServiceAccounts {
    async fn know(&self, token: &str, audiences: &[String]) -> Result<Option<Known>, Refused> {
        self.authenticate(token, audiences, true).await
    }
}

/// `--service-account-lookup=false`: a Secret-based token is accepted on its signature alone. Bound tokens are checked as always.
#[derive(Debug)]
pub struct WithoutLookup(pub ServiceAccounts);

#[async_trait]
impl Tokens for WithoutLookup {
    async fn know(&self, token: &str, audiences: &[String]) -> Result<Option<Known>, Refused> {
        self.0.authenticate(token, audiences, false).await
    }
}

impl ServiceAccounts {
    async fn authenticate(&self, token: &str, audiences: &[String], lookup: bool) -> Result<Option<Known>, Refused> {
        let Some(issuer) = jwt::unproved(token, "iss") else { return Ok(None) };
        let is_legacy = issuer == legacy::ISSUER;
        let Some(id) = jwt::key_id(token).filter(|_| is_legacy || self.issuers.contains(&issuer)) else {
            return Ok(None);
        };
        let (current, now) = (self.keys.current(), self.world.now());
        let keys: Vec<_> = current.trusted.iter().filter(|key| id.is_empty() || key.id == id).collect();
        if keys.is_empty() {
            return Err(Refused::revoked("invalid signature, no keys found"));
        }
        let old_key = |namespace: &str, account: &str, pod: &str| {
            let is_old = !id.is_empty() && id != current.signing.public.id;
            is_old.then(|| OldKeyHolder([id.as_str(), namespace, account, pod].map(str::to_owned)))
        };
        if is_legacy {
            let claims: legacy::Claims = jwt::proved(token, keys)?;
            let (held, old_key) = (self.held(&[], audiences)?, old_key(&claims.namespace, &claims.account, ""));
            let known = match lookup {
                true => claims.know(token, held, &*self.objects, now).await?,
                false => claims.without_lookup(held)?,
            };
            return Ok(Some(Known { old_key, ..known }));
        }
        let claims: Claims = jwt::proved(token, keys)?;
        let held = self.held(&claims.aud, audiences)?;
        // A request that is open outlives its token's time, but not its account.
        let user = claims.check_objects(&*self.objects, now.seconds).await;
        let is_revoked = user.as_ref().is_err_and(|it| it.is_revoked);
        claims.check_times(now.seconds).map_err(|late| Refused { is_revoked, ..late })?;
        let (mut known, bound) = (Known::of(user?, held), &claims.bound);
        let pod = bound.pod.as_ref().map_or("", |pod| &pod.name);
        known.old_key = old_key(&bound.namespace, &bound.serviceaccount.name, pod);
        if let Some(late) = claims.bound.warnafter.map(|due| now.seconds - due).filter(|late| *late > 0) {
            let said = format!("subject: {}, seconds after warning threshold: {late}", claims.sub);
            known.annotations.push(("authentication.k8s.io/stale-token".to_owned(), said));
        }
        Ok(Some(known))
    }

    /// For which of the asked audiences a token holds that says these.
    fn held(&self, said: &[String], asked: &[String]) -> Result<Vec<String>, Refused> {
        let said = if said.is_empty() { &self.audiences } else { said };
        let asked = if asked.is_empty() { &self.audiences } else { asked };
        let held: Vec<_> = said.iter().filter(|each| asked.contains(each)).cloned().collect();
        match held.is_empty() && !self.audiences.is_empty() {
            false => Ok(held),
            true => Err(Refused::because(format!(
                "token audiences {} is invalid for the target audiences {}",
                quoted(said),
                quoted(asked)
            ))),
        }
    }
}

#[cfg(test)]
mod service_account_test;
