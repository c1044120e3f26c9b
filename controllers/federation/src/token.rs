//! A member's access to its hub, as one word: `fairleadfed1.` and JSON in base64.

use std::fmt;
use std::str::FromStr;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use fairlead_client::rest::{Config, Login, Source};
use serde::{Deserialize, Serialize};

use crate::Error;

const PREFIX: &str = "fairleadfed1.";
const BYTES_MAX: usize = 64 << 10;

/// A join token, or the credentials that a member gets for it.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Token {
    pub(crate) member: String,
    /// Not empty.
    pub(crate) servers: Vec<String>,
    /// In PEM; empty for the system's CAs.
    pub(crate) ca: String,
    /// The hub's own CAs as it last published them, which differ from `ca` after a rotation.
    pub(crate) published_ca: String,
    pub(crate) bearer: String,
    /// Seconds since 1970.
    pub(crate) expires: i64,
}

impl Token {
    /// The member's name.
    pub fn member(&self) -> &str {
        &self.member
    }

    /// The settings for each server in turn.
    pub(crate) fn config(&self, turn: usize) -> Config {
        Config {
            ca: (!self.ca.is_empty()).then(|| Source::Inline(format!("{}\n{}", self.ca, self.published_ca).into())),
            login: Login::Token(self.bearer.clone()),
            ..Config::of_server(&self.servers[turn % self.servers.len()])
        }
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).map_err(|_| fmt::Error)?))
    }
}

impl FromStr for Token {
    type Err = Error;

    fn from_str(text: &str) -> Result<Token, Error> {
        let encoded = text.trim().strip_prefix(PREFIX).filter(|encoded| encoded.len() <= BYTES_MAX);
        let token =
            encoded.and_then(|it| serde_json::from_slice::<Token>(&BASE64_URL_SAFE_NO_PAD.decode(it).ok()?).ok());
        token.filter(|token| !token.servers.is_empty()).ok_or_else(|| {
            Error::Invalid("the token is malformed; use the whole output of `fairlead federation token`".into())
        })
    }
}
