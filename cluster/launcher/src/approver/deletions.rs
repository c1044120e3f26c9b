//! The records of deleted Nodes, which the apiservers write: admits a machine for such a name again, and deletes old records.

use std::convert::Infallible;
use std::time::Duration;

use fairlead_client::rest::{self, Client, DeleteOptions, ListOptions, Selection};
use fairlead_client::typed::Api;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::ConfigMap;
use fairlead_typed::well_known::{NODE_KEY, NodeDeletion};

use crate::error::{During as _, repeat};
use crate::objects::SYSTEM;

/// Longer than the certificates of nodes last by default.
const KEPT_SECONDS_MIN: u64 = 366 * 24 * 3600;
const PRUNE_INTERVAL: Duration = Duration::from_secs(3600);

fn records(client: &Client) -> Api<ConfigMap> {
    Api::new(client).within(SYSTEM)
}

pub(super) async fn read(client: &Client, node: &str) -> Result<Option<ConfigMap>, rest::Error> {
    records(client).get(&NodeDeletion::name(node)).await
}

/// Whether the key belonged to a Node of this name that was deleted.
pub(super) fn revokes(record: &ConfigMap, key: &str) -> bool {
    record.annotation(NODE_KEY).is_some_and(|keys| keys.split_whitespace().any(|each| each == key))
}

/// Lets the certificates of `key` register the Node again.
pub(super) async fn admit(client: &Client, mut record: ConfigMap, key: String) -> Result<(), rest::Error> {
    NodeDeletion { key: Some(key), ..NodeDeletion::read(&record) }.write(&mut record);
    records(client).update(&record).await.map(drop)
}

/// Whether a record has outlived every certificate. One without a readable time has not.
fn is_outlived(record: &ConfigMap, lifetime: Duration, now: i64) -> bool {
    let oldest = now - lifetime.as_secs().max(KEPT_SECONDS_MIN).cast_signed();
    NodeDeletion::read(record).time.is_some_and(|time| time < oldest)
}

async fn prune(client: &Client, lifetime: Duration) -> Result<(), rest::Error> {
    let selection = Selection { labels: NodeDeletion::LABEL.to_owned(), ..Selection::default() };
    for old in records(client).list(&ListOptions { selection, ..ListOptions::default() }).await? {
        if is_outlived(&old, lifetime, fairlead_pki::unix_time()) {
            // It may record a new deletion by now.
            let unchanged =
                DeleteOptions { resource_version: old.resource_version().to_owned(), ..DeleteOptions::default() };
            records(client).delete(old.name(), &unchanged).await?;
        }
    }
    Ok(())
}

/// `lifetime` is that of the nodes' certificates.
pub(super) async fn keep_pruning(client: &Client, lifetime: Duration) -> Infallible {
    repeat("delete old records of deleted Nodes", PRUNE_INTERVAL, async || {
        prune(client, lifetime).await.during("list and delete them")
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_record_that_is_known_to_be_old_is_pruned() {
        const YEAR: i64 = 365 * 24 * 3600;
        for (time, years, expected) in [
            (Some("0"), 1, true),
            (Some("0"), 3, false),
            (Some("63072000"), 1, false),
            (Some("yesterday"), 1, false),
            (None, 1, false),
        ] {
            let mut record = ConfigMap::default();
            record.set_data(time.map(|time| ("time", time)));
            let lifetime = Duration::from_secs(years * YEAR.unsigned_abs());
            assert_eq!(is_outlived(&record, lifetime, 2 * YEAR), expected, "{time:?}, {years}");
        }
    }
}
