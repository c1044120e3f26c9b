//! Creating objects.
//!
//! ```text
//! decoded, defaulted ─▶ admission ─▶ uid, time, name ─▶ strategy ─▶ validation ─▶ admission again ─▶ stored
//!                                    ╰────────── again with another name, if it was generated and is taken
//! ```
//! Source: apiserver `pkg/registry/generic/registry/store.go` (`Create`), `pkg/registry/rest/create.go`.

use bytes::Bytes;
use fairlead_api::object::Object;
use fairlead_api::splice::Header;
use fairlead_api::status::{Reason, Status};
use fairlead_kinds::{Finalizers, Generation, check};

use super::errors::Fault;
use super::store::Store;
use super::terms::{Place, Terms};
use super::{Output, errors, metadata, reserve, world};
use crate::admission::Operation;
use crate::storage::{self, Decoded, Storage as _, Swapped, Write};

/// How many generated names are tried.
const NAMES_MAX: usize = 8;

impl Store {
    /// Creates an object that is decoded, defaulted and in the version in which it is stored.
    ///
    /// # Errors
    /// The status that the client gets.
    pub async fn create(&self, place: &Place, terms: &Terms, object: Object) -> Result<Output, Status> {
        let mut object = terms.admit(place, Operation::Create, object, None).await?;
        metadata::distinct_owners(&mut object, true).into_iter().for_each(|warning| terms.warn(warning));
        let is_named = !object.name().is_empty() || object.generate_name().is_empty();
        for _ in 1..if is_named { 1 } else { NAMES_MAX } {
            match self.create_once(place, terms, object.clone()).await {
                Err(status) if status.reason == Some(Reason::AlreadyExists) => {}
                created => return created,
            }
        }
        self.create_once(place, terms, object).await
    }

    async fn create_once(&self, place: &Place, terms: &Terms, mut object: Object) -> Result<Output, Status> {
        self.begin(place, &mut object)?;
        let held = self.reserve(terms, &mut object, None).await?;
        // A namespace is reviewed as being in itself.
        let namespace = if self.0.is_namespaced { object.namespace() } else { &place.namespace };
        let place = place.of(namespace, object.name());
        let created = self.write_new(&place, terms, object).await;
        reserve::settle(held, created.as_ref().err()).await;
        created.map_err(|fault| self.about(&place, "create").explain(fault))
    }

    async fn write_new(&self, place: &Place, terms: &Terms, object: Object) -> Result<Output, Fault> {
        let version = object.resource_version().to_owned();
        let is_named = object.generate_name().is_empty();
        let (value, mut object) = self.prepare_new(place, terms, object).await?;
        if !terms.dry_run && version.parse::<u64>().is_ok_and(|version| version != 0) {
            return Err(errors::plain("resourceVersion should not be set on objects to be created").into());
        }
        let key = self.key(place)?;
        if terms.dry_run {
            if !version.is_empty() {
                object.set_resource_version(&version);
            }
            return match self.0.storage.get(&key, storage::At::MostRecent).await?.object {
                Some(taken) => Err(self.taken(place, is_named, Some(&Ok(taken))).into()),
                None => Ok(Output::Made(object)),
            };
        }
        let writing = self.writing(place, terms);
        writing.recording.change(None, &object);
        let _telling = self.foretell(&writing, &key, &value, object);
        let write = Write::Put { value: value.clone(), ttl: self.0.ttl };
        match writing.swap(&key, None, write).await? {
            Swapped::Lost(current) => Err(self.taken(place, is_named, current.as_ref()).into()),
            Swapped::Done(revision) => Ok(Output::Stored(self.0.storage.written(&key, value, revision)?)),
        }
    }

    /// Why a name cannot be had.
    fn taken(&self, place: &Place, is_named: bool, current: Option<&Decoded>) -> Status {
        let mut status = match is_named {
            true => Status::already_exists(&place.resource, &place.name),
            false => Status::generate_name_conflict(&place.resource, &place.name, 1),
        };
        let json = current.and_then(|current| std::str::from_utf8(&current.as_ref().ok()?.encoded).ok());
        if json.is_some_and(|json| !Header::read(json).deletion_timestamp.is_empty()) {
            status.message = format!("object is being deleted: {}", status.message);
        }
        status
    }

    /// What an object has before anybody looks at it: a uid, a time, a name and a namespace.
    pub(crate) fn begin(&self, place: &Place, object: &mut Object) -> Result<(), Status> {
        self.0.model.takes_new().map_err(|why| Status::forbidden(&place.resource, object.name(), why))?;
        object.set_uid(&world::uid(&*self.0.world));
        object.set_creation_timestamp(Some(self.0.world.now()));
        if object.name().is_empty() && !object.generate_name().is_empty() {
            object.set_name(&world::name(&*self.0.world, object.generate_name()));
        }
        metadata::place(object, if self.0.is_namespaced { &place.namespace } else { "" })
    }

    /// Makes an object that has begun ready to be stored for the first time; returns it encoded, too.
    pub(crate) async fn prepare_new(
        &self,
        place: &Place,
        terms: &Terms,
        mut object: Object,
    ) -> Result<(Bytes, Object), Status> {
        let strategy = self.strategy_at(place);
        if matches!(strategy.generation(), Generation::Spec | Generation::Content) {
            object.set_generation(1);
        }
        let context = terms.context(self.0.world.now());
        strategy.prepare_create(&context, &mut object);
        let name_rule = |name: &str, is_prefix: bool| strategy.name_problems(name, is_prefix);
        let mut errors = check::metadata::created(&object, self.0.is_namespaced, &name_rule);
        if strategy.finalizers() != Finalizers::Any {
            check::metadata::known_finalizers(&object, &mut errors);
        }
        let shown = self.judged_as(place, &object).await?;
        errors.extend(strategy.validate(&context, shown.as_ref().unwrap_or(&object)));
        if !errors.is_empty() {
            return Err(Status::invalid(&place.kind, object.name(), &errors.listed()));
        }
        strategy.warnings(&object, None).into_iter().for_each(|warning| terms.warn(warning));
        let value = self.0.codec.encode_checked(&mut object)?;
        Ok((value, terms.judge(place, Operation::Create, object, None).await?))
    }
}
