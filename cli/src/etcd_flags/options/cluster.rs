//! The flags of membership changes and the checks between members.

use fairlead_store::config::Invalid;
use fairlead_store::member;

use crate::etcd_flags::settings::Settings;

pub(super) fn read(_flags: &Settings) -> Result<member::Settings, Invalid> {
    Ok(member::Settings::default())
}
