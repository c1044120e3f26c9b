//! Merged settings become the sections of the store's [`Config`], a module per feature.

mod archive;
mod auth;
mod backup;
mod cluster;
mod http;

use fairlead_store::base::config::{Config, Invalid};

use super::settings::Settings;

pub(super) fn read(flags: &Settings, config: &mut Config) -> Result<(), Invalid> {
    config.auth = auth::read(flags)?;
    config.backup = backup::read(flags)?;
    config.archive = archive::read(flags, config.backup.retention)?;
    config.cluster = cluster::read(flags)?;
    config.http = http::read(flags)?;
    Ok(())
}
