//! A member's access to its hub, as one word: `fairleadfed1.` and JSON in base64.

use std::fmt;
use std::str::FromStr;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use fairlead_client::rest::{Config, Login, Source};
use serde::{Deserialize, Serialize};

use crate::Error;

const PREFIX: &str = "fairleadfed1.";
const BYTES_MAX: usize = 64 << 10;
const PEM_END: &str = "-----END CERTIFICATE-----";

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
    /// The last request for a new token that the member has followed; see [`fairlead_client::token_refresh`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) key: String,
}

impl Token {
    /// The member's name.
    pub fn member(&self) -> &str {
        &self.member
    }

    /// Stops trusting the CAs that the hub has retired. One that it never published, such as a proxy's, stays.
    pub(crate) fn with_published_ca(&self, published_ca: String) -> Token {
        let is_retired = |pem: &str| self.published_ca.contains(pem) && !published_ca.contains(pem);
        let mut ca: String = self.ca.split_inclusive(PEM_END).filter(|pem| !is_retired(pem.trim())).collect();
        // An empty one would stand for the system's CAs.
        if ca != self.ca && !ca.contains(PEM_END) {
            ca.clone_from(if published_ca.contains(PEM_END) { &published_ca } else { &self.ca });
        }
        Token { ca, published_ca, ..self.clone() }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ca_that_the_hub_has_retired_is_no_longer_trusted() {
        let pem = |names: &str| Vec::from_iter(names.chars().map(|name| format!("{name}\n{PEM_END}\n"))).concat();
        for (first, published, expected) in [
            ("a", "a ab", "a"),
            ("a", "a ab b", "b"),
            ("a", "a ab b c", "c"),
            ("pa", "a b", "p"),
            ("", "a b", ""),
            ("a", "a ", "a"),
        ] {
            let (member, servers, published_ca, bearer, expires, key) = Default::default();
            let token = Token { member, servers, ca: pem(first), published_ca, bearer, expires, key };
            let token = published.split(' ').fold(token, |token, names| token.with_published_ca(pem(names)));
            assert_eq!(token.ca, pem(expected), "{first}, then {published}");
        }
    }
}
