//! The flags of tokens and password hashes.

use fairlead_store::auth;
use fairlead_store::config::Invalid;

use crate::etcd_flags::settings::Settings;

pub(super) fn read(_flags: &Settings) -> Result<auth::Settings, Invalid> {
    Ok(auth::Settings::default())
}
