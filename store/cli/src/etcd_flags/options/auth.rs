//! The flags of tokens and password hashes.

use std::time::Duration;

use fairlead_store::base::config::Invalid;
use fairlead_store::base::config::auth;

use crate::etcd_flags::settings::Settings;

pub(super) fn read(flags: &Settings) -> Result<auth::Settings, Invalid> {
    let mut settings = auth::Settings::default();
    settings.token = flags.text("auth-token").to_owned();
    settings.token_ttl = Duration::from_secs(flags.unsigned("auth-token-ttl")?);
    settings.bcrypt_cost = u32::try_from(flags.unsigned("bcrypt-cost")?).unwrap_or(u32::MAX);
    settings.common_name_is_user = flags.flag("client-cert-auth")?;
    Ok(settings)
}
