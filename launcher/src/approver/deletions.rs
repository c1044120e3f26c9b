//! Records the deletions of Nodes, by which the apiservers end their certificates.
//!
//! Only a deletion that a watch reports counts. A Node that a restored store lacks was not deleted, and can register again.

use std::convert::Infallible;
use std::time::Duration;

use fairlead_client::rest::{self, Client, DeleteOptions, Event, ListOptions, Selection, Watch};
use fairlead_client::typed::{Api, resource};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{ConfigMap, Node};

use crate::error::{During as _, Result, repeat, retry};
use crate::objects::SYSTEM;

const LABEL: &str = "fairlead.io/deleted-node";
/// Longer than the certificates of nodes last by default.
const KEPT_SECONDS_MIN: u64 = 366 * 24 * 3600;
const RECORDED_WITHIN: Duration = Duration::from_secs(60);

fn records(client: &Client) -> Api<ConfigMap> {
    Api::new(client).within(SYSTEM)
}

fn name(node: &str) -> String {
    format!("fairlead-deleted-node.{node}")
}

pub(super) async fn is_recorded(client: &Client, node: &str) -> std::result::Result<bool, rest::Error> {
    Ok(records(client).get(&name(node)).await?.is_some())
}

/// Lets certificates for this name count again.
pub(super) async fn forget(client: &Client, node: &str) -> std::result::Result<(), rest::Error> {
    let deleted = records(client).delete(&name(node), &DeleteOptions::default()).await;
    deleted.or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })
}

async fn record(client: &Client, node: &str) -> Result<()> {
    let mut record = ConfigMap::named(SYSTEM, &name(node));
    record.meta_mut().set_labels([(LABEL, "true")]);
    match records(client).create(&record).await {
        Err(error) if error.is_already_exists() => Ok(()),
        created => created.map(drop).during(format_args!("create the ConfigMap {}", record.name())),
    }
}

/// Deletes the records that have outlived every certificate.
async fn prune(client: &Client, lifetime: Duration) -> std::result::Result<(), rest::Error> {
    let oldest = fairlead_pki::unix_time() - lifetime.as_secs().max(KEPT_SECONDS_MIN).cast_signed();
    let selection = Selection { labels: LABEL.to_owned(), ..Selection::default() };
    for old in records(client).list(&ListOptions { selection, ..ListOptions::default() }).await? {
        if old.meta().creation_timestamp().is_some_and(|created| created.seconds < oldest) {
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
                && let Err(error) =
                    retry("the record of a deleted Node", RECORDED_WITHIN, async || record(client, node.name()).await)
                        .await
            {
                tracing::error!(node = node.name(), %error, "the certificates of a deleted Node stay valid");
            }
        }
        Ok(())
    })
    .await
}
