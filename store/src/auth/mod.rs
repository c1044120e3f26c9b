//! Users, roles, permissions and tokens.

use rand::rngs::StdRng;

/// Settings of tokens and password hashes.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Settings {}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Change {}

#[derive(Debug, PartialEq)]
pub(crate) struct Answer;

/// The auth state of one member. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Auth {}

impl Auth {
    pub(crate) fn new(_settings: &Settings, _rng: StdRng) -> Result<Auth, String> {
        Ok(Auth {})
    }
}
