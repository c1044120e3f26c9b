//! One look at an object: ask the API who it is and whether its owners are there, then do what the plan says.

use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_api::status::Reason;
use fairlead_client::controller::{Error, Next, Reconciler, Writer};
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::planted::{self, Bug};
use fairlead_client::recent::Recent;
use fairlead_client::rest::{Api, Client, ListOptions};
use fairlead_sync::Mutex;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::Relations;
use super::graph::{Ending, FOREGROUND, Node, ORPHAN, Uid};
use super::monitors::Monitors;
use super::plan::{Action, Dependents, Fate, plan, without_finalizer, without_owners};
use crate::owner::Owner;

/// Owners that are remembered to be gone; a uid never comes back.
const GONE_MAX: usize = 500;

/// How long to wait for a graph that is not complete.
const INCOMPLETE_WAIT: Duration = Duration::from_secs(1);

/// Dependents of one owner that are changed at the same time.
const DEPENDENTS_AT_ONCE: usize = 8;

/// Looks at objects.
pub(super) struct Collector {
    client: Client,
    relations: Relations,
    monitors: Arc<Monitors>,
    /// Owners that are gone, as references in a namespace name them.
    gone: Mutex<Recent<(String, Owner), ()>>,
    recorder: Recorder,
}

impl Reconciler for Collector {
    type Key = Uid;

    async fn reconcile(&self, uid: &Uid, _: &Writer) -> Result<Next, Error> {
        let known = {
            let graph = self.relations.graph.lock();
            let node = graph.node(uid).cloned();
            node.map(|node| (node.owners.iter().all(|owner| graph.is_settled(&node, owner)), node))
        };
        let Some((is_settled, node)) = known else { return Ok(Next::Done) };
        match node.ending {
            Some(Ending::Alone) => Ok(Next::Done),
            Some(_) if !self.monitors.is_complete() => Ok(Next::After(INCOMPLETE_WAIT)),
            Some(Ending::Last) => self.end_last(uid, &node).await,
            Some(Ending::Forgotten) if self.may_have_unseen_dependents(uid, &node).await => Ok(Next::Retry),
            Some(Ending::Forgotten) => self.end_forgotten(uid, &node).await,
            None if is_settled => Ok(Next::Done),
            None => self.collect(uid, &node).await,
        }
    }
}

impl Collector {
    pub(super) fn new(client: Client, relations: Relations, monitors: Arc<Monitors>, recorder: Recorder) -> Collector {
        Collector { client, relations, monitors, gone: Mutex::new(Recent::new(GONE_MAX)), recorder }
    }

    fn api(&self, node: &Node) -> Api {
        self.client.api(&node.resource).within(node.key.namespace()).metadata()
    }

    /// The object as it is now; `None` when it is gone, and then the graph knows it too.
    async fn live(&self, uid: &str, node: &Node) -> Result<Option<Object>, Error> {
        match self.api(node).get(node.key.name()).await {
            Ok(object) if object.uid() == uid => return Ok(Some(object)),
            Ok(_) => {}
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error.into()),
        }
        self.relations.change(|graph| graph.forget(uid));
        Ok(None)
    }

    async fn perform(&self, uid: &str, node: &Node, action: Action) -> Result<(), Error> {
        let (api, name) = (self.api(node), node.key.name());
        let done = match action {
            Action::Patch(patch) => api.patch(name, &patch).await.map(drop),
            Action::Delete(options) => {
                let Node { resource, key, .. } = node;
                tracing::info!(resource = %resource.name, object = %key, propagation = ?options.propagation, "deleting an object whose owners no longer exist");
                api.delete_unread(name, &options).await
            }
        };
        match done {
            Err(error) if error.is_not_found() => {
                self.relations.change(|graph| graph.forget(uid));
                Ok(())
            }
            done => Ok(done?),
        }
    }

    /// An object with an owner that we do not know to be there.
    async fn collect(&self, uid: &Uid, node: &Node) -> Result<Next, Error> {
        let Some(object) = self.live(uid, node).await? else { return Ok(Next::Done) };
        let mut owners = Vec::new();
        for owner in Owner::all(&object) {
            let Some(fate) = self.fate(&object, &owner).await? else { return Ok(Next::Done) };
            if fate == Fate::Gone {
                self.warn_of_stranger(&object, &owner);
            }
            owners.push((owner, fate));
        }
        let (dependents, unseen) = {
            let graph = self.relations.graph.lock();
            let mut dependents = Dependents::default();
            for (_, dependent) in graph.dependents(uid) {
                dependents.any = true;
                dependents.any_waits |= dependent.ending == Some(Ending::Last);
            }
            let is_unseen = |(owner, fate): &(Owner, Fate)| *fate == Fate::Stays && graph.node(&owner.uid).is_none();
            (dependents, owners.iter().any(is_unseen))
        };
        for action in plan(&object, &owners, dependents) {
            self.perform(uid, node, action).await?;
        }
        // Nobody would tell us of the end of an owner that its informer has never seen.
        Ok(if unseen { Next::Retry } else { Next::Done })
    }

    /// An owner that is there, but in another namespace, is a mistake that somebody should hear of.
    fn warn_of_stranger(&self, object: &Object, owner: &Owner) {
        let namespace = object.namespace();
        let elsewhere = |node: &Node| !node.key.namespace().is_empty() && node.key.namespace() != namespace;
        if self.relations.graph.lock().node(&owner.uid).is_some_and(elsewhere) {
            let Owner { api_version, kind, name, uid, .. } = owner;
            let who = format!("[{api_version}/{kind}, namespace: {namespace}, name: {name}, uid: {uid}]");
            let message = format!("ownerRef {who} does not exist in namespace {namespace:?}");
            self.recorder.record(object, Severity::Warning, "OwnerRefInvalidNamespace", message);
        }
    }

    /// What the API says of an owner. `None` when the reference means nothing.
    async fn fate(&self, object: &Object, owner: &Owner) -> Result<Option<Fate>, Error> {
        let remembered = (object.namespace().to_owned(), owner.clone());
        if self.gone.lock().get(&remembered).is_some() {
            return Ok(Some(Fate::Gone));
        }
        if planted::is(Bug::OwnerJudgedByCache) && self.relations.graph.lock().node(&owner.uid).is_none() {
            return Ok(Some(Fate::Gone));
        }
        let kind = owner.group_version().kind(owner.kind.clone());
        // An owner whose kind is not served may still exist, or be restored later.
        let unserved = || match self.relations.graph.lock().is_deleted(owner, object.namespace()) {
            true => Ok(Some(Fate::Gone)),
            false => Err(Error::Other(format!("the server has no resource for an owner of kind {kind}"))),
        };
        let Some(resource) = self.monitors.resource(&kind) else { return unserved() };
        if resource.namespaced && object.namespace().is_empty() {
            tracing::warn!(
                object = object.name(),
                owner = owner.name,
                "a cluster-scoped object cannot have a namespaced owner"
            );
            return Ok(None);
        }
        let api = self.client.api(&resource).within(object.namespace()).metadata();
        let fate = match api.get(&owner.name).await {
            Ok(there) if there.uid() != owner.uid => Fate::Gone,
            Ok(there) => {
                let waits = there.deletion_timestamp().is_some() && there.finalizers().any(|each| each == FOREGROUND);
                if waits { Fate::Waits } else { Fate::Stays }
            }
            // A 404 that names no object is about the resource.
            Err(error) if error.is_not_found() => match error.status().and_then(|status| status.details.as_ref()) {
                Some(details) if !details.name.is_empty() => Fate::Gone,
                _ => return unserved(),
            },
            Err(error) => return Err(error.into()),
        };
        if fate == Fate::Gone {
            // Upstream never resolves such a reference, so objects that are in use can have outlived their owner by years.
            if resource.gvk() != kind {
                return unserved();
            }
            self.gone.lock().entry(remembered, || ());
        }
        Ok(Some(fate))
    }

    /// An object that ends after its dependents: lets it go when none is left that it waits for.
    async fn end_last(&self, uid: &Uid, node: &Node) -> Result<Next, Error> {
        let blocking: Vec<(Uid, Option<Ending>)> = {
            let graph = self.relations.graph.lock();
            let blocks = |node: &Node| node.owners.iter().any(|owner| *owner.uid == **uid && owner.blocks);
            let blocking = graph.dependents(uid).filter(|(_, dependent)| blocks(dependent));
            blocking.map(|(uid, dependent)| (Arc::clone(uid), dependent.ending)).collect()
        };
        if blocking.is_empty() {
            return self.let_go(uid, node, FOREGROUND).await;
        }
        // Those that wait themselves are looked at when theirs end.
        let to_do = blocking.into_iter().filter(|(_, ending)| *ending != Some(Ending::Last));
        to_do.for_each(|(uid, _)| self.relations.queue.add(uid));
        Ok(Next::Done)
    }

    /// Whether a resource that is still loading may hold a dependent. One that cannot be listed at all holds up nobody.
    async fn may_have_unseen_dependents(&self, uid: &Uid, node: &Node) -> bool {
        for resource in self.monitors.unsynced() {
            let api = self.client.api(&resource).within(node.key.namespace()).metadata();
            let may_have = match api.list_all(&ListOptions::default()).await {
                Ok(list) => list.items.iter().flat_map(Owner::all).any(|owner| *owner.uid == **uid),
                Err(error) => {
                    matches!(error.reason(), Some(Reason::TooManyRequests | Reason::Timeout | Reason::ServerTimeout))
                        || error.status().is_none()
                }
            };
            if may_have {
                return true;
            }
        }
        false
    }

    /// An object whose dependents live on: takes it out of them, and lets it go.
    async fn end_forgotten(&self, uid: &Uid, node: &Node) -> Result<Next, Error> {
        let dependents: Vec<(Uid, Node)> = {
            let graph = self.relations.graph.lock();
            graph.dependents(uid).map(|(uid, dependent)| (Arc::clone(uid), dependent.clone())).collect()
        };
        let forgetting = stream::iter(dependents).map(|(dependent, node)| async move {
            let Some(object) = self.live(&dependent, &node).await? else { return Ok::<_, Error>(()) };
            let patch = without_owners(&object, |owner| *owner.uid == **uid);
            self.perform(&dependent, &node, Action::Patch(patch)).await
        });
        forgetting.buffer_unordered(DEPENDENTS_AT_ONCE).try_collect::<()>().await?;
        self.let_go(uid, node, ORPHAN).await
    }

    async fn let_go(&self, uid: &Uid, node: &Node, finalizer: &str) -> Result<Next, Error> {
        if let Some(object) = self.live(uid, node).await?
            && let Some(patch) = without_finalizer(&object, finalizer)
        {
            self.perform(uid, node, Action::Patch(patch)).await?;
        }
        Ok(Next::Done)
    }
}
