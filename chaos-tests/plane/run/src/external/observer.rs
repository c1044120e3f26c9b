//! Collects every change of the namespace's ConfigMaps and Leases through the apiserver, in place of a watch of the store.
//!
//! A restarted upstream apiserver answers a resumed watch with 410. The missed changes are then found by lists at exact revisions.
//! Such lists also find the changes that a watch skips. The watches are recorded like the load's, so the checkers report that.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_chaos_tests::external::{Probe, Subject as _};
use fairlead_client::rest::{self, Client, ListOptions, WatchOptions};
use fairlead_errors::chain;
use fairlead_plane_history::{self as history, Change, Content, Event, Facts, Key, lock};
use fairlead_plane_proxy::{decode, digest, stored_content};
use fairlead_task::SpawnBoxed as _;
use futures::FutureExt as _;
use futures::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::audit::{Audit, Skipped, find_skipped};
use super::context::{Context, ELECTION, REQUEST_TIME_MAX};
use crate::Error;
use crate::error::During as _;

/// The observer's name as a client.
pub(super) const OBSERVER: &str = "observer";
/// Changes are compared with lists this often, and this long after they came, so that the responses to their writes are in.
const AUDIT_EVERY: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// The probes change both resources several times a second, so a watch that is silent for this long is opened again.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A change, with the time at which it was seen.
pub(super) type Timed = (u64, Change, Content);

#[derive(Default)]
struct State {
    /// All changes up to this revision are known.
    revision: u64,
    objects: BTreeMap<String, history::Object>,
    changes: Vec<Timed>,
    /// Whether the store has compacted the next changes.
    is_lost: bool,
}

/// Follows one resource.
struct Follower {
    context: Arc<Context>,
    kind: Probe,
    /// Its requests are not recorded.
    api: rest::Api,
    state: Mutex<State>,
    /// Locked after `state`.
    audit: Mutex<Audit>,
    /// Held during a comparison with lists.
    auditing: tokio::sync::Mutex<()>,
}

pub(super) struct Observer {
    followers: Vec<Arc<Follower>>,
    tasks: JoinSet<()>,
}

pub(super) fn revision_of(object: &Object) -> u64 {
    object.resource_version().parse().unwrap_or(0)
}

/// The objects at an exact revision.
pub(super) async fn list_at(api: &rest::Api, namespace: &str, revision: u64) -> Result<Vec<Object>, rest::Error> {
    let (resource, query) = (api.resource(), format!("resourceVersionMatch=Exact&resourceVersion={revision}"));
    let path = resource.path(namespace, "", "");
    let list = decode(&api.client().get_raw(path.clone(), query, "application/json").await?);
    let list =
        list.map_err(|error| rest::Error::Unreadable { method: Default::default(), path, source: error.into() })?;
    let items = list.fields.list("items").iter().filter_map(|item| item.as_map());
    Ok(items.map(|fields| Object { kind: resource.gvk(), fields: fields.clone() }).collect())
}

impl Observer {
    pub(super) async fn start(context: &Arc<Context>) -> Result<Observer, Error> {
        let mut observer = Observer { followers: Vec::new(), tasks: JoinSet::new() };
        let recorded = context.recorded(OBSERVER)?;
        let connection = context.connections.all.iter().find(|it| it.name == OBSERVER);
        let client = connection.map_or(&context.client, |it| &it.client);
        for kind in [Probe::Write, Probe::Renewal] {
            let (api, context) = (context.api(client, kind), Arc::clone(context));
            let (state, audit, auditing) = Default::default();
            let follower = Arc::new(Follower { context, kind, api, state, audit, auditing });
            let (revision, objects) = follower.list().await.during("list the namespace's objects")?;
            follower.adopt(revision, &objects);
            lock(&follower.audit).advance(revision);
            observer.tasks.spawn_boxed(Arc::clone(&follower).run(Some(recorded.clone())));
            observer.tasks.spawn_boxed(Arc::clone(&follower).keep_auditing());
            observer.followers.push(follower);
        }
        Ok(observer)
    }

    /// Waits for all earlier changes and returns them. If some are missing, also returns the revision up to which none is.
    pub(super) async fn finish(mut self, context: &Context, is_serving: bool) -> (Vec<Timed>, Option<u64>) {
        let is_patient = is_serving && !context.stop.is_cancelled();
        let patience = if is_patient { context.schedule.recovery_timeout } else { REQUEST_TIME_MAX };
        // The proxy has shut down, and has ended the recorded watches.
        self.tasks.shutdown().await;
        for follower in self.followers.iter().filter(|it| !lock(&it.state).is_lost) {
            self.tasks.spawn_boxed(Arc::clone(follower).run(None));
        }
        let synced = join_all(self.followers.iter().map(|it| timeout(patience, it.sync()))).await;
        self.tasks.shutdown().await;
        join_all(self.followers.iter().map(|it| timeout(patience, it.audit(it.revision())))).await;
        if synced.iter().any(Result::is_err) {
            context.doubt(format!("the last changes were not delivered within {patience:?}"));
        }
        let states: Vec<State> = self.followers.iter().map(|it| std::mem::take(&mut *lock(&it.state))).collect();
        let horizon = states.iter().map(|it| it.revision).min().filter(|_| synced.iter().any(|it| *it != Ok(true)));
        (states.into_iter().flat_map(|it| it.changes).collect(), horizon)
    }
}

impl Follower {
    fn revision(&self) -> u64 {
        lock(&self.state).revision
    }

    /// Waits until a new write is seen. Returns false if the changes are lost.
    async fn sync(&self) -> bool {
        let mut written = None;
        while !lock(&self.state).is_lost {
            match written {
                Some(revision) if revision <= self.revision() => return true,
                Some(_) => {}
                None => written = self.context.touch(self.api.client(), self.kind).await.ok(),
            }
            sleep(RETRY_AFTER).await;
        }
        false
    }

    async fn keep_auditing(self: Arc<Self>) {
        loop {
            let revision = self.revision();
            sleep(AUDIT_EVERY).await;
            self.audit(revision).await;
        }
    }

    /// Adds the changes up to a revision that the watch has skipped. If lists fail, the next call tries again.
    async fn audit(&self, last: u64) {
        let _auditing = self.auditing.lock().await;
        let first = lock(&self.audit).revision();
        let seen = lock(&self.context.seen).revisions(self.kind).range(first..).copied().collect();
        let list_at = |revision| self.list_at(revision).boxed();
        loop {
            match find_skipped(&self.audit, &seen, last, &list_at).await {
                Ok(Some(skipped)) => self.add(skipped),
                Err(error) if error.is_expired() => return lock(&self.audit).advance(last),
                Ok(None) | Err(_) => return,
            }
        }
    }

    fn add(&self, Skipped { revision, name, object }: Skipped) {
        let (state, resource) = (&mut *lock(&self.state), &self.api.resource().name);
        self.context.show(&format!("a watch has skipped the change of {resource}/{name} at revision {revision}"));
        let current = state.objects.get(&name).cloned();
        self.apply(state, revision, &name, object.as_ref());
        if lock(&self.audit).has_changed_after(revision, &name) {
            state.objects.remove(&name);
            state.objects.extend(current.map(|current| (name, current)));
        }
    }

    /// Watches through `recorded`, or without a record.
    async fn run(self: Arc<Self>, recorded: Option<Client>) {
        loop {
            // Lists also stand in for a watch that is silent or rejected, so that the checkers can report such watches.
            if self.watch(recorded.as_ref()).await.is_none_or(|error| error.status().is_some())
                && let Err(error) = self.search().await
                && error.is_expired()
            {
                lock(&self.state).is_lost = true;
                let (revision, cause) = (self.revision(), chain(&error));
                self.context.doubt(format!("the run stopped early: the changes after {revision} are lost: {cause}"));
                return self.context.stop.cancel();
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Returns the error with which the watch ends, if any.
    async fn watch(&self, recorded: Option<&Client>) -> Option<rest::Error> {
        if recorded.is_none() {
            self.context.rate.take().await;
        }
        let api = self.context.api(recorded.unwrap_or(self.api.client()), self.kind);
        let options = WatchOptions { after: self.revision().to_string(), ..WatchOptions::default() };
        let mut events = match timeout(SILENCE_MAX, api.watch(&options)).await.ok()? {
            Ok(events) => events,
            Err(error) => return Some(error),
        };
        loop {
            let (object, is_deleted) = match timeout(SILENCE_MAX, events.next()).await.ok()?? {
                Ok(rest::Event::Added(object) | rest::Event::Modified(object)) => (object, false),
                Ok(rest::Event::Deleted(object)) => (object, true),
                Ok(rest::Event::Bookmark { .. }) => continue,
                Err(error) => return Some(error),
            };
            let (state, revision) = (&mut *lock(&self.state), revision_of(&object));
            if revision <= state.revision {
                let failure = format!("a watch delivered revision {revision} after {}", state.revision);
                self.context.recorder.record(Event::Failure(failure));
                return None;
            }
            self.apply(state, revision, object.name(), (!is_deleted).then_some(&object));
            state.revision = revision;
        }
    }

    fn apply(&self, state: &mut State, revision: u64, name: &str, new: Option<&Object>) {
        let key = Key::new(self.api.resource().name.to_string(), &self.context.namespace, name);
        let object = history::Object { key, ..new.map(digest).unwrap_or_default() };
        lock(&self.audit).note(revision, name, new);
        let old = state.objects.remove(name);
        state.objects.extend(new.map(|_| (name.to_owned(), object.clone())));
        if let Facts::Lease(lease) = &object.facts
            && name == ELECTION
            && !lease.holder.is_empty()
            && old.is_none_or(|old| old.facts != object.facts)
        {
            self.context.show(&format!("the leader is {:?} in epoch {}", lease.holder, lease.transitions));
        }
        let change = Change { revision, deleted: new.is_none(), object };
        state.changes.push((self.context.recorder.now(), change, new.map(stored_content).unwrap_or_default()));
    }

    /// Moves to the state at a revision. Whatever it lacks was deleted by that very revision.
    fn adopt(&self, revision: u64, objects: &[Object]) {
        let state = &mut *lock(&self.state);
        let gone = state.objects.keys().filter(|name| objects.iter().all(|it| it.name() != *name));
        for name in Vec::from_iter(gone.cloned()) {
            self.apply(state, revision, &name, None);
        }
        let known = std::mem::replace(&mut state.revision, revision);
        for object in objects.iter().filter(|it| revision_of(it) > known) {
            self.apply(state, revision_of(object), object.name(), Some(object));
        }
    }

    /// Catches up by bisecting the revisions since the last known one.
    ///
    /// Equal states could hide an object that came and went. So the revisions that the load has seen in responses and
    /// events are visited too.
    async fn search(&self) -> Result<(), rest::Error> {
        // The search would put a deletion that was skipped earlier at the wrong revision.
        self.audit(self.revision()).await;
        let mut pending = vec![self.list().await?];
        while let Some((revision, objects)) = pending.pop_if(|(revision, _)| *revision > self.revision()) {
            let (known, count) = {
                let state = lock(&self.state);
                (state.revision, state.objects.len())
            };
            let seen = lock(&self.context.seen).revisions(self.kind).range(known + 1..revision).next().copied();
            let written = objects.iter().map(revision_of).filter(|&it| it > known).min().map(|it| it.min(revision - 1));
            let deleted = (objects.len() != count).then(|| known.midpoint(revision));
            match seen.or(written).or(deleted).filter(|&earlier| earlier > known) {
                Some(earlier) => pending.extend([(revision, objects), (earlier, self.list_at(earlier).await?)]),
                None => self.adopt(revision, &objects),
            }
        }
        Ok(())
    }

    async fn list(&self) -> Result<(u64, Vec<Object>), rest::Error> {
        self.context.rate.take().await;
        let list = self.api.list(&ListOptions::default()).await?;
        Ok((list.resource_version.parse().unwrap_or(0), list.items))
    }

    async fn list_at(&self, revision: u64) -> Result<Vec<Object>, rest::Error> {
        self.context.rate.take().await;
        list_at(&self.api, &self.context.namespace, revision).await
    }
}
