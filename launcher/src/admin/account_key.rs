//! `fairlead certificate rotate-service-account-key`.

use std::collections::BTreeSet;
use std::time::Duration;

use fairlead_balancer::parse_list;
use fairlead_pki::{files, unix_time};

use super::{Rotation, print};
use crate::error::{During as _, Error, Result};
use crate::rotation::token_holders;
use crate::server::{admin_client, admin_client_of};
use crate::server_list;

/// Kubernetes' client libraries read a token's file again after a minute.
const RELOAD_SECONDS: i64 = 75;
/// How long after that `--finish` looks for old tokens, at least.
const OBSERVED_SECONDS: i64 = 30;
const NAMED_MAX: usize = 50;

pub(super) async fn begin(rotation: &Rotation) -> Result<()> {
    let outdated = rotation.record.servers_with_fixed_account_key();
    if !outdated.is_empty() {
        return Err(Error::permanent(format_args!("first upgrade the servers {}", outdated.join(", "))));
    }
    if rotation.secrets.account_keys.step().is_none() {
        rotation.run(&rotation.secrets.with_new_account_key()?).await?;
    }
    print(
        "The new key signs. Replace the tokens that you have copied out of the cluster, and then run \
         `fairlead certificate rotate-service-account-key --finish`.",
    );
    Ok(())
}

pub(super) async fn finish(mut rotation: Rotation, force: bool) -> Result<()> {
    let keys = &rotation.secrets.account_keys;
    let (Some(new), Some(old)) = (keys.new_id()?, keys.old_id()) else {
        if keys.new_id()?.is_none() {
            return Err(Error::permanent("no rotation of the ServiceAccount key has begun"));
        }
        print("The last rotation is already finished.");
        return Ok(());
    };
    if !force {
        let began = tokio::time::Instant::now();
        check_unused(&rotation, &old, &new).await?;
        rotation.deadline += began.elapsed();
    }
    rotation.run(&rotation.secrets.without_old_account_key()?).await
}

/// Fails with all that would stop working without the `old` key.
async fn check_unused(rotation: &Rotation, old: &str, new: &str) -> Result<()> {
    let requested = rotation.record.tokens_requested_at(new).unwrap_or_else(unix_time);
    let left = (requested - unix_time()).min(0) + RELOAD_SECONDS + OBSERVED_SECONDS;
    if left > 0 {
        print(format_args!("waiting {left} s, until clients have read their new tokens"));
        tokio::time::sleep(Duration::from_secs(left.unsigned_abs())).await;
    }
    let waiting = token_holders::not_refreshed(&admin_client(&rotation.data)?, new, requested).await?;
    let mut found: BTreeSet<_> = waiting.into_iter().map(|holder| format!("no new token yet: {holder}")).collect();
    let servers = files::read(&rotation.data.file(server_list::FILE))?.unwrap_or_default();
    for server in parse_list(&servers).map_err(Error::permanent)? {
        let client = admin_client_of(&rotation.data, &server)?;
        let metrics = client.get_raw("/metrics".into(), String::new(), "text/plain").await;
        let metrics = metrics.during(format_args!("ask {server} who uses old tokens"))?;
        let users = token_holders::users(&String::from_utf8_lossy(&metrics), old, requested + RELOAD_SECONDS);
        found.extend(users.into_iter().map(|user| format!("has used an old token: {user}")));
    }
    if found.is_empty() {
        return Ok(());
    }
    found.iter().take(NAMED_MAX).for_each(print);
    Err(Error::permanent(format_args!(
        "{} may still depend on the old key; restart those pods and give the others new tokens, and then add --force",
        found.len()
    )))
}
