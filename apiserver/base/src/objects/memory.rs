//! Objects in memory, for tests of the rooms that use them. Keeps the contract of [`Objects`], and runs no strategy.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::status::Status;
use fairlead_sync::Mutex;
use tokio::sync::broadcast;

use super::{Change, Follower, Objects};

/// Changes that a follower may be behind before it hears all again.
const CHANGES_MAX: usize = 1_000;

type Place = (GroupResource, String, String);

#[derive(Debug)]
struct State {
    objects: BTreeMap<(String, String, String, String), Arc<Object>>,
    revision: u64,
}

/// Some objects.
#[derive(Clone, Debug)]
pub struct Memory {
    state: Arc<Mutex<State>>,
    changes: broadcast::Sender<(GroupResource, Change)>,
}

impl Default for Memory {
    fn default() -> Self {
        let state = State { objects: BTreeMap::new(), revision: 0 };
        Memory { state: Arc::new(Mutex::new(state)), changes: broadcast::channel(CHANGES_MAX).0 }
    }
}

fn key((resource, namespace, name): &Place) -> (String, String, String, String) {
    (resource.group.to_string(), resource.resource.to_string(), namespace.clone(), name.clone())
}

impl Memory {
    fn put(&self, state: &mut State, place: &Place, mut object: Object) -> Arc<Object> {
        state.revision += 1;
        object.set_resource_version(&state.revision.to_string());
        if object.uid().is_empty() {
            object.set_uid(&format!("uid-{}", state.revision));
        }
        let object = Arc::new(object);
        state.objects.insert(key(place), Arc::clone(&object));
        // Nobody need follow.
        drop(self.changes.send((place.0.clone(), Change::Set(Arc::clone(&object)))));
        object
    }

    fn all(&self, resource: &GroupResource, namespace: &str) -> Vec<Arc<Object>> {
        let state = self.state.lock();
        let of = |(group, name, within, _): &(String, String, String, String)| {
            *group == resource.group && *name == resource.resource && (namespace.is_empty() || within == namespace)
        };
        state.objects.iter().filter(|(key, _)| of(key)).map(|(_, object)| Arc::clone(object)).collect()
    }
}

fn place(resource: &GroupResource, object: &Object) -> Place {
    (resource.clone(), object.namespace().to_owned(), object.name().to_owned())
}

#[async_trait]
impl Objects for Memory {
    async fn get(&self, resource: &GroupResource, namespace: &str, name: &str) -> Result<Option<Arc<Object>>, Status> {
        let place = (resource.clone(), namespace.to_owned(), name.to_owned());
        Ok(self.state.lock().objects.get(&key(&place)).cloned())
    }

    async fn get_live(
        &self,
        resource: &GroupResource,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Object>>, Status> {
        self.get(resource, namespace, name).await
    }

    async fn list(&self, resource: &GroupResource, namespace: &str) -> Result<Vec<Arc<Object>>, Status> {
        Ok(self.all(resource, namespace))
    }

    async fn create(&self, resource: &GroupResource, object: Object) -> Result<Arc<Object>, Status> {
        let (place, mut state) = (place(resource, &object), self.state.lock());
        if state.objects.contains_key(&key(&place)) {
            return Err(Status::already_exists(resource, object.name()));
        }
        Ok(self.put(&mut state, &place, object))
    }

    async fn update(&self, resource: &GroupResource, _: &str, object: Object) -> Result<Arc<Object>, Status> {
        let (place, mut state) = (place(resource, &object), self.state.lock());
        match state.objects.get(&key(&place)) {
            None => Err(Status::not_found(resource, object.name())),
            Some(now) if now.resource_version() != object.resource_version() => {
                Err(Status::stale(resource, object.name()))
            }
            Some(_) => Ok(self.put(&mut state, &place, object)),
        }
    }

    async fn delete(&self, resource: &GroupResource, namespace: &str, name: &str, uid: &str) -> Result<(), Status> {
        let place = (resource.clone(), namespace.to_owned(), name.to_owned());
        let mut state = self.state.lock();
        match state.objects.get(&key(&place)) {
            None => Err(Status::not_found(resource, name)),
            Some(object) if !uid.is_empty() && object.uid() != uid => Err(Status::stale(resource, name)),
            Some(_) => {
                let gone = state.objects.remove(&key(&place)).expect("it was just there");
                // Nobody need follow.
                drop(self.changes.send((resource.clone(), Change::Gone(gone))));
                Ok(())
            }
        }
    }

    fn follow(&self, resource: &GroupResource) -> Box<dyn Follower> {
        Box::new(Following {
            memory: self.clone(),
            resource: resource.clone(),
            changes: self.changes.subscribe(),
            has_all: false,
        })
    }
}

struct Following {
    memory: Memory,
    resource: GroupResource,
    changes: broadcast::Receiver<(GroupResource, Change)>,
    has_all: bool,
}

#[async_trait]
impl Follower for Following {
    async fn next(&mut self) -> Change {
        while self.has_all {
            match self.changes.recv().await {
                Ok((resource, change)) if resource == self.resource => return change,
                Ok(_) => {}
                Err(broadcast::error::RecvError::Lagged(_)) => self.has_all = false,
                Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
            }
        }
        self.has_all = true;
        self.changes = self.changes.resubscribe();
        Change::All(self.memory.all(&self.resource, ""))
    }
}
