//! The objects of one resource: where they lie, what they are like, and reading them.
//!
//! Several versions and even groups may show the same objects, as with events; each request says as what it wants them, and
//! errors name the resource as the request does.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use fairlead_api::gvk::{GroupVersion, GroupVersionKind};
use fairlead_api::object::Object;
use fairlead_api::splice;
use fairlead_api::status::Status;
use fairlead_api::time::Instant;
use fairlead_kinds::Strategy;

use super::Stores;
use super::catalog::Tenure;
use super::codec::Codec;
use super::conversions;
use super::errors::About;
use super::model::Model;
use super::recording::{Recording, SharedRecorder};
use super::reserve::Allocating;
use super::terms::{Place, Terms};
use super::versioned::Followed;
use super::views::{Budget, Form, View};
use super::world::World;
use super::writing::Writing;
use crate::storage::{
    self, At, Collection, Key, List, ListOptions, Predicate, Read, Scope, Storage, Telling, Watch, WatchOptions,
};

/// What a store is made from.
#[derive(Clone, Debug)]
pub(crate) struct Parts {
    /// What its objects are like.
    pub(crate) model: Arc<dyn Model>,
    /// How they are written.
    pub(crate) codec: Codec,
    /// Their kind in the version in which they are stored.
    pub(crate) kind: GroupVersionKind,
    /// Where they lie.
    pub(crate) collection: Collection,
    /// Whether they live in namespaces.
    pub(crate) is_namespaced: bool,
    /// How long each lives; `None` for ever.
    pub(crate) ttl: Option<Duration>,
    /// Where they are read and written.
    pub(crate) storage: Arc<dyn Storage>,
    /// Bounds what readers make of them.
    pub(crate) views: Arc<Budget>,
    /// Bounds what a webhook converts for readers. It is not the requests' budget, whose holders wait for such conversions.
    pub(crate) conversions: super::budget::Budget,
    /// Time and chance.
    pub(crate) world: Arc<dyn World>,
    /// What gives them addresses and ports, if they are Services.
    pub(crate) allocation: Option<Allocating>,
    /// Where their deletions are recorded, if they are Nodes.
    pub(crate) deletion_records: Option<Weak<Stores>>,
    /// The change journal.
    pub(crate) recorder: SharedRecorder,
    /// `None` without a cache, which would keep the conversions.
    pub(crate) followed: Option<Followed>,
    /// `None` for a built-in resource, whose store is never replaced.
    pub(crate) tenure: Option<Tenure>,
}

/// One resource's objects.
#[derive(Debug)]
pub struct Store(pub(crate) Parts);

impl Store {
    /// What decides about them.
    pub fn strategy(&self) -> &dyn Strategy {
        self.0.model.strategy()
    }

    /// What decides about them when they are written there: events have stricter rules in their own group, and custom resources
    /// others in each version.
    pub(crate) fn strategy_at(&self, place: &Place) -> &dyn Strategy {
        match place.resource.group == self.0.kind.group {
            true => self.0.model.strategy_in(&place.kind.group_version()),
            false => fairlead_kinds::strategy(&place.resource),
        }
    }

    /// Whether they were defined at run time.
    pub fn is_custom(&self) -> bool {
        self.0.codec.ty().is_none()
    }

    /// What they are like.
    pub fn model(&self) -> &Arc<dyn Model> {
        &self.0.model
    }

    /// Their kind, in the version in which they are stored.
    pub fn kind(&self) -> &GroupVersionKind {
        &self.0.kind
    }

    /// What each begins with in JSON: kind and version, with the comma behind them.
    pub fn head(&self) -> &str {
        self.0.codec.head()
    }

    /// The time.
    pub fn now(&self) -> Instant {
        self.0.world.now()
    }

    /// Whether they live in namespaces.
    pub fn is_namespaced(&self) -> bool {
        self.0.is_namespaced
    }

    /// The key of a place.
    pub(crate) fn key(&self, place: &Place) -> Result<Key, Status> {
        let namespace = self.0.is_namespaced.then_some(place.namespace.as_str());
        if namespace == Some("") {
            return Err(Status::bad_request("Namespace parameter required."));
        }
        if place.name.is_empty() {
            return Err(Status::bad_request("Name parameter required."));
        }
        let key = self.0.collection.object(namespace, &place.name);
        key.map_err(|error| self.about(place, "get").explain(error))
    }

    /// All that a list or a watch is about: a namespace, if the place has one, and one object if the selector can mean no other.
    pub fn scope(&self, place: &Place) -> Result<Scope, Status> {
        let namespace = (self.0.is_namespaced && !place.namespace.is_empty()).then_some(place.namespace.as_str());
        let is_one = !place.name.is_empty() && self.0.is_namespaced == namespace.is_some();
        let scope = match (namespace, is_one) {
            (namespace, true) => self.0.collection.object(namespace, &place.name).map(Scope::Object),
            (Some(namespace), false) => self.0.collection.namespace(namespace),
            (None, false) => Ok(self.0.collection.everything()),
        };
        scope.map_err(|error| self.about(place, "list").explain(error))
    }

    /// Where a write on these terms happens.
    pub(crate) fn writing<'w>(&'w self, place: &'w Place, terms: &'w Terms) -> Writing<'w> {
        let (storage, tenure) = (&*self.0.storage, self.0.tenure.as_ref());
        Writing { storage, tenure, fence: terms.fence.as_ref(), terms, recording: Recording::new(self, place, terms) }
    }

    pub(crate) fn about<'p>(&self, place: &'p Place, verb: &'static str) -> About<'p> {
        About { resource: &place.resource, name: &place.name, verb }
    }

    /// One object.
    ///
    /// # Errors
    /// Not found, among others.
    pub async fn get(&self, place: &Place, at: At) -> Result<Arc<storage::Object>, Status> {
        let about = self.about(place, "get");
        let Read { object, .. } =
            self.0.storage.get(&self.key(place)?, at).await.map_err(|error| about.explain(error))?;
        object.ok_or_else(|| Status::not_found(&place.resource, &place.name))
    }

    /// The objects of a place that a selector means.
    ///
    /// # Errors
    /// Those of storage, as clients see them.
    pub async fn list(&self, place: &Place, how: Listing) -> Result<List, Status> {
        let Listing { at, limit, continue_token, predicate } = how;
        let options = ListOptions { scope: self.scope(place)?, at, limit, continue_token, predicate };
        let about = About { name: "", ..self.about(place, "list") };
        if self.0.model.converter().is_some() && !options.predicate.is_everything() {
            return Box::pin(self.list_converted(about, &place.kind, options)).await;
        }
        self.0.storage.list(&options).await.map_err(|error| about.explain(error))
    }

    /// Whether its cache has been unable to follow the store for so long that clients should read elsewhere.
    pub fn is_stalled(&self) -> bool {
        self.0.storage.is_stalled()
    }

    /// How many there are in the store.
    ///
    /// # Errors
    /// That it cannot be asked.
    pub async fn count(&self) -> Result<usize, storage::Error> {
        self.0.storage.count(&self.0.collection.everything()).await
    }

    /// Watches objects; the scope is that of [`Store::scope`].
    ///
    /// # Errors
    /// Those of storage, as clients see them.
    pub async fn watch(&self, place: &Place, options: WatchOptions) -> Result<Box<dyn Watch>, Status> {
        let about = About { name: "", ..self.about(place, "watch") };
        let watch = self.0.storage.watch(options).await.map_err(|error| about.explain(error))?;
        match &self.0.tenure {
            Some(tenure) => tenure.limit(watch).map_err(|error| about.explain(error)),
            None => Ok(watch),
        }
    }

    /// The store's revision now.
    ///
    /// # Errors
    /// That the store cannot be asked.
    pub async fn revision(&self, place: &Place) -> Result<storage::Revision, Status> {
        self.0.storage.revision().await.map_err(|error| self.about(place, "watch").explain(error))
    }

    /// An object, decoded, in the version in which it is stored; as it was written, if a webhook has still to convert it.
    ///
    /// # Errors
    /// That it cannot be decoded.
    pub fn decoded(&self, object: &Arc<storage::Object>) -> Result<Arc<Object>, Status> {
        let decode = || self.decode(object).map(View::Object);
        match self.view(object, Form::Decoded, &self.0.kind.group_version(), decode)? {
            View::Object(decoded) => Ok(decoded),
            _ => unreachable!("this form is an object"),
        }
    }

    /// The same for who keeps what he makes of it: the tree, which takes a multiple of its text, is not kept for him.
    ///
    /// # Errors
    /// That it cannot be decoded.
    pub fn decoded_once(&self, object: &storage::Object) -> Result<Arc<Object>, Status> {
        match self.0.views.find(object, Form::Decoded, &self.0.kind.group_version()) {
            Some(View::Object(decoded)) => Ok(decoded),
            _ => self.decode(object),
        }
    }

    fn decode(&self, object: &storage::Object) -> Result<Arc<Object>, Status> {
        let decoded = self.0.codec.decode(&object.encoded).or_else(|error| {
            tracing::error!(key = %object.key, %error, "cannot decode a stored object; delete it");
            self.0.storage.codec().meter().into_iter().for_each(storage::Meter::decode_failed);
            self.0.codec.salvage(&object.encoded).ok_or(error)
        });
        decoded.map(Arc::new).map_err(|error| Status::internal(&format!("{} cannot be decoded: {error}", object.key)))
    }

    /// The same, converted where that is still to be done.
    ///
    /// # Errors
    /// Those of the webhook, too.
    pub async fn current(&self, object: &Arc<storage::Object>) -> Result<Arc<Object>, Status> {
        let decoded = self.decoded(object)?;
        if decoded.kind == self.0.kind {
            return Ok(decoded);
        }
        let (model, version) = (&*self.0.model, self.0.kind.group_version());
        conversions::run(model, || model.convert(Object::clone(&decoded), &version)).await.map(Arc::new)
    }

    /// Whether an object lies in the cache as this kind, so that its JSON can be sent as it is.
    pub fn holds(&self, object: &storage::Object, kind: &GroupVersionKind) -> bool {
        match self.0.model.converter() {
            None => *kind == self.0.kind,
            Some(_) => {
                let version = format!("\"{}\"", kind.group_version());
                // Keys are sorted, so a custom resource's own fields may precede `kind`, and even `apiVersion`.
                let has_version = match object.encoded.strip_prefix(b"{\"apiVersion\":") {
                    Some(rest) => rest.starts_with(version.as_bytes()),
                    None => splice::member(&String::from_utf8_lossy(&object.encoded), "apiVersion") == Some(&*version),
                };
                has_version && kind.kind == self.0.kind.kind
            }
        }
    }

    /// An object as a request sees it, where that decides whether it is good: in another version, if a webhook makes that.
    ///
    /// # Errors
    /// Those of the webhook.
    pub(crate) async fn judged_as(&self, place: &Place, object: &Object) -> Result<Option<Object>, Status> {
        let (model, version) = (&*self.0.model, place.kind.group_version());
        if model.converter().is_none() || object.kind.group_version() == version {
            return Ok(None);
        }
        conversions::run(model, || model.convert(object.clone(), &version)).await.map(Some)
    }

    /// Before an object is written: whoever reads it first is to have it decoded, as its writer has.
    pub(crate) fn foretell(
        &self,
        writing: &Writing<'_>,
        key: &Key,
        value: &Bytes,
        mut object: Object,
    ) -> Option<Telling> {
        if self.is_custom() {
            // Their schema may change while they are written.
            return None;
        }
        let (views, version) = (Arc::clone(&self.0.views), self.0.kind.group_version());
        let known = Box::new(move |stored: &Arc<storage::Object>| {
            object.set_resource_version(&stored.revision.to_string());
            let kept = || Ok::<_, std::convert::Infallible>(View::Object(Arc::new(object)));
            let Ok(_) = views.view(stored, Form::Decoded, &version, kept);
        });
        writing.foretell(key, value, known)
    }

    /// What is kept of an object decoded, and what its bytes say.
    #[cfg(feature = "testing")]
    pub(crate) fn kept(&self, object: &storage::Object) -> Option<(Arc<Object>, Arc<Object>)> {
        match self.0.views.find(object, Form::Decoded, &self.0.kind.group_version()) {
            Some(View::Object(kept)) => Some((kept, self.decode(object).expect("it is stored"))),
            _ => None,
        }
    }

    /// An object that is stored nowhere, as storage would hold it.
    pub fn hold(&self, object: Object) -> Arc<storage::Object> {
        let key = Key::new("");
        let revision = storage::Revision::new(object.resource_version().parse().unwrap_or_default());
        let encoded = fairlead_api::json::encode(&object, self.0.codec.ty()).into();
        let attributes = storage::Attributes::default();
        let (seal, memo) = (storage::SealId::PLAIN, storage::Memo::default());
        Arc::new(storage::Object { key, revision, encoded, attributes, seal, memo })
    }

    /// What readers make of an object, made once.
    pub fn view<E>(
        &self,
        object: &Arc<storage::Object>,
        form: Form,
        version: &GroupVersion,
        make: impl FnOnce() -> Result<View, E>,
    ) -> Result<View, E> {
        self.0.views.view(object, form, version, make)
    }
}

/// How to list.
#[derive(Clone, Debug)]
pub struct Listing {
    /// How new.
    pub at: At,
    /// Objects in the answer; `None` for all.
    pub limit: Option<std::num::NonZeroUsize>,
    /// Where an earlier answer ended.
    pub continue_token: Option<String>,
    /// Which objects.
    pub predicate: Arc<dyn Predicate>,
}

impl Listing {
    /// All objects.
    pub fn all(at: At) -> Listing {
        Listing { at, limit: None, continue_token: None, predicate: Arc::new(storage::Everything) }
    }
}
