//! Deleting objects, one or many.
//!
//! What is given time or held by finalizers is marked and stays; whoever finishes it deletes it again, or takes the last
//! finalizer away.
//! Source: apiserver `pkg/registry/generic/registry/store.go` (`Delete`, `DeleteCollection`).

use std::num::NonZeroUsize;
use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::object::Object;
use fairlead_api::openapi::returns_deleted;
use fairlead_api::status::{Details, Reason, Status};

use super::adjust::Adjustment;
use super::deletion::{Ending, Options, end};
use super::errors::Fault;
use super::store::{Listing, Store};
use super::terms::{Place, Terms};
use super::writing::Writing;
use super::{Output, namespace};
use crate::storage::update::{Change, Intent, Preconditions, transact};
use crate::storage::{self, Error, List};

/// Objects that are listed at a time to be deleted.
const PAGE_OBJECTS_MAX: NonZeroUsize = NonZeroUsize::new(10_000).expect("it is not zero");

impl Store {
    /// Deletes an object, or begins to.
    ///
    /// # Errors
    /// The status that the client gets.
    pub async fn delete(&self, place: &Place, terms: &Terms, options: &Options) -> Result<Output, Status> {
        self.delete_adjusted(place, terms, options, None).await
    }

    /// Like [`Store::delete`], and changes the object in the write that marks it.
    ///
    /// # Errors
    /// The status that the client gets.
    pub async fn delete_adjusted(
        &self,
        place: &Place,
        terms: &Terms,
        options: &Options,
        adjustment: Option<Adjustment<'_>>,
    ) -> Result<Output, Status> {
        let writing = self.writing(place, terms);
        let mut deleting =
            Deleting { store: self, writing: &writing, place, terms, options, adjustment, ending: Ending::Gone };
        let (key, explain) = (self.key(place)?, |fault| self.about(place, "delete").explain(fault));
        let done = transact(&writing, &key, &Preconditions::default(), &mut deleting).await.map_err(explain)?;
        match deleting.ending {
            Ending::Marked => Ok(Output::Stored(done.object)),
            Ending::Begun => Ok(self.farewell(place, done.object)),
            Ending::Gone => {
                self.release(terms, &done.object).await;
                Ok(self.farewell(place, done.object))
            }
            Ending::MarkedAndGone => {
                let uid = done.object.attributes.uid.as_deref().map(str::to_owned);
                let revision = options.resource_version.is_some().then_some(done.object.revision);
                // The mark has passed the fence, and decides the request.
                let writing = Writing { fence: None, ..writing };
                let gone = match transact(&writing, &key, &Preconditions { uid, revision }, &mut Finishing).await {
                    // Another client has finished it.
                    Err(Fault::Storage(Error::NotFound { .. })) => {
                        return Ok(self.farewell(place, done.object));
                    }
                    gone => gone.map_err(explain)?,
                };
                self.release(terms, &gone.object).await;
                Ok(self.farewell(place, if terms.dry_run { done.object } else { gone.object }))
            }
        }
    }

    /// What a deletion is answered with.
    fn farewell(&self, place: &Place, object: Arc<storage::Object>) -> Output {
        if returns_deleted(&place.kind) || namespace::is(&place.resource) {
            return Output::Stored(object);
        }
        Output::Status(Status::success(Some(Details {
            name: object.attributes.name.to_string(),
            group: place.resource.group.to_string(),
            kind: place.resource.resource.to_string(),
            uid: object.attributes.uid.as_deref().unwrap_or_default().to_owned(),
            ..Details::default()
        })))
    }

    /// Deletes what a selector means, page by page; returns what there was. Objects that are gone meanwhile do not matter.
    ///
    /// # Errors
    /// The first refusal: what comes behind it stays.
    pub async fn delete_collection(
        &self,
        place: &Place,
        terms: &Terms,
        options: &Options,
        mut how: Listing,
    ) -> Result<List, Status> {
        let is_paged = how.limit.is_some();
        how.limit.get_or_insert(PAGE_OBJECTS_MAX);
        let mut all: Option<List> = None;
        loop {
            let page = self.list(place, how.clone()).await?;
            for object in &page.objects {
                let place =
                    place.of(object.attributes.namespace.as_deref().unwrap_or_default(), &object.attributes.name);
                match self.delete(&place, terms, options).await {
                    Err(status) if status.reason != Some(Reason::NotFound) => return Err(status),
                    _ => {}
                }
            }
            let next = page.continue_token.clone().filter(|_| !is_paged);
            let all = match &mut all {
                None => all.insert(page),
                Some(all) => {
                    all.objects.extend(page.objects);
                    all
                }
            };
            let Some(next) = next else { return Ok(all.clone()) };
            (all.continue_token, all.remaining) = (None, None);
            (how.continue_token, how.at) = (Some(next), storage::At::MostRecent);
        }
    }
}

/// A deletion under way.
struct Deleting<'d> {
    store: &'d Store,
    writing: &'d Writing<'d>,
    place: &'d Place,
    terms: &'d Terms,
    options: &'d Options,
    adjustment: Option<Adjustment<'d>>,
    ending: Ending,
}

#[async_trait]
impl Change<Fault> for Deleting<'_> {
    async fn change(&mut self, current: Option<&Arc<storage::Object>>) -> Result<Intent, Fault> {
        let Deleting { store, place, terms, options, .. } = *self;
        let Some(current) = current else { return Err(Status::not_found(&place.resource, &place.name).into()) };
        terms.cover(place, current).await?;
        let old = store.decoded(current)?;
        options.check(place, &old)?;
        terms.judge_end(place, &old).await?;
        let (mut object, now) = (Object::clone(&old), store.0.world.now());
        if let Some(adjust) = self.adjustment {
            adjust(&mut object)?;
        }
        if object.deletion_timestamp().is_none() {
            store.strategy().prepare_end(&mut object, now);
        }
        self.ending = match namespace::is(&place.resource) {
            true => namespace::end(store.strategy(), &mut object, options, now),
            false => end(store.strategy(), &mut object, options, now),
        };
        if matches!(self.ending, Ending::Gone | Ending::MarkedAndGone) {
            store.before_removal(place, terms, current.revision).await?;
        }
        self.writing.recording.change((!matches!(self.ending, Ending::Gone)).then_some(&*old), &object);
        Ok(match self.ending {
            // An undecodable object is stored without its invalid values, so that its finalizers and its node can finish it.
            Ending::Begun if old.decode_error().is_none() && self.adjustment.is_none() => Intent::Keep,
            Ending::Gone => Intent::Delete,
            Ending::Begun | Ending::Marked | Ending::MarkedAndGone => {
                Intent::Put { value: store.0.codec.encode(&mut object), ttl: store.0.ttl }
            }
        })
    }
}

/// The end of what was only marked so that watchers see it.
struct Finishing;

#[async_trait]
impl Change<Fault> for Finishing {
    async fn change(&mut self, _: Option<&Arc<storage::Object>>) -> Result<Intent, Fault> {
        Ok(Intent::Delete)
    }
}
