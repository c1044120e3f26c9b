//! The flags of scheduled backups.

use fairlead_store::backup;
use fairlead_store::config::Invalid;

use crate::etcd_flags::settings::Settings;

pub(super) fn read(_flags: &Settings) -> Result<backup::Settings, Invalid> {
    Ok(backup::Settings::default())
}
