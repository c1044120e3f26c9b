//! Merged settings become the store's [`Options`], a module per feature.

mod archive;
mod auth;
mod backup;
mod cluster;
mod http;

use fairlead_store::Options;
use fairlead_store::base::config::Invalid;

use super::settings::Settings;

pub(super) fn read(flags: &Settings) -> Result<Options, Invalid> {
    let mut options = Options::default();
    options.auth = auth::read(flags)?;
    options.backup = backup::read(flags)?;
    options.archive = archive::read(flags, options.backup.retention)?;
    options.cluster = cluster::read(flags)?;
    options.http = http::read(flags)?;
    Ok(options)
}
