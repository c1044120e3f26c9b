//! Settings of tokens and password hashes.

use std::time::Duration;

pub(crate) const TTL_DEFAULT: Duration = Duration::from_secs(300);
pub(crate) const COST_DEFAULT: u32 = 10;

/// Settings of tokens and password hashes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// `--auth-token`: `simple` (the default), `jwt,sign-method=…,priv-key=…,pub-key=…,ttl=…`, or empty for no tokens.
    pub token: String,
    /// `--auth-token-ttl`: how long a simple token is valid after its last use. Zero means the default, 300 s.
    pub token_ttl: Duration,
    /// `--bcrypt-cost`. A value outside 4 to 31 means the default, 10.
    pub bcrypt_cost: u32,
    /// Whether the common name of a client certificate is the user of a request without a token (`--client-cert-auth`).
    pub common_name_is_user: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        let token = "simple".to_owned();
        Settings { token, token_ttl: TTL_DEFAULT, bcrypt_cost: COST_DEFAULT, common_name_is_user: false }
    }
}
