//! Records the deletions of Nodes, by which the apiservers end their certificates.
//!
//! Only a deletion that a watch reports counts. A Node that a restored store lacks was not deleted, and can register again.

use std::convert::Infallible;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_client::rest::{self, Client, DeleteOptions, Event, ListOptions, Selection, Watch};
use fairlead_client::typed::{Api, resource};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{ConfigMap, Node};

use crate::error::{During as _, repeat, retry};
use crate::objects::SYSTEM;

const LABEL: &str = "fairlead.io/deleted-node";
/// The entries of a record: the revision and the Unix time of the deletion, and the ID of the key that was admitted since.
const REVISION: &str = "revision";
const TIME: &str = "time";
const KEY: &str = "key";
/// Longer than the certificates of nodes last by default.
const KEPT_SECONDS_MIN: u64 = 366 * 24 * 3600;
const RECORDED_WITHIN: Duration = Duration::from_secs(60);

fn records(client: &Client) -> Api<ConfigMap> {
    Api::new(client).within(SYSTEM)
}

fn name(node: &str) -> String {
    format!("fairlead-deleted-node.{node}")
}

fn number(record: &ConfigMap, entry: &str) -> i64 {
    record.data().get(entry).and_then(|text| text.parse().ok()).unwrap_or(0)
}

pub(super) async fn read(client: &Client, node: &str) -> std::result::Result<Option<ConfigMap>, rest::Error> {
    records(client).get(&name(node)).await
}

/// Whether no machine has been admitted since the deletion.
pub(super) fn is_vacant(record: &ConfigMap) -> bool {
    record.data().get(KEY).is_none()
}

/// Lets the certificates of `key` register the Node again.
pub(super) async fn admit(client: &Client, mut record: ConfigMap, key: &str) -> std::result::Result<(), rest::Error> {
    record.data_mut().insert(KEY, key);
    records(client).update(&record).await.map(drop)
}

/// Every server sees each deletion, some of them late. The revision tells a later one from a repetition.
async fn record(client: &Client, node: &Object) -> std::result::Result<(), rest::Error> {
    let old = read(client, node.name()).await?;
    if old.as_ref().is_some_and(|old| node.resource_version().parse().is_ok_and(|it: i64| it <= number(old, REVISION)))
    {
        return Ok(());
    }
    let mut record = old.clone().unwrap_or_else(|| ConfigMap::named(SYSTEM, &name(node.name())));
    record.meta_mut().set_labels([(LABEL, "true")]);
    record.set_data([(REVISION, node.resource_version().to_owned()), (TIME, fairlead_pki::unix_time().to_string())]);
    if old.is_some() { records(client).update(&record).await } else { records(client).create(&record).await }.map(drop)
}

/// Deletes the records that have outlived every certificate.
async fn prune(client: &Client, lifetime: Duration) -> std::result::Result<(), rest::Error> {
    let oldest = fairlead_pki::unix_time() - lifetime.as_secs().max(KEPT_SECONDS_MIN).cast_signed();
    let selection = Selection { labels: LABEL.to_owned(), ..Selection::default() };
    for old in records(client).list(&ListOptions { selection, ..ListOptions::default() }).await? {
        if number(&old, TIME) < oldest {
            records(client).delete(old.name(), &DeleteOptions::default()).await?;
        }
    }
    Ok(())
}

/// `lifetime` is that of the nodes' certificates.
pub(super) async fn follow(client: &Client, lifetime: Duration) -> Infallible {
    let nodes = client.api(&resource::<Node>());
    repeat("follow the deletions of Nodes", Duration::from_secs(1), async || {
        let start = nodes.list(&ListOptions { limit: 1, ..ListOptions::default() }).await.during("list the Nodes")?;
        if let Err(error) = prune(client, lifetime).await {
            tracing::warn!(error = rest::chain(&error), "cannot delete old records of deleted Nodes");
        }
        let mut watch = Watch::new(nodes.clone(), Selection::default(), start.resource_version);
        while let Ok(event) = watch.next().await {
            if let Event::Deleted(node) = event
                && let Err(error) = retry("the record of a deleted Node", RECORDED_WITHIN, async || {
                    record(client, &node).await.during("write it")
                })
                .await
            {
                tracing::error!(node = node.name(), %error, "the certificates of a deleted Node stay valid");
            }
        }
        Ok(())
    })
    .await
}
