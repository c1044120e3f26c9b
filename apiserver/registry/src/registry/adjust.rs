//! Changes that the server itself makes to an object while it serves a subresource: binding a pod, marking one for eviction.
//!
//! They pass neither strategy nor validation, as upstream's do not.

use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::object::Object;
use fairlead_api::status::Status;

use super::errors::Fault;
use super::recording::Recording;
use super::store::Store;
use super::terms::{Place, Terms};
use crate::storage;
use crate::storage::update::{Change, Intent, Preconditions, transact};

/// What is changed in an object. Called again when another write came in between.
pub(crate) type Adjustment<'a> = &'a (dyn Fn(&mut Object) -> Result<(), Status> + Send + Sync);

struct Adjusting<'a> {
    store: &'a Store,
    place: &'a Place,
    terms: &'a Terms,
    how: Adjustment<'a>,
    recording: &'a Recording<'a>,
}

#[async_trait]
impl Change<Fault> for Adjusting<'_> {
    async fn change(&mut self, current: Option<&Arc<storage::Object>>) -> Result<Intent, Fault> {
        let Adjusting { store, place, terms, how, recording } = *self;
        let Some(current) = current else { return Err(Status::not_found(&place.resource, &place.name).into()) };
        terms.cover(place, current).await?;
        let old = store.decoded(current)?;
        let mut object = Object::clone(&old);
        super::codec::check_decoded(&object)?;
        how(&mut object)?;
        recording.change(Some(&old), &object);
        Ok(Intent::Put { value: store.0.codec.encode_checked(&mut object)?, ttl: store.0.ttl })
    }
}

impl Store {
    /// Changes an object that is there; `terms` say only whether for real.
    ///
    /// # Errors
    /// Those of `how`, and that the object is not there.
    pub async fn adjust(
        &self,
        place: &Place,
        terms: &Terms,
        how: Adjustment<'_>,
    ) -> Result<Arc<storage::Object>, Status> {
        let writing = self.writing(place, terms);
        let mut adjusting = Adjusting { store: self, place, terms, how, recording: &writing.recording };
        let done = transact(&writing, &self.key(place)?, &Preconditions::default(), &mut adjusting).await;
        done.map(|done| done.object).map_err(|fault| self.about(place, "update").explain(fault))
    }
}
