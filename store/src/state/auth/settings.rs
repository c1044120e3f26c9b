//! What the settings of tokens and password hashes mean, and the syntax of `--auth-token`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::jwt::Keys;
use super::passwords::COSTS;
use crate::base::config::auth::{COST_DEFAULT, Settings, TTL_DEFAULT};

/// A hundred years: keeps deadlines from overflowing.
const TTL_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The kind of tokens that a member issues and accepts.
pub(super) enum Provider {
    None,
    Simple,
    Jwt(Arc<Keys>),
}

impl Settings {
    /// Reads the keys of the tokens, as a start does.
    ///
    /// # Errors
    /// Why a member would not start with `token`.
    pub fn check_token(&self) -> Result<(), String> {
        self.provider().map(drop)
    }

    pub(super) fn provider(&self) -> Result<Provider, String> {
        let mut parts = self.token.split(',');
        let kind = parts.next().unwrap_or_default();
        let mut options = BTreeMap::new();
        for part in parts {
            let (name, value) =
                part.split_once('=').ok_or_else(|| format!("{part:?} is not of the form name=value"))?;
            if options.insert(name, value).is_some() {
                return Err(format!("the option {name} is given twice"));
            }
        }
        match kind {
            "" => Ok(Provider::None),
            "simple" => Ok(Provider::Simple),
            "jwt" => Ok(Provider::Jwt(Arc::new(Keys::from_options(options)?))),
            other => Err(format!("unknown token type {other:?}; use simple or jwt")),
        }
    }

    pub(super) fn effective_ttl(&self) -> Duration {
        if self.token_ttl.is_zero() { TTL_DEFAULT } else { self.token_ttl.min(TTL_MAX) }
    }

    pub(super) fn effective_cost(&self) -> u32 {
        if COSTS.contains(&self.bcrypt_cost) {
            return self.bcrypt_cost;
        }
        tracing::warn!(target: "auth", given = self.bcrypt_cost, "--bcrypt-cost is not within 4 to 31; using {COST_DEFAULT}");
        COST_DEFAULT
    }
}
