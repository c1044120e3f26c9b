//! Records a Node's deletion before the Node is removed, so that no Node goes without ending its certificates.
//!
//! Only a cluster of `fairlead server` keeps such records, because only there is a machine admitted for the name again.
//! A record that is in effect stays so. A further deletion of that name therefore names no UID, and takes effect before the removal.
//! The record's own annotation [`NODE_KEY`] lists the keys that deletions have revoked, newest first and separated by spaces.

use std::sync::Weak;

use fairlead_api::gvk::GroupResource;
use fairlead_api::status::{Reason, Status};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{ConfigMap, Node};
use fairlead_typed::well_known::{NODE_KEY, NodeDeletion, SETTINGS, SYSTEM};

use super::Stores;
use super::store::Store;
use super::terms::{Place, Terms};
use crate::objects::Objects as _;
use crate::storage::{At, Error, Revision};

const CONFIG_MAPS: GroupResource = GroupResource::of("", "configmaps");
const NODES: GroupResource = GroupResource::of("", "nodes");
/// The length of a SHA-256 in hex.
const KEY_LENGTH: usize = 64;
const REVOKED_KEYS_MAX: usize = 64;
/// The longest name of a ConfigMap.
const NAME_MAX: usize = 253;

/// Revokes the key that the Node names, and the one that was admitted last.
fn revoke_keys(record: &mut ConfigMap, node: Option<&Node>) {
    let (named, admitted) = (node.and_then(|node| node.annotation(NODE_KEY)), NodeDeletion::read(record).key);
    let earlier = record.annotation(NODE_KEY).unwrap_or_default().split(' ');
    let mut keys = Vec::new();
    for key in named.into_iter().chain(admitted.as_deref()).chain(earlier) {
        if key.len() == KEY_LENGTH && keys.len() < REVOKED_KEYS_MAX && !keys.contains(&key) {
            keys.push(key);
        }
    }
    let keys = keys.join(" ");
    record.meta_mut().annotations_mut().insert(NODE_KEY, keys);
}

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
            let node = match uid {
                Some(_) => stores.get_live(&NODES, "", &place.name).await?,
                None => None,
            };
            let node = node.as_deref().map(Node::from_ref);
            // A record with this Node's UID would have no effect until the removal, which can still fail.
            let replaces_one_in_effect = old.is_some() && NodeDeletion::read(&record).is_in_effect(node);
            let uid = uid.filter(|_| !replaces_one_in_effect);
            revoke_keys(&mut record, node);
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
