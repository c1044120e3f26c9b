//! The storage version migrator: has the apiserver write each object of a resource again, in its present storage version and
//! under its present encryption key.
//!
//! A migration's status holds the revision at which it began. Objects that are newer have been written since, so a new leader
//! needs nothing else to resume. It succeeds only if every older object was accepted, and the resource's CRD has not changed.

use std::sync::Arc;
use std::time::Duration;

use fairlead_api::json;
use fairlead_api::object::{Map, Object};
use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::rest::{self, Client, ListOptions, Patch, Resource, chain};
use fairlead_client::typed::{Lister, resource};
use fairlead_typed::meta_v1::Condition;
use fairlead_typed::storagemigration_v1beta1::StorageVersionMigration;
use tokio::time::sleep;

use crate::Settings;

const CRDS: Resource =
    Resource::cluster("apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition");

/// The API is off by default, so its informer starts only once discovery shows it.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(60);

/// How long a CRD must be unchanged before a migration begins. By then an apiserver has seen its storage version, or has
/// stopped serving because it cannot follow the store.
const CRD_SETTLE_TIME: Duration = Duration::from_secs(15);

/// The store keeps what a write replaces for up to two compactions, or ten minutes. So a migration adds at most 240 MB.
const BYTES_PER_SECOND_MAX: f64 = 400_000.0;

struct Migrator {
    migrations: Lister<StorageVersionMigration>,
    clock: Clock,
}

enum Outcome {
    Succeeded,
    Failed {
        reason: &'static str,
        message: String,
    },
    /// The migration has been deleted.
    Abandoned,
}

pub(crate) async fn run(context: Context, _: Arc<Settings>) -> Result<(), Error> {
    if context.shutdown().run_until_cancelled(until_served(context.client())).await.is_none() {
        return Ok(());
    }
    // That account may already patch every object. Upstream's own for this controller exists only behind a feature gate.
    let mut controller = context.controller::<Key>("storage_version_migrator", "generic-garbage-collector")?;
    let migrations = controller.watch::<StorageVersionMigration>(|delta, queue| queue.add(delta.key()));
    controller.run(1, Migrator { migrations, clock: context.clock() }).await
}

async fn until_served(client: &Client) {
    let wanted = resource::<StorageVersionMigration>();
    while !client.discover().await.is_ok_and(|found| found.offers.iter().any(|offer| offer.resource == wanted)) {
        sleep(DISCOVERY_INTERVAL).await;
    }
}

fn has_ended(migration: &StorageVersionMigration) -> bool {
    let is_true = |name| migration.status().condition(name).is_some_and(|condition| condition.status() == "True");
    is_true("Succeeded") || is_true("Failed")
}

fn is_written_after(object: &Object, began: u64) -> bool {
    object.resource_version().parse::<u64>().is_ok_and(|revision| revision > began)
}

/// Whether sending the same write again would not help, as when a webhook denies it.
fn is_final(error: &rest::Error) -> bool {
    error.status().is_some_and(|status| matches!(status.code, 400 | 403 | 405 | 413 | 422))
}

/// `None` for a built-in resource.
async fn definition(client: &Client, resource: &Resource) -> Result<Option<Object>, rest::Error> {
    match client.api(&CRDS).metadata().get(&resource.group_resource().to_string()).await {
        Err(error) if error.is_not_found() => Ok(None),
        found => found.map(Some),
    }
}

/// A revision after which every write of the resource has its storage version. `None` while its CRD changes.
async fn starting_revision(client: &Client, resource: &Resource) -> Result<Option<String>, rest::Error> {
    let before = definition(client, resource).await?;
    if before.is_some() {
        sleep(CRD_SETTLE_TIME).await;
    }
    let list = client.api(resource).metadata().list(&ListOptions { limit: 1, ..ListOptions::default() }).await?;
    Ok((definition(client, resource).await? == before).then_some(list.resource_version))
}

impl Reconciler for Migrator {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(migration) = self.migrations.get(key).filter(|it| !has_ended(it)) else { return Ok(Next::Done) };
        let mut updated = migration.to_mut();
        let result = self.advance(&mut updated, writer.client()).await;
        if let Err(error) = &result {
            self.set_condition(&mut updated, "Running", "True", "Retrying", &chain(error));
        }
        writer.patch_status(&*migration, &updated).await?;
        Ok(result?)
    }
}

impl Migrator {
    /// Begins the migration or finishes it, and says so in its status.
    async fn advance(&self, migration: &mut StorageVersionMigration, client: &Client) -> Result<Next, rest::Error> {
        let (discovery, wanted) = (client.discover().await?, migration.spec().resource());
        let offer = discovery.preferred().find(|offer| {
            let resource = &offer.resource;
            resource.group_version.group == wanted.group() && resource.name == wanted.resource()
        });
        let is_unknown = discovery.failures.iter().any(|(version, _)| version.group == wanted.group());
        let outcome = match (offer.filter(|it| it.offers(&["list", "patch"])), migration.status().resource_version()) {
            (None, _) if is_unknown => return Ok(Next::Retry),
            (None, _) => {
                let (name, group) = (wanted.resource(), wanted.group());
                let message = format!("the group {group:?} has no resource {name:?} that can be listed and patched");
                Outcome::Failed { reason: "ResourceNotFound", message }
            }
            (Some(offer), "") => {
                let Some(began) = starting_revision(client, &offer.resource).await? else { return Ok(Next::Retry) };
                migration.status_mut().set_resource_version(began);
                self.set_condition(migration, "Running", "True", "StorageVersionMigrationInProgress", "");
                // The event for this write brings the key back.
                return Ok(Next::Done);
            }
            (Some(offer), began) => {
                self.rewrite(migration, client, &offer.resource, began.parse().unwrap_or(u64::MAX)).await?
            }
        };
        let (end, reason, message) = match outcome {
            Outcome::Succeeded => ("Succeeded", "StorageVersionMigrationSucceeded", String::new()),
            Outcome::Failed { reason, message } => ("Failed", reason, message),
            Outcome::Abandoned => return Ok(Next::Done),
        };
        self.set_condition(migration, "Running", "False", reason, "");
        self.set_condition(migration, end, "True", reason, &message);
        Ok(Next::Done)
    }

    async fn rewrite(
        &self,
        migration: &StorageVersionMigration,
        client: &Client,
        resource: &Resource,
        began: u64,
    ) -> Result<Outcome, rest::Error> {
        let (api, key) = (client.api(resource), Key::of(migration));
        let objects = api.metadata().list_all(&ListOptions::default()).await?.items;
        let (mut refused, mut example) = (0, None);
        for object in objects.iter().filter(|object| !is_written_after(object, began)) {
            if self.migrations.get(&key).is_none_or(|now| now.uid() != migration.uid()) {
                return Ok(Outcome::Abandoned);
            }
            match api.within(object.namespace()).patch(object.name(), &Patch::Merge(Map::new())).await {
                Ok(written) if is_written_after(&written, began) => {
                    sleep(Duration::from_secs_f64(json::encode(&written, None).len() as f64 / BYTES_PER_SECOND_MAX))
                        .await;
                }
                // It was stored in that form already.
                Ok(_) => {}
                Err(error) if error.is_not_found() => {}
                Err(error) if is_final(&error) => {
                    refused += 1;
                    example.get_or_insert_with(|| format!("{}: {}", Key::of(object), chain(&error)));
                }
                Err(error) => return Err(error),
            }
        }
        if let Some(example) = example {
            let message = format!("{refused} of {} objects were not rewritten, such as {example}", objects.len());
            return Ok(Outcome::Failed { reason: "WriteRefused", message });
        }
        if definition(client, resource).await?.is_some_and(|crd| is_written_after(&crd, began)) {
            let message = "the CustomResourceDefinition has changed meanwhile; create another migration".to_owned();
            return Ok(Outcome::Failed { reason: "DefinitionChanged", message });
        }
        Ok(Outcome::Succeeded)
    }

    fn set_condition(&self, of: &mut StorageVersionMigration, name: &str, status: &str, reason: &str, message: &str) {
        let same = of.status().condition(name).filter(|condition| condition.status() == status);
        let since = same.and_then(Condition::last_transition_time).unwrap_or_else(|| self.clock.now());
        // A condition's message has at most 32 KiB, and a webhook's refusal may be longer.
        let message = &message[..message.floor_char_boundary(1024)];
        let condition = Condition::default().with_type(name).with_status(status).with_reason(reason);
        of.status_mut().set_condition(condition.with_message(message).with_last_transition_time(since));
    }
}
