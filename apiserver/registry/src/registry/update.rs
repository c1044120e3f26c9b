//! Changing objects, by PUT and PATCH alike.
//!
//! ```text
//! current ─▶ source: body or patch ─▶ admission ─▶ whose resourceVersion? ─▶ strategy ─▶ validation ─▶ admission again ─▶ stored
//!    ▲                                                                                                                  │
//!    ╰───────────────────────────────── somebody else was faster ◀──────────────────────────────────────────────────────╯
//! ```
//!
//! Promises: all of it sees the object that it replaces; what changes nothing is not written; an object that is being deleted
//! goes with its last finalizer.
//! Source: apiserver `pkg/registry/generic/registry/store.go` (`Update`), `pkg/registry/rest/update.go`.

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::field::{self, Path};
use fairlead_api::managed_fields;
use fairlead_api::object::{Object, Value};
use fairlead_api::status::Status;
use fairlead_kinds::{Generation, Part, check};

use super::errors::Fault;
use super::store::Store;
use super::terms::{Place, Terms};
use super::writing::Writing;
use super::{Output, conversions, metadata, reserve};
use crate::admission::Operation;
use crate::allocation::Reservation;
use crate::storage::update::{Change, Intent, Preconditions, transact};
use crate::storage::{self, Key, Telling};

/// What an object is to become: the one there is in, the new one out. Called again when another write came in between.
pub type Source<'s> = &'s (dyn Fn(Option<&Arc<Object>>) -> Result<Object, Status> + Send + Sync);

/// How an update may go.
#[derive(Clone, Debug, Default)]
pub struct Conditions {
    /// Only this life of the object.
    pub uid: Option<String>,
    /// Whether it may create what is not there, even if the kind's updates do not.
    pub creates: bool,
}

/// An updated object, and whether it was created.
pub type Updated = (Output, bool);

impl Store {
    /// Updates an object; `source` gives it decoded, defaulted and in the version in which it is stored.
    ///
    /// # Errors
    /// The status that the client gets.
    pub async fn update(
        &self,
        place: &Place,
        terms: &Terms,
        conditions: Conditions,
        source: Source<'_>,
    ) -> Result<Updated, Status> {
        let key = self.key(place)?;
        let creates = terms.part == Part::Main && (conditions.creates || self.strategy().writes().create_on_update);
        let preconditions = Preconditions { uid: conditions.uid, revision: None };
        let writing = self.writing(place, terms);
        let mut updating = Updating {
            store: self,
            writing: &writing,
            key: &key,
            place,
            terms,
            source,
            creates,
            is_created: false,
            ended: None,
            held: None,
            telling: None,
        };
        let done = transact(&writing, &key, &preconditions, &mut updating).await;
        reserve::settle(updating.held.take(), done.as_ref().err()).await;
        let verb = if updating.is_created { "create" } else { "update" };
        let done = done.map_err(|fault| self.about(place, verb).explain(fault))?;
        if !done.is_written {
            writing.confirm_unchanged().await.map_err(|error| self.about(place, verb).explain(error))?;
        }
        let output = match updating.ended {
            Some(last) => {
                self.release(terms, &done.object).await;
                Output::Made(last)
            }
            None => Output::Stored(done.object),
        };
        Ok((output, updating.is_created))
    }
}

/// An update under way.
struct Updating<'u> {
    store: &'u Store,
    writing: &'u Writing<'u>,
    key: &'u Key,
    place: &'u Place,
    terms: &'u Terms,
    source: Source<'u>,
    creates: bool,
    is_created: bool,
    /// The object as it was when its last finalizer went.
    ended: Option<Object>,
    /// What was taken for it.
    held: Option<Reservation<'u>>,
    /// What whoever reads the new state will know.
    telling: Option<Telling>,
}

#[async_trait]
impl Change<Fault> for Updating<'_> {
    async fn change(&mut self, current: Option<&Arc<storage::Object>>) -> Result<Intent, Fault> {
        (self.ended, self.is_created, self.telling) = (None, current.is_none(), None);
        if let Some(held) = self.held.take() {
            held.roll_back().await;
        }
        match current {
            Some(current) => Ok(self.replace(current).await?),
            None if self.creates => Ok(self.create().await?),
            None => Err(Status::not_found(&self.place.resource, &self.place.name).into()),
        }
    }
}

impl Updating<'_> {
    async fn create(&mut self) -> Result<Intent, Status> {
        let Updating { store, place, terms, source, .. } = *self;
        let object = conversions::run(&*store.0.model, || source(None)).await?;
        let mut object = terms.admit(place, Operation::Create, object, None).await?;
        metadata::distinct_owners(&mut object, true).into_iter().for_each(|warning| terms.warn(warning));
        store.begin(place, &mut object)?;
        self.held = store.reserve(terms, &mut object, None).await?;
        let (value, object) = store.prepare_new(place, terms, object).await?;
        terms.may_create(place).await?;
        self.writing.recording.change(None, &object);
        self.telling = store.foretell(self.writing, self.key, &value, object);
        Ok(Intent::Put { value, ttl: store.0.ttl })
    }

    async fn replace(&mut self, current: &Arc<storage::Object>) -> Result<Intent, Status> {
        let Updating { store, place, terms, source, .. } = *self;
        let model = &*store.0.model;
        terms.cover(place, current).await?;
        let old = store.current(current).await?;
        super::codec::check_decoded(&old)?;
        let object = conversions::run(model, || source(Some(&old))).await?;
        let mut object = terms.admit(place, Operation::Update, object, Some(&old)).await?;
        metadata::distinct_owners(&mut object, true).into_iter().for_each(|warning| terms.warn(warning));
        self.check_version(&mut object, &old)?;
        metadata::place(&mut object, if store.0.is_namespaced { &place.namespace } else { "" })?;
        self.held = store.reserve(terms, &mut object, Some(&old)).await?;
        self.prepare(&mut object, &old).await?;
        managed_fields::keep_times(&old, &mut object);
        let version = object.resource_version().to_owned();
        let value = store.0.codec.encode_checked(&mut object)?;
        object.set_resource_version(&version);
        let is_ended = metadata::ends(&object, &old) && !super::namespace::is_held(&object);
        if is_ended {
            self.ended = Some(object.clone());
        }
        let object = terms.judge(place, Operation::Update, object, Some(&old)).await?;
        self.writing.recording.change(Some(&old), &object);
        if is_ended {
            store.before_removal(place, terms, current.revision).await?;
            return Ok(Intent::Delete);
        }
        self.telling = store.foretell(self.writing, self.key, &value, object);
        Ok(Intent::Put { value, ttl: store.0.ttl })
    }

    /// An update says which state it replaces, unless the kind lets it off.
    fn check_version(&self, object: &mut Object, old: &Object) -> Result<(), Status> {
        let Place { resource, name, .. } = self.place;
        match object.resource_version() {
            "" | "0" if self.store.strategy().writes().unconditional_update => {
                object.set_resource_version(old.resource_version());
                Ok(())
            }
            "" | "0" => {
                let path = Path::new("metadata").child("resourceVersion");
                let error = field::Error::invalid(&path, 0i64, "must be specified for an update");
                let kind = fairlead_api::gvk::GroupVersion { group: resource.group.clone(), version: "".into() };
                Err(Status::invalid(&kind.kind(resource.resource.clone()), name, &[error]))
            }
            version if version != old.resource_version() => Err(Status::stale(resource, name)),
            _ => Ok(()),
        }
    }

    async fn prepare(&self, object: &mut Object, old: &Object) -> Result<(), Status> {
        let (strategy, context) = (self.store.strategy_at(self.place), self.terms.context(self.store.0.world.now()));
        object.set_generation(old.generation());
        self.store.0.codec.forget_empty(object);
        let respelled = old.respelled(object, self.terms.part == Part::Status);
        let old = respelled.as_ref().unwrap_or(old);
        strategy.prepare_update(&context, object, old);
        metadata::restore(object, old);
        let differs = match strategy.generation() {
            Generation::None | Generation::Own => false,
            Generation::Spec => object.fields.get("spec") != old.fields.get("spec"),
            Generation::Content => content_differs(object, old),
        };
        if differs {
            object.set_generation(old.generation().saturating_add(1));
        }
        let mut errors = check::metadata::updated(object, old);
        if strategy.finalizers().are_judged_in(self.terms.part) {
            check::metadata::known_finalizers(object, &mut errors);
        }
        let shown = self.store.judged_as(self.place, object).await?;
        let before = if shown.is_some() { self.store.judged_as(self.place, old).await? } else { None };
        let (judged, before) = (shown.as_ref().unwrap_or(object), before.as_ref().unwrap_or(old));
        errors.extend(strategy.validate_update(&context, judged, before));
        if !errors.is_empty() {
            return Err(Status::invalid(&self.place.kind, object.name(), &errors.listed()));
        }
        strategy.warnings(object, Some(old)).into_iter().for_each(|warning| self.terms.warn(warning));
        Ok(())
    }
}

/// Whether anything outside `metadata` and `status` has changed.
fn content_differs(object: &Object, old: &Object) -> bool {
    let is_content = |(name, _): &(&str, &Value)| !matches!(*name, "metadata" | "status");
    !object.fields.iter().filter(is_content).eq(old.fields.iter().filter(is_content))
}
