//! An informer, shared or of metadata only, for every resource that can be listed, watched and deleted.
//!
//! Promises: resources that come with a definition are followed soon after it, and those that go are let go; a group whose
//! server does not answer keeps its informers. Does not: follow events (the kind), which belong to nobody.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::object::Object;
use fairlead_client::cache::{Delta, Informer, InformerOptions, Processor};
use fairlead_client::controller::{Context, Error};
use fairlead_client::rest::discovery::Discovery;
use fairlead_client::rest::{Client, Resource, Selection};
use fairlead_errors::chain;
use fairlead_sync::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Relations;

/// How long after a definition has changed the server is asked what it offers.
const SETTLING_TIME: Duration = Duration::from_secs(1);

/// When it is asked once more, since it may have been too early.
const AGAIN_TIME: Duration = Duration::from_secs(10);

/// When it is asked though nothing has changed that we know of.
const QUIET_TIME: Duration = Duration::from_secs(300);

/// A resource that cannot be listed for so long holds up nobody.
const SYNC_TIME_MAX: Duration = Duration::from_secs(30);

/// Resources whose objects say what else there is.
const DEFINITIONS: [(&str, &str); 2] = [CRDS, ("apiregistration.k8s.io", "apiservices")];
const CRDS: (&str, &str) = ("apiextensions.k8s.io", "customresourcedefinitions");

/// Resources that are not watched.
const IGNORED: [(&str, &str); 2] = [("", "events"), ("events.k8s.io", "events")];

fn is_among(resource: &Resource, names: &[(&str, &str)]) -> bool {
    names.iter().any(|(group, name)| resource.group_version.group == *group && resource.name == *name)
}

struct Monitor {
    informer: Informer,
    /// Whether the graph has been told of its first state.
    told: watch::Receiver<bool>,
    since: Instant,
    stop: CancellationToken,
}

/// All monitors, and the resources of kinds.
pub(super) struct Monitors {
    relations: Relations,
    client: Client,
    state: Mutex<State>,
    /// What the server offers may have changed.
    changed: Arc<Notify>,
    /// Whether the first informers have been started.
    followed: watch::Sender<bool>,
}

#[derive(Default)]
struct State {
    monitors: HashMap<Resource, Monitor>,
    kinds: HashMap<GroupVersionKind, Resource>,
}

/// Of an object only who it is, whose, and how it ends.
fn trim(object: &mut Object) {
    const KEPT: [&str; 7] =
        ["name", "namespace", "uid", "resourceVersion", "deletionTimestamp", "finalizers", "ownerReferences"];
    object.metadata_mut().retain(|field, _| KEPT.contains(&field));
}

impl Monitors {
    pub(super) fn new(relations: Relations, client: Client) -> Monitors {
        Monitors {
            relations,
            client,
            state: Mutex::default(),
            changed: Arc::default(),
            followed: watch::Sender::new(false),
        }
    }

    /// Follows what the server offers until the end of the term.
    pub(super) async fn run(&self, context: &Context) -> Result<(), Error> {
        let mut handlers = Processor::default();
        let mut wait = Duration::ZERO;
        loop {
            let asked_again = tokio::select! {
                biased;
                () = context.shutdown().cancelled() => return Ok(()),
                Err(_) = handlers.join() => return Err(Error::Panicked("garbage_collector")),
                () = self.changed.notified() => false,
                () = tokio::time::sleep(wait) => true,
            };
            let settling = if asked_again { Duration::ZERO } else { SETTLING_TIME };
            let asking = async {
                tokio::time::sleep(settling).await;
                self.client.discover().await
            };
            let Some(found) = context.shutdown().run_until_cancelled(asking).await else { return Ok(()) };
            wait = match found {
                Ok(found) => {
                    self.follow(context, &found, &mut handlers);
                    self.followed.send_replace(true);
                    let all_is_known = found.failures.is_empty() && asked_again;
                    if all_is_known { QUIET_TIME } else { AGAIN_TIME }
                }
                Err(error) => {
                    tracing::warn!(error = chain(&error), "failed to discover the API resources");
                    AGAIN_TIME
                }
            };
        }
    }

    fn follow(&self, context: &Context, found: &Discovery, handlers: &mut Processor) {
        let mut state = self.state.lock();
        let resources = found.offers.iter().map(|offer| (offer.resource.gvk(), offer.resource.clone()));
        // Kinds of a group that does not answer stay known.
        state.kinds.retain(|kind, _| found.failures.iter().any(|(version, _)| version.group == kind.group));
        state.kinds.extend(resources);
        let wanted: Vec<&Resource> = found
            .preferred()
            .filter(|offer| offer.offers(&["delete", "list", "watch"]) && !is_among(&offer.resource, &IGNORED))
            .map(|offer| &offer.resource)
            .collect();
        let is_unknown = |resource: &Resource| {
            found.failures.iter().any(|(version, _)| version.group == resource.group_version.group)
        };
        let gone = state.monitors.extract_if(|resource, _| !wanted.contains(&resource) && !is_unknown(resource));
        for (resource, monitor) in gone {
            tracing::info!(resource = %resource.name, group = %resource.group_version.group, "stopped watching a resource");
            monitor.stop.cancel();
            for object in monitor.informer.lister().list() {
                self.relations.change(|graph| graph.forget(object.uid()));
            }
        }
        for resource in wanted {
            if !state.monitors.contains_key(resource) {
                state.monitors.insert(resource.clone(), self.monitor(context, resource, handlers));
            }
        }
    }

    fn monitor(&self, context: &Context, resource: &Resource, handlers: &mut Processor) -> Monitor {
        let stop = context.shutdown().child_token();
        let options = InformerOptions { selection: Selection::default(), trim };
        // A second watch would have every event decoded twice.
        let shared = context.started_informer(resource);
        let informer = shared.unwrap_or_else(|| {
            context.start(Informer::new(context.client().api(resource).metadata(), options), stop.clone())
        });
        let (changes, relations, known) = (informer.changes(None), self.relations.clone(), Arc::new(resource.clone()));
        let told = changes.synced();
        let offers_changed = is_among(resource, &DEFINITIONS).then(|| Arc::clone(&self.changed));
        handlers.add(changes, move |delta| {
            match delta {
                Delta::Added(object) | Delta::Updated { new: object, .. } => {
                    relations.change(|graph| graph.observe(&known, &object));
                }
                Delta::Deleted { last, .. } => {
                    relations.change(|graph| graph.observe_deletion(&known, last.uid()));
                    if is_among(&known, &[CRDS]) {
                        relations.graph.lock().observe_crd_deletion(last.name());
                    }
                }
            }
            if let Some(changed) = &offers_changed {
                changed.notify_one();
            }
        });
        Monitor { informer, told, since: Instant::now(), stop }
    }

    /// The resource of a kind. If that version is not served, returns another, if any, and repeats discovery.
    pub(super) fn resource(&self, kind: &GroupVersionKind) -> Option<Resource> {
        let state = self.state.lock();
        // An owner reference keeps its version when that is no longer served.
        let is_same = |each: &&Resource| each.group_version.group == kind.group && each.kind == kind.kind;
        let found = state.kinds.get(kind);
        if found.is_none() {
            self.changed.notify_one();
        }
        found.or_else(|| state.kinds.values().filter(is_same).min()).cloned()
    }

    /// Waits until the graph knows all that there was to know at first.
    pub(super) async fn complete(&self) {
        let followed = self.followed.subscribe().wait_for(|followed| *followed).await.map(drop);
        followed.expect("the sender is ours");
        let first: Vec<_> = self.state.lock().monitors.values().map(|each| (each.told.clone(), each.since)).collect();
        for (mut told, since) in first {
            // One that ends meanwhile is waited for no longer, either.
            drop(tokio::time::timeout_at(since + SYNC_TIME_MAX, told.wait_for(|told| *told)).await);
        }
    }

    /// The resources whose first state the graph still lacks.
    pub(super) fn unsynced(&self) -> Vec<Resource> {
        let state = self.state.lock();
        state.monitors.iter().filter(|(_, monitor)| !*monitor.told.borrow()).map(|(it, _)| it.clone()).collect()
    }

    /// Whether the graph knows all that there was to know a moment ago.
    pub(super) fn is_complete(&self) -> bool {
        let state = self.state.lock();
        let is_there = |monitor: &Monitor| *monitor.told.borrow() || monitor.since.elapsed() > SYNC_TIME_MAX;
        !state.monitors.is_empty() && state.monitors.values().all(is_there)
    }
}
