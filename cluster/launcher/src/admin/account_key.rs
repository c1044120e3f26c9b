//! `fairlead certificate rotate-service-account-key`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use fairlead_pki::unix_time;

use super::{Rotation, print};
use crate::error::{During as _, Error, Result};
use crate::rotation::{Server, token_holders};
use crate::server::{admin_client, client};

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
    let metrics = async |address| {
        let client = client(&rotation.data, address, "admin")?;
        let metrics = client.get_raw("/metrics".into(), String::new(), "text/plain").await;
        Ok(String::from_utf8_lossy(&metrics.during("read its metrics")?).into_owned())
    };
    found.extend(uses(&rotation.record.servers, metrics, old, requested + RELOAD_SECONDS).await);
    if found.is_empty() {
        return Ok(());
    }
    found.iter().take(NAMED_MAX).for_each(print);
    Err(Error::permanent(format_args!(
        "{} may still depend on the old key; restart those pods and give the others new tokens, and then add --force",
        found.len()
    )))
}

/// A line for each use of the `old` key after `since`, and for each server that does not say.
async fn uses(
    servers: &[Server],
    metrics: impl AsyncFn(IpAddr) -> Result<String>,
    old: &str,
    since: i64,
) -> Vec<String> {
    let mut lines = Vec::new();
    for server in servers {
        let read = match server.address {
            Some(address) => metrics(address).await,
            None => Err(Error::permanent("its address is not known")),
        };
        match read.map(|metrics| token_holders::users(&metrics, old, since)) {
            Ok(users) => lines.extend(users.into_iter().map(|user| format!("has used an old token: {user}"))),
            Err(error) => lines.push(format!("could not ask: the server {}: {error}", server.name)),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_server_is_asked_and_a_silent_one_is_named() {
        let server = |id: u8| {
            let address = (id < 4).then(|| [10, 0, 0, id].into());
            Server { id: id.into(), name: format!("n{id}"), is_voter: true, address }
        };
        let metrics = async |address: IpAddr| match &*address.to_string() {
            "10.0.0.1" => Ok(String::new()),
            "10.0.0.2" => Err(Error::transient("refused")),
            _ => Ok(format!(r#"{}{{key="k",namespace="a",pod="p"}} 9"#, token_holders::METRIC)),
        };
        assert_eq!(uses(&[server(1)], &metrics, "k", 5).await, [""; 0]);
        let expected = [
            "could not ask: the server n2: refused",
            "has used an old token: the pod a/p",
            "could not ask: the server n4: its address is not known",
        ];
        assert_eq!(uses(&[1, 2, 3, 4].map(server), &metrics, "k", 5).await, expected);
    }
}
