//! The flags of the gateway, CORS, profiles and traces.

use fairlead_store::config::Invalid;
use fairlead_store::http;

use crate::etcd_flags::settings::Settings;

pub(super) fn read(_flags: &Settings) -> Result<http::Settings, Invalid> {
    Ok(http::Settings::default())
}
