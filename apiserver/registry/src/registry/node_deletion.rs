//! Records a Node's deletion before the Node is removed, so that no Node goes without ending its certificates.
//!
//! Only a cluster of `fairlead server` keeps such records, because only there is a machine admitted for the name again.

use std::sync::Weak;

use fairlead_api::gvk::GroupResource;
use fairlead_api::status::{Reason, Status};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::ConfigMap;
use fairlead_typed::well_known::{NodeDeletion, SETTINGS, SYSTEM};

use super::Stores;
use super::store::Store;
use super::terms::{Place, Terms};
use crate::objects::Objects as _;
use crate::storage::{At, Error, Revision};

const CONFIG_MAPS: GroupResource = GroupResource::of("", "configmaps");
/// The longest name of a ConfigMap.
const NAME_MAX: usize = 253;

impl Store {
    /// To be called before the object at `revision` is removed. It does nothing unless that is a Node.
    pub(super) async fn before_removal(&self, place: &Place, terms: &Terms, revision: Revision) -> Result<(), Status> {
        let stores = self.0.deletion_records.as_ref().and_then(Weak::upgrade);
        match stores.filter(|_| !terms.dry_run) {
            Some(stores) => self.record_deletion(&stores, place, revision).await,
            None => Ok(()),
        }
    }

    async fn record_deletion(&self, stores: &Stores, place: &Place, revision: Revision) -> Result<(), Status> {
        let name = NodeDeletion::name(&place.name);
        // No machine is admitted for a name that leaves no room for its record.
        if name.len() > NAME_MAX || stores.get_live(&CONFIG_MAPS, SYSTEM, SETTINGS).await?.is_none() {
            return Ok(());
        }
        loop {
            // The record is read before the Node, so that a late request cannot undo the admission of the next machine.
            let old = stores.get_live(&CONFIG_MAPS, SYSTEM, &name).await?;
            let uid = match self.0.storage.get(&self.key(place)?, At::MostRecent).await {
                Ok(read) => match read.object.filter(|node| node.revision == revision) {
                    Some(node) => node.attributes.uid.as_deref().map(str::to_owned),
                    // The removal will fail its comparison.
                    None => return Ok(()),
                },
                Err(Error::Undecodable(_)) => None,
                Err(error) => return Err(self.about(place, "delete").explain(error)),
            };
            let kept = old.as_deref().map(ConfigMap::from_ref).cloned();
            let mut record = kept.unwrap_or_else(|| ConfigMap::named(SYSTEM, &name));
            NodeDeletion { uid, time: Some(self.now().seconds), key: None }.write(&mut record);
            let written = match old {
                Some(_) => stores.update(&CONFIG_MAPS, "", record.into_object()).await,
                None => stores.create(&CONFIG_MAPS, record.into_object()).await,
            };
            match written {
                Err(status)
                    if matches!(status.reason, Some(Reason::AlreadyExists | Reason::Conflict | Reason::NotFound)) => {}
                written => return written.map(drop),
            }
        }
    }
}
