//! Custom resources, live: definitions are followed, and what they define is served from then on, without a restart.
//!
//! ```text
//! customresourcedefinitions ─▶ Definitions ─▶ status: names accepted, established
//!                                  │     ╰──▶ Stores::publish, Stores::forget
//!                                  ╰─ deleted ─▶ its objects go first, then the finalizer
//! ```
//! Promises: each apiserver on a store may run this; what one has done, the others find done.
//! Does not: judge objects or definitions ([`fairlead_crd`]).
//! Source: apiextensions-apiserver `pkg/controller/{status,establish,finalizer}`, `pkg/apiserver/customresource_handler.go`.

mod appearing;
mod ending;
mod model;
mod webhook;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Object, Value};
use fairlead_api::status::{Reason, Status};
use fairlead_crd::{Definition, is_true, life};
use fairlead_task::SpawnBoxed as _;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::done::Done;
use crate::objects::{Change, Objects};
use crate::registry::storage_version::StorageVersion;
use crate::registry::{Defined, Stores};
use model::Resources;
use webhook::Webhook;

pub use appearing::appears;

const DEFINITIONS: GroupResource = GroupResource::of("apiextensions.k8s.io", "customresourcedefinitions");

/// After which pause a write that failed is tried again.
const PAUSE: Duration = Duration::from_secs(1);

/// A definition, and what is served of it.
#[derive(Debug)]
struct Known {
    object: Arc<Object>,
    serving: Option<Serving>,
}

/// What is served, and as which state of the definition had it.
#[derive(Debug)]
struct Serving {
    object: Arc<Object>,
    resources: Arc<Resources>,
}

/// Serves what is defined. A task: run it.
#[derive(Debug)]
pub struct Definitions {
    stores: Arc<Stores>,
    /// Told once all that was defined before the start is served.
    served: Option<Done>,
    known: BTreeMap<String, Known>,
    /// Definitions whose objects are being deleted, by uid.
    endings: JoinSet<(String, Result<(), Status>)>,
    ending: HashMap<String, AbortHandle>,
    /// Definitions of which something could not be written.
    again: BTreeSet<String>,
}

fn resource_of(definition: &Object) -> GroupResource {
    // The name is the plural and the group.
    let (plural, group) = definition.name().split_once('.').unwrap_or((definition.name(), ""));
    GroupResource { group: group.to_owned().into(), resource: plural.to_owned().into() }
}

/// What decides how objects are served.
fn nature(definition: &Object) -> [Option<&Value>; 2] {
    let status = definition.fields.get("status");
    [definition.fields.get("spec"), status.and_then(|status| status.at(&["acceptedNames"]))]
}

/// Whether a CRD has only a new CA for its conversion webhook. Its cache, conversions and watches then stay.
fn has_only_new_ca(old: &Object, new: &Object) -> bool {
    let [old, new] = [old, new].map(|definition| {
        let mut definition = definition.clone();
        // CRDs are stored as v1beta1, which has no generated type.
        definition.fields.map_entry("spec").map_entry("conversion").map_entry("webhookClientConfig").remove("caBundle");
        definition
    });
    nature(&old) == nature(&new)
}

impl Definitions {
    /// For the definitions that `stores` hold; `served` hears when all of them have been seen.
    pub fn new(stores: Arc<Stores>, served: Option<Done>) -> Definitions {
        Definitions {
            stores,
            served,
            known: BTreeMap::new(),
            endings: JoinSet::new(),
            ending: HashMap::new(),
            again: BTreeSet::new(),
        }
    }

    /// Runs until `shutdown`.
    #[fairlead_task::compiled_once]
    pub async fn run(mut self, shutdown: CancellationToken) {
        let mut definitions = self.stores.follow(&DEFINITIONS);
        let mut retry = Instant::now();
        loop {
            let names = tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                change = definitions.next() => self.note(change),
                Some(ended) = self.endings.join_next() => self.ended(ended.ok()),
                () = sleep_until(retry), if !self.again.is_empty() => std::mem::take(&mut self.again),
            };
            for name in names {
                self.settle(&name).await;
            }
            if let Some(served) = self.served.take() {
                served.tell();
            }
            if !self.again.is_empty() && retry <= Instant::now() {
                retry = Instant::now() + PAUSE;
            }
        }
        self.endings.shutdown().await;
    }

    /// Takes a change in; returns the definitions to look at.
    fn note(&mut self, change: Change) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        match change {
            Change::All(all) => {
                let there: BTreeSet<_> = all.iter().map(|object| object.name().to_owned()).collect();
                // A CRD may have been deleted and created again since the last event.
                let uids: BTreeSet<_> = all.iter().map(|object| object.uid()).collect();
                let gone = self.known.iter().filter(|(_, known)| !uids.contains(known.object.uid()));
                let gone: Vec<_> = gone.map(|(name, _)| name.clone()).collect();
                gone.iter().for_each(|name| self.forget(name));
                names = there;
                for object in all {
                    // A consistent list is current even where its resource versions are lower, as after a restore.
                    if let Some(known) = self.known.get_mut(object.name()) {
                        known.object = Arc::clone(&object);
                    }
                    self.know(object);
                }
            }
            Change::Set(object) => {
                names.insert(object.name().to_owned());
                self.know(object);
            }
            Change::Gone(object) => self.forget(object.name()),
        }
        // Whoever has waited for a name may have it now.
        let waits = |known: &&Known| !is_true(&known.object, "NamesAccepted");
        names.extend(self.known.values().filter(waits).map(|known| known.object.name().to_owned()));
        names
    }

    fn know(&mut self, object: Arc<Object>) {
        let revision = |object: &Object| object.resource_version().parse::<u64>().unwrap_or_default();
        match self.known.get_mut(object.name()) {
            None => drop(self.known.insert(object.name().to_owned(), Known { object, serving: None })),
            // What we have written ourselves comes back later.
            Some(known) if revision(&known.object) > revision(&object) => {}
            Some(known) => known.object = object,
        }
    }

    fn forget(&mut self, name: &str) {
        let Some(known) = self.known.remove(name) else { return };
        // After a forced deletion the cleanup still runs, and must not reach the objects of the next CRD of this name.
        if let Some(cleanup) = self.ending.remove(known.object.uid()) {
            cleanup.abort();
        }
        if known.serving.is_some() {
            self.stores.forget(&resource_of(&known.object));
        }
    }

    /// The objects of a definition are gone, or could not be deleted.
    fn ended(&mut self, ended: Option<(String, Result<(), Status>)>) -> BTreeSet<String> {
        let Some((uid, result)) = ended else { return BTreeSet::new() };
        self.ending.remove(&uid);
        if let Err(status) = result {
            let name = self.known.iter().find(|(_, known)| known.object.uid() == uid).map(|(name, _)| name.clone());
            tracing::warn!(
                name,
                error = status.message,
                "failed to delete the custom resources of a terminating CRD; retrying"
            );
            self.again.extend(name);
        }
        BTreeSet::new()
    }

    /// Brings the status of a definition, and what is served, to what it says.
    async fn settle(&mut self, name: &str) {
        let Some(known) = self.known.get(name) else { return };
        let object = Arc::clone(&known.object);
        self.serve(&object).await;
        if object.deletion_timestamp().is_some() {
            self.end(&object);
            return;
        }
        let others = self.known.values().map(|known| &*known.object).filter(|other| other.name() != name);
        let Some(next) = life::next(&object, others, self.stores.world().now()) else { return };
        // Whoever reads that it is established finds it served.
        let next = Arc::new(next);
        self.serve(&next).await;
        match self.stores.update(&DEFINITIONS, "status", Arc::unwrap_or_clone(next)).await {
            Ok(written) => self.know(written),
            // We hear of what somebody else has done.
            Err(status) if matches!(status.reason, Some(Reason::NotFound | Reason::Conflict)) => {}
            Err(status) => {
                tracing::warn!(name, error = status.message, "failed to update a CRD's status; retrying");
                self.again.insert(name.to_owned());
            }
        }
    }

    async fn serve(&mut self, object: &Arc<Object>) {
        let Some(known) = self.known.get_mut(object.name()) else { return };
        let is_ending = is_true(object, "Terminating");
        let resource = resource_of(object);
        if let Some(serving) = &known.serving {
            if is_ending {
                serving.resources.end();
                self.stores.resources().define(serving.resources.served());
                return;
            }
            if nature(&serving.object) == nature(object) {
                return;
            }
        }
        let tables = self.stores.resources().tables();
        let is_builtin = tables.iter().any(|each| each.ty.is_some() && each.resource.group_resource() == resource);
        if is_builtin || !is_true(object, "Established") {
            return;
        }
        let read = Arc::clone(object);
        // Large ones have thousands of fields and hundreds of rules.
        let definition = fairlead_task::spawn_blocking(move || Definition::new(&read)).await;
        let Ok(Some(definition)) = definition else {
            tracing::error!(name = object.name(), "cannot serve a CRD");
            return;
        };
        let webhook = definition.webhook.clone().map(|webhook| Webhook::new(&self.stores, webhook));
        if let Some(serving) = known.serving.as_mut().filter(|serving| has_only_new_ca(&serving.object, object)) {
            webhook.into_iter().for_each(|webhook| serving.resources.reconnect(webhook));
            serving.object = Arc::clone(object);
            return;
        }
        let resources = Arc::new(Resources::new(definition, webhook));
        if is_ending {
            resources.end();
        }
        let mut defined = Defined::new(Arc::clone(&resources) as _, resources.served(), Some(resources.stored()));
        defined.storage_version = StorageVersion::of(&self.stores, &DEFINITIONS, object).ok().map(Arc::new);
        self.stores.publish(&resource, defined);
        known.serving = Some(Serving { object: Arc::clone(object), resources });
    }

    /// Begins to delete the objects of a definition, unless that is under way.
    fn end(&mut self, definition: &Arc<Object>) {
        let is_held = definition.finalizers().any(|finalizer| finalizer == life::CLEANUP);
        if !is_held || self.ending.contains_key(definition.uid()) {
            return;
        }
        let is_served = self.known.get(definition.name()).is_some_and(|known| known.serving.is_some());
        let (stores, definition) = (Arc::clone(&self.stores), Arc::clone(definition));
        let uid = definition.uid().to_owned();
        let cleanup = self.endings.spawn_boxed(async move {
            let result = ending::end(&stores, &definition, is_served).await;
            (definition.uid().to_owned(), result)
        });
        self.ending.insert(uid, cleanup);
    }
}
