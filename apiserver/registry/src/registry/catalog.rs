//! The custom resources and the open stores, which change together under one lock.
//!
//! A custom resource's store is opened from its [`Defined`] alone, never from a `Resource` that a caller holds. So no store has the
//! model of one state of a CRD and the storage version of another, and none opens for a deleted CRD.
//! A request may still hold the store of an earlier state. Its [`Tenure`] ends the watches, and rejects writes that no longer fit.
//! For a write that is already on its way to the store, see [`StorageVersion`].

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_api::schema::resources::Resource;
use tokio_util::sync::CancellationToken;

use super::Open;
use super::model::Model;
use super::storage_version::StorageVersion;
use crate::storage::{Collection, Error, Event, Object, Watch};

/// One state of a CRD.
#[derive(Debug)]
pub(crate) struct Defined {
    pub(super) model: Arc<dyn Model>,
    /// The resource in each served version.
    pub(super) served: Vec<Resource>,
    /// The resource that its store is opened for. It need not be served.
    pub(super) stored: Option<Resource>,
    /// `None` if no CRD in the store defines it.
    pub(crate) storage_version: Option<Arc<StorageVersion>>,
    /// Set when the CRD has a later state.
    is_replaced: Arc<AtomicBool>,
    /// Shared with the earlier states whose writes this one accepts.
    is_outdated: Arc<AtomicBool>,
}

impl Defined {
    pub(crate) fn new(model: Arc<dyn Model>, served: Vec<Resource>, stored: Option<Resource>) -> Defined {
        Defined {
            model,
            served,
            stored,
            storage_version: None,
            is_replaced: Arc::default(),
            is_outdated: Arc::default(),
        }
    }

    pub(super) fn serves(&self, resource: &Resource) -> bool {
        self.served.iter().any(|each| each.group_version == resource.group_version)
    }

    /// The tenure of this state's store, which `closed` ends.
    pub(super) fn tenure(&self, collection: &Collection, closed: CancellationToken) -> Tenure {
        let prefix = Arc::clone(collection.prefix());
        Tenure {
            prefix,
            closed,
            storage_version: self.storage_version.clone(),
            is_replaced: Arc::clone(&self.is_replaced),
            is_outdated: Arc::clone(&self.is_outdated),
        }
    }

    /// Whether writes that began under `earlier` may finish. One in another storage version would escape a migration. One in a
    /// version that is no longer served would escape the webhooks and policies that match it as an equivalent.
    fn accepts_writes_of(&self, earlier: &Defined) -> bool {
        let [now, before] = [self, earlier].map(|each| each.stored.as_ref().and_then(|it| it.storage.as_ref()));
        now == before && earlier.served.iter().all(|resource| self.serves(resource))
    }
}

/// See the module's head.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    pub(super) open: HashMap<GroupResource, Open>,
    defined: HashMap<GroupResource, Defined>,
}

impl Catalog {
    pub(super) fn defined(&self, name: &GroupResource) -> Option<&Defined> {
        self.defined.get(name)
    }

    /// Adds or replaces a custom resource, and closes its store.
    pub(super) fn insert(&mut self, name: &GroupResource, mut next: Defined) {
        if let Some(earlier) = self.defined.get(name) {
            earlier.is_replaced.store(true, Ordering::SeqCst);
            match next.accepts_writes_of(earlier) {
                true => next.is_outdated = Arc::clone(&earlier.is_outdated),
                false => earlier.is_outdated.store(true, Ordering::SeqCst),
            }
        }
        self.close(name);
        self.defined.insert(name.clone(), next);
    }

    /// Removes a custom resource, and closes its store.
    pub(super) fn remove(&mut self, name: &GroupResource) {
        if let Some(earlier) = self.defined.remove(name) {
            earlier.is_outdated.store(true, Ordering::SeqCst);
            self.close(name);
        }
    }

    fn close(&mut self, name: &GroupResource) {
        if let Some(open) = self.open.remove(name) {
            open.end.cancel();
        }
    }
}

/// How long a custom resource's store may be used.
#[derive(Clone, Debug)]
pub(crate) struct Tenure {
    prefix: Arc<str>,
    closed: CancellationToken,
    storage_version: Option<Arc<StorageVersion>>,
    is_replaced: Arc<AtomicBool>,
    is_outdated: Arc<AtomicBool>,
}

impl Tenure {
    pub(super) fn storage_version(&self) -> Option<&StorageVersion> {
        self.storage_version.as_deref()
    }

    /// Rejects a write that the CRD no longer allows. The client gets a 429, and its next try finds the new store.
    pub(super) fn check_write(&self) -> Result<(), Error> {
        match self.is_outdated.load(Ordering::SeqCst) {
            true => Err(Error::NotReady { prefix: Arc::clone(&self.prefix) }),
            false => Ok(()),
        }
    }

    /// Ends a watch with the store. One that bypasses the cache would otherwise go on pruning events by the old schema.
    pub(super) fn limit(&self, watch: Box<dyn Watch>) -> Result<Box<dyn Watch>, Error> {
        match self.closed.is_cancelled() {
            true => Err(Error::Ended),
            false => Ok(Box::new(LimitedWatch { watch, tenure: self.clone() })),
        }
    }
}

struct LimitedWatch {
    watch: Box<dyn Watch>,
    tenure: Tenure,
}

#[async_trait]
impl Watch for LimitedWatch {
    async fn next(&mut self) -> Result<Event, Error> {
        Ok(self.next_with_previous().await?.0)
    }

    async fn next_with_previous(&mut self) -> Result<(Event, Option<Arc<Object>>), Error> {
        // Queued events go first, because after a CRD's deletion the client cannot resume to get them.
        let next = tokio::select! {
            biased;
            next = self.watch.next_with_previous() => next,
            () = self.tenure.closed.cancelled() => Err(Error::Ended),
        };
        // A change may have been written under the new schema. The initial state was read before the store closed.
        let is_outdated = self.tenure.is_replaced.load(Ordering::SeqCst) && !self.watch.is_in_initial_state();
        if is_outdated { Err(Error::Ended) } else { next }
    }
}

#[cfg(test)]
mod catalog_test;
