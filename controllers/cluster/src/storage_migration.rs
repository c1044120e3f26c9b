//! The storage version migrator: has the apiserver write each object of a resource again, in its present storage version and
//! under its present encryption key.
//!
//! A migration's status holds the revision at which it began. Objects that are newer than that and than their CRD need no write,
//! since our apiserver stores a custom object only in the version that its CRD has at that moment. So a new leader needs nothing
//! else to resume. A migration succeeds only if every older object was accepted, and the CRD's spec has not changed meanwhile.
//!
//! Upstream's apiserver and that of 0.6.0 store the version that they have last heard of. Behind those, each attempt waits until
//! discovery shows the CRD's version and earlier writes have ended, and then patches every object.
//!
//! A full store would refuse the migration's status too, so it pauses and says so before the store is full.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fairlead_api::json;
use fairlead_api::object::{Map, Object, Value};
use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::rest::{self, Api, Client, ListOptions, Patch, Resource};
use fairlead_client::typed::{Lister, resource};
use fairlead_errors::chain;
use fairlead_typed::meta_v1::Condition;
use fairlead_typed::storagemigration_v1beta1::StorageVersionMigration;
use ring::digest::{SHA256, digest};
use tokio::time::sleep;

use crate::Settings;

const CRDS: Resource =
    Resource::cluster("apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition");

/// The API is off by default, so its informer starts only once discovery shows it.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(60);

/// The apiserver's check of the store's quota, and how its failure begins.
const SPACE_CHECK: &str = "/readyz/etcd-space";
const NEARLY_FULL: &str = "the store is nearly full";
/// The check is repeated after so many written bytes, and so often while it fails.
const UNCHECKED_BYTES_MAX: usize = 256 << 10;
const SPACE_INTERVAL: Duration = Duration::from_secs(10);

/// The default of the apiserver's `--request-timeout`, and more than upstream's allows any write.
const WRITE_TIME_MAX: Duration = Duration::from_secs(60);

const IN_PROGRESS: &str = "StorageVersionMigrationInProgress";
const PAUSED: &str = "StoreNearlyFull";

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
    /// The store has too little space, as the message says.
    Paused(String),
    /// The apiserver does not use the CRD's storage version yet.
    Lagging,
    /// The CRD has changed, so objects that were passed may be outdated again.
    Outdated,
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

fn is_paused(migration: &StorageVersionMigration) -> bool {
    migration.status().condition("Running").is_some_and(|condition| condition.reason() == PAUSED)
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
    match client.api(&CRDS).get(&resource.group_resource().to_string()).await {
        Err(error) if error.is_not_found() => Ok(None),
        found => found.map(Some),
    }
}

/// Whether the apiserver's discovery shows the storage version of `crd`.
async fn uses_storage_version(client: &Client, resource: &Resource, crd: &Object) -> Result<bool, rest::Error> {
    let is_set = |version: &Map, name| version.get(name).and_then(Value::as_bool) == Some(true);
    let versions = crd.fields.map("spec").map(|spec| spec.list("versions")).unwrap_or_default();
    let Some(stored) = versions.iter().filter_map(Value::as_map).find(|it| is_set(it, "storage")) else {
        return Ok(false);
    };
    let (group, version) = (&resource.group_version.group, stored.text("name").unwrap_or_default());
    let wanted = digest(&SHA256, format!("{group}/{version}/{}", resource.kind).as_bytes());
    Ok(match client.storage_version_hash(resource).await? {
        Some(hash) => hash == STANDARD.encode(&wanted.as_ref()[..8]),
        // Upstream shows no hash of a version that is not served.
        None => !is_set(stored, "served"),
    })
}

async fn check_space(client: &Client) -> Result<(), rest::Error> {
    client.get_raw(SPACE_CHECK.to_owned(), String::new(), "*/*").await.map(drop)
}

/// Whether each write of the apiserver compares the CRD. Exactly the releases that do so have the check of the quota.
async fn compares_definitions(client: &Client) -> bool {
    check_space(client)
        .await
        .err()
        .is_none_or(|error| error.status().is_some_and(|it| it.message.contains(NEARLY_FULL)))
}

/// Why nothing more should be written. An apiserver that lacks the check, or cannot make it, holds up no migration.
async fn lack_of_space(client: &Client) -> Option<String> {
    let error = check_space(client).await.err()?;
    let message = &error.status()?.message;
    let cause = message[message.find(NEARLY_FULL)?..].lines().next()?;
    Some(format!("{cause}; the migration goes on after a compaction, or with a larger quota"))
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
                let first = ListOptions { limit: 1, ..ListOptions::default() };
                let began = client.api(&offer.resource).metadata().list(&first).await?.resource_version;
                migration.status_mut().set_resource_version(began);
                self.set_condition(migration, "Running", "True", IN_PROGRESS, "");
                // The event for this write brings the key back.
                return Ok(Next::Done);
            }
            (Some(_), _) if is_paused(migration) => match lack_of_space(client).await {
                Some(message) => Outcome::Paused(message),
                None => {
                    self.set_condition(migration, "Running", "True", IN_PROGRESS, "");
                    return Ok(Next::Done);
                }
            },
            (Some(offer), began) => {
                self.rewrite(migration, client, &offer.resource, began.parse().unwrap_or(u64::MAX)).await?
            }
        };
        let (end, reason, message) = match outcome {
            Outcome::Succeeded => ("Succeeded", "StorageVersionMigrationSucceeded", String::new()),
            Outcome::Failed { reason, message } => ("Failed", reason, message),
            Outcome::Paused(message) => {
                self.set_condition(migration, "Running", "True", PAUSED, &message);
                return Ok(Next::After(SPACE_INTERVAL));
            }
            Outcome::Lagging => {
                let message = "the apiserver does not use the storage version of the CustomResourceDefinition yet";
                self.set_condition(migration, "Running", "True", "ApiserverBehind", message);
                return Ok(Next::Retry);
            }
            Outcome::Outdated => return Ok(Next::Retry),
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
        let crd = definition(client, resource).await?;
        let unchecked = if crd.is_some() && !compares_definitions(client).await { crd.as_ref() } else { None };
        let is_lagging = async || match unchecked {
            Some(crd) => uses_storage_version(client, resource, crd).await.map(|uses| !uses),
            None => Ok(false),
        };
        if is_lagging().await? {
            return Ok(Outcome::Lagging);
        }
        if unchecked.is_some() {
            sleep(WRITE_TIME_MAX).await;
        }
        let list = client.api(resource).metadata().list_all(&ListOptions::default()).await?;
        let since = if unchecked.is_some() {
            Some(&*list.resource_version)
        } else {
            crd.as_ref().map(Object::resource_version)
        };
        let began = began.max(since.map_or(0, |revision| revision.parse().unwrap_or(u64::MAX)));
        if let Some(outcome) = self.patch_all(migration, &client.api(resource), &list.items, began).await? {
            return Ok(outcome);
        }
        // The connection may have moved to another apiserver.
        if is_lagging().await? {
            return Ok(Outcome::Lagging);
        }
        let spec_of = |crd: &Object| (crd.uid().to_owned(), crd.generation());
        let is_same = definition(client, resource).await?.as_ref().map(spec_of) == crd.as_ref().map(spec_of);
        Ok(if is_same { Outcome::Succeeded } else { Outcome::Outdated })
    }

    /// Patches the objects that were last written up to `began`. `None` if all of them were accepted.
    async fn patch_all(
        &self,
        migration: &StorageVersionMigration,
        api: &Api,
        objects: &[Object],
        began: u64,
    ) -> Result<Option<Outcome>, rest::Error> {
        let key = Key::of(migration);
        let (mut refused, mut example, mut unchecked_bytes) = (0, None, UNCHECKED_BYTES_MAX);
        for object in objects.iter().filter(|object| !is_written_after(object, began)) {
            if self.migrations.get(&key).is_none_or(|now| now.uid() != migration.uid()) {
                return Ok(Some(Outcome::Abandoned));
            }
            if unchecked_bytes >= UNCHECKED_BYTES_MAX {
                if let Some(message) = lack_of_space(api.client()).await {
                    return Ok(Some(Outcome::Paused(message)));
                }
                unchecked_bytes = 0;
            }
            match api.within(object.namespace()).patch(object.name(), &Patch::Merge(Map::new())).await {
                Ok(written) if is_written_after(&written, began) => {
                    let bytes = json::encode(&written, None).len();
                    unchecked_bytes += bytes;
                    sleep(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND_MAX)).await;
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
        Ok(example.map(|example| {
            let message = format!("{refused} of {} objects were not rewritten, such as {example}", objects.len());
            Outcome::Failed { reason: "WriteRefused", message }
        }))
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
