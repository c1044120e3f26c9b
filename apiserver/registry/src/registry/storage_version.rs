//! Stores a custom object only while its CRD, as the store has it, names the version in which the object is encoded.
//!
//! An apiserver hears of a new storage version late, and a write may be on its way by then. Either would escape a migration.

use std::sync::Arc;

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::status::Status;
use fairlead_crd::storage_version;
use fairlead_sync::Mutex;

use super::Stores;
use super::store::Store;
use crate::storage::{At, Error, Key, Revision, Unchanged};

/// The storage version of one state of a CRD.
#[derive(Debug)]
pub(crate) struct StorageVersion {
    definitions: Arc<Store>,
    key: Key,
    version: Option<String>,
    /// The last revision of the CRD that is known to have this version.
    confirmed: Mutex<Option<Revision>>,
}

impl StorageVersion {
    /// `definition` is an object of `resource`.
    pub(crate) fn of(stores: &Stores, resource: &GroupResource, definition: &Object) -> Result<StorageVersion, Status> {
        let (definitions, place) = stores.find(resource, "", definition.name())?;
        let (key, version) = (definitions.key(&place)?, storage_version(definition));
        Ok(StorageVersion { definitions, key, version, confirmed: Mutex::default() })
    }

    /// The CRD's current revision, if that has this version. Otherwise the client gets a 429, and repeats its request.
    async fn confirm(&self) -> Result<Revision, Error> {
        let outdated = || Error::NotReady { prefix: self.key.to_string().into() };
        let stored = self.definitions.0.storage.get(&self.key, At::MostRecent).await?.object.ok_or_else(outdated)?;
        if self.last_confirmed() != Some(stored.revision) {
            let definition = self.definitions.decoded_once(&stored).map_err(|_| outdated())?;
            if storage_version(&definition) != self.version {
                return Err(outdated());
            }
            *self.confirmed.lock() = Some(stored.revision);
        }
        Ok(stored.revision)
    }

    fn last_confirmed(&self) -> Option<Revision> {
        *self.confirmed.lock()
    }

    /// What a transaction has to compare so that it writes only while the CRD has this version.
    pub(super) async fn condition(&self, at: At) -> Result<Unchanged, Error> {
        let revision = match self.last_confirmed().filter(|_| at != At::MostRecent) {
            Some(revision) => revision,
            None => self.confirm().await?,
        };
        Ok(Unchanged { key: self.key.clone(), revision })
    }
}
