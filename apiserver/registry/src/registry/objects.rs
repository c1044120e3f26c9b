//! The stores as the apiserver's own rooms use them.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::gvk::{GroupResource, GroupVersion, GroupVersionKind};
use fairlead_api::object::Object;
use fairlead_api::schema::Schema;
use fairlead_api::status::{Reason, Status};
use fairlead_api::structured_merge::Types;
use fairlead_api::user::{MASTERS, User};
use fairlead_kinds::Part;
use tokio::time::sleep;

use super::conversions;
use super::deletion::Options;
use super::store::{Listing, Store};
use super::terms::{Gate, Place, Terms};
use super::update::Conditions;
use super::{Output, Stores};
use crate::call::Call;
use crate::objects::{Change, Follower, Objects};
use crate::storage::{self, At, Error, Event, Revision, Watch, WatchFrom, WatchOptions};

/// First pause after a resource could not be watched; it doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The apiserver itself.
fn ourselves(part: Part, subresource: &str) -> Terms {
    let user = User { name: "system:apiserver".to_owned(), groups: vec![MASTERS.to_owned()], ..User::default() };
    let call = Arc::new(Call::new(String::new(), Arc::default()));
    Terms::new(Arc::new(user), part, subresource.to_owned().into(), Arc::new(Gate::default()), call)
}

impl Stores {
    /// The store of a resource, and the place of an object in it.
    pub(super) fn find(
        &self,
        resource: &GroupResource,
        namespace: &str,
        name: &str,
    ) -> Result<(Arc<Store>, Place), Status> {
        let store = self.named(resource, None).ok_or_else(Status::no_such_resource)?;
        let (namespace, name) = (namespace.to_owned(), name.to_owned());
        let kind = store.kind().clone();
        let place = Place { resource: resource.clone(), version: kind.version.clone(), kind, namespace, name };
        Ok((store, place))
    }

    /// All objects as the store has them now.
    pub async fn list_live(&self, resource: &GroupResource, namespace: &str) -> Result<Vec<Arc<Object>>, Status> {
        self.read_all(resource, namespace, At::MostRecent).await
    }

    /// What is kept decoded of a resource's objects, and what their bytes say.
    #[cfg(feature = "testing")]
    pub async fn kept(&self, resource: &GroupResource) -> Vec<(Arc<Object>, Arc<Object>)> {
        let (store, place) = self.find(resource, "", "").expect("there is such a resource");
        let list = store.list(&place, Listing::all(At::MostRecent)).await.expect("it can be listed");
        list.objects.iter().filter_map(|object| store.kept(object)).collect()
    }

    async fn read_all(&self, resource: &GroupResource, namespace: &str, at: At) -> Result<Vec<Arc<Object>>, Status> {
        let (store, place) = self.find(resource, namespace, "")?;
        let list = store.list(&place, Listing::all(at)).await?;
        list.objects.iter().map(|object| store.decoded(object)).collect()
    }

    /// One object in the state that `at` names.
    ///
    /// # Errors
    /// Those of storage, as clients see them.
    pub async fn read(
        &self,
        resource: &GroupResource,
        namespace: &str,
        name: &str,
        at: At,
    ) -> Result<Option<Arc<Object>>, Status> {
        let (store, place) = self.find(resource, namespace, name)?;
        match store.get(&place, at).await {
            Ok(object) => store.decoded(&object).map(Some),
            Err(status) if status.reason == Some(Reason::NotFound) => Ok(None),
            // Names come out of objects that are not validated yet: nothing has one that is no key.
            Err(_) if store.key(&place).is_err() => Ok(None),
            Err(status) => Err(status),
        }
    }
}

impl Store {
    /// An output that must be an object.
    pub fn object(&self, output: Output) -> Result<Arc<Object>, Status> {
        match output {
            Output::Stored(object) => self.decoded(&object),
            Output::Made(object) => Ok(Arc::new(object)),
            Output::Status(status) => Err(status),
        }
    }

    /// An object that no decoder has seen, as it is stored.
    pub(crate) fn take(&self, mut object: Object) -> Result<Object, Status> {
        let conformed = self.model().conform(&mut object);
        conformed.map_err(|why| Status::undecodable(&object.kind, &why))?;
        self.adopt(object)
    }

    /// An object of any version as it is stored, with its defaults.
    pub fn adopt(&self, object: Object) -> Result<Object, Status> {
        let version: GroupVersion = self.kind().group_version();
        let mut object = match object.kind.group_version() == version {
            true => object,
            false => self.model().convert(object, &version)?,
        };
        self.strategy().default(&mut object);
        Ok(object)
    }
}

#[async_trait]
impl Objects for Stores {
    async fn get(&self, resource: &GroupResource, namespace: &str, name: &str) -> Result<Option<Arc<Object>>, Status> {
        self.read(resource, namespace, name, At::Any).await
    }

    async fn get_live(
        &self,
        resource: &GroupResource,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Object>>, Status> {
        self.read(resource, namespace, name, At::MostRecent).await
    }

    async fn list(&self, resource: &GroupResource, namespace: &str) -> Result<Vec<Arc<Object>>, Status> {
        self.read_all(resource, namespace, At::Any).await
    }

    async fn create(&self, resource: &GroupResource, object: Object) -> Result<Arc<Object>, Status> {
        let (store, place) = self.find(resource, object.namespace(), object.name())?;
        let created = store.create(&place, &ourselves(Part::Main, ""), store.take(object)?).await?;
        store.object(created)
    }

    async fn update(&self, resource: &GroupResource, subresource: &str, object: Object) -> Result<Arc<Object>, Status> {
        let (store, place) = self.find(resource, object.namespace(), object.name())?;
        let part = if subresource == "status" { Part::Status } else { Part::Main };
        let object = store.take(object)?;
        let terms = ourselves(part, subresource);
        let source = |_: Option<&Arc<Object>>| Ok(object.clone());
        let (updated, _) = store.update(&place, &terms, Conditions::default(), &source).await?;
        store.object(updated)
    }

    async fn delete(&self, resource: &GroupResource, namespace: &str, name: &str, uid: &str) -> Result<(), Status> {
        let (store, place) = self.find(resource, namespace, name)?;
        let options = Options { uid: (!uid.is_empty()).then(|| uid.to_owned()), ..Options::default() };
        store.delete(&place, &ourselves(Part::Main, ""), &options).await.map(drop)
    }

    fn follow(&self, resource: &GroupResource) -> Box<dyn Follower> {
        match self.find(resource, "", "") {
            Ok((store, place)) => Box::new(Following { store, place, watch: None, after: None, pause: PAUSE_MIN }),
            Err(_) => Box::new(Nobody { has_said: false }),
        }
    }

    fn types(&self, resource: &GroupResource, kind: &GroupVersionKind) -> Option<Types> {
        let own = self.find(resource, "", "").ok().and_then(|(store, _)| store.model().types(kind));
        // Subresources may have a kind of their own.
        own.or_else(|| Schema::builtin().kind(kind).map(Types::builtin))
    }

    async fn convert(&self, resource: &GroupResource, object: Object, to: &GroupVersion) -> Result<Object, Status> {
        let (store, _) = self.find(resource, "", "")?;
        let model = &**store.model();
        conversions::run(model, || model.convert(object.clone(), to)).await
    }

    fn settle(&self, resource: &GroupResource, object: Object) -> Result<Object, Status> {
        self.find(resource, "", "")?.0.take(object)
    }
}

/// Follows a resource that does not exist.
struct Nobody {
    has_said: bool,
}

#[async_trait]
impl Follower for Nobody {
    async fn next(&mut self) -> Change {
        if std::mem::replace(&mut self.has_said, true) {
            std::future::pending::<()>().await;
        }
        Change::All(Vec::new())
    }
}

/// Follows a resource: a list, then a watch, and again when changes were missed.
struct Following {
    store: Arc<Store>,
    place: Place,
    watch: Option<Box<dyn Watch>>,
    /// From where a watch that ended can go on.
    after: Option<Revision>,
    pause: Duration,
}

#[async_trait]
impl Follower for Following {
    async fn next(&mut self) -> Change {
        loop {
            let Some(watch) = &mut self.watch else {
                match self.begin().await {
                    Ok(Some(change)) => return change,
                    Ok(None) => continue,
                    // The store is away. Asking again costs it nothing, and the first change after its return must not wait.
                    Err(status) if status.code == 429 => sleep(PAUSE_MIN).await,
                    Err(status) => self.wait(&status).await,
                }
                continue;
            };
            match watch.next().await {
                Ok(event) => {
                    (self.after, self.pause) = (Some(event.revision()), PAUSE_MIN);
                    if let Some(change) = self.change(event) {
                        return change;
                    }
                }
                Err(error) => {
                    self.watch = None;
                    match error {
                        Error::TooSlow | Error::Ended => {}
                        Error::Expired { .. } => self.after = None,
                        // Resuming would fail at the same revision even after the object is repaired.
                        error @ Error::Undecodable(_) => {
                            self.after = None;
                            self.wait(&error).await;
                        }
                        error => self.wait(&error).await,
                    }
                }
            }
        }
    }
}

impl Following {
    /// Watches from where it stopped, or lists.
    async fn begin(&mut self) -> Result<Option<Change>, Status> {
        if let Some(after) = self.after {
            match self.watch_from(after).await {
                Err(status) if status.reason == Some(Reason::Expired) => self.after = None,
                watching => return watching.map(|()| None),
            }
        }
        let list = self.store.list(&self.place, Listing::all(At::MostRecent)).await?;
        self.watch_from(list.revision).await?;
        self.after = Some(list.revision);
        let objects = list.objects.iter().filter_map(|object| self.decoded(object));
        Ok(Some(Change::All(objects.collect())))
    }

    async fn watch_from(&mut self, after: Revision) -> Result<(), Status> {
        let options = WatchOptions::new(self.store.scope(&self.place)?, WatchFrom::After(after));
        self.watch = Some(self.store.watch(&self.place, options).await?);
        Ok(())
    }

    fn decoded(&self, object: &Arc<storage::Object>) -> Option<Arc<Object>> {
        let decoded = self.store.decoded_once(object);
        decoded.inspect_err(|error| tracing::error!(key = %object.key, %error, "failed to decode an object for an internal watch; skipping it")).ok()
    }

    fn change(&self, event: Event) -> Option<Change> {
        match event {
            Event::Added(object) | Event::Modified(object) => self.decoded(&object).map(Change::Set),
            Event::Deleted(object) => self.decoded(&object).map(Change::Gone),
            Event::Bookmark { .. } => None,
        }
    }

    async fn wait(&mut self, error: &(dyn std::error::Error + Sync)) {
        tracing::warn!(resource = %self.place.resource, %error, "internal list or watch failed; retrying");
        sleep(self.pause).await;
        self.pause = (2 * self.pause).min(PAUSE_MAX);
    }
}
