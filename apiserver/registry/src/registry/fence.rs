//! A leader's fence: its writes go through only while nobody else has been elected.
//!
//! ```text
//! fairlead-lease-epoch: kube-system/kube-controller-manager/4
//! fairlead-lease-holder: host_1f3a
//!      ╰─ the Lease has changed hands four times, to this holder? ─▶ one transaction: is it unchanged since? and the object? then write
//! ```
//! A permit that ends by the leader's own clock cannot stop what has left already, or what a paused machine sends before it
//! looks at the clock. This does, since the Lease is compared where the write happens.
//! Promises: nothing that a former leader sends is written after somebody else has the Lease. A renewal meanwhile costs one more
//! try, no refusal.
//! Does not: ask whether the client may read the Lease: it learns at most that a number or a holder is not the right one.

use std::sync::Arc;

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Value;
use fairlead_api::status::Status;

use super::Stores;
use super::store::Store;
use crate::storage::{At, Error, Key, Unchanged};

const LEASES: GroupResource = GroupResource::of("coordination.k8s.io", "leases");

/// What a leader says of itself.
#[derive(Clone, Debug)]
pub struct Fence {
    leases: Arc<Store>,
    lease: Key,
    /// How often the Lease had changed hands when it was elected.
    transitions: i64,
    /// Its identity. Leaders of earlier releases send none.
    holder: Option<Arc<str>>,
}

impl Fence {
    /// Of `namespace/name/transitions`, as the header has it.
    ///
    /// # Errors
    /// That it says something else.
    pub fn read(stores: &Stores, text: &str) -> Result<Fence, Status> {
        let parts: Vec<&str> = text.split('/').collect();
        let transitions = parts.last().and_then(|transitions| transitions.parse().ok());
        let ([namespace, name, _], Some(transitions)) = (parts.as_slice(), transitions) else {
            let text = fairlead_api::text::quote(text);
            return Err(Status::bad_request(format!(
                "invalid fairlead-lease-epoch header {text}: expected NAMESPACE/LEASE/TRANSITIONS"
            )));
        };
        let (leases, place) = stores.find(&LEASES, namespace, name)?;
        let lease = leases.key(&place)?;
        Ok(Fence { leases, lease, transitions, holder: None })
    }

    /// Also compares the Lease's holder, since the transitions start again when a Lease is deleted.
    #[must_use]
    pub fn held_by(self, holder: Option<Arc<str>>) -> Fence {
        Fence { holder, ..self }
    }

    /// The revision of the Lease, if the leader leads by it.
    async fn check(&self, at: At) -> Result<Unchanged, Error> {
        let fenced = |found| Error::Fenced { lease: self.lease.clone(), expected: self.transitions, found };
        let stored = self.leases.0.storage.get(&self.lease, at).await?.object.ok_or_else(|| fenced(0))?;
        // What cannot be read names no leader.
        let lease = self.leases.decoded(&stored).map_err(|_| fenced(0))?;
        let spec = |field| lease.fields.map("spec")?.get(field);
        let transitions = spec("leaseTransitions").and_then(Value::as_int).unwrap_or_default();
        if transitions != self.transitions {
            return Err(fenced(transitions));
        }
        if self.holder.is_some() && self.holder.as_deref() != spec("holderIdentity").and_then(Value::as_str) {
            return Err(Error::Deposed { lease: self.lease.clone() });
        }
        Ok(Unchanged { key: self.lease.clone(), revision: stored.revision })
    }

    /// What a transaction has to compare so that it writes only while the leader leads.
    ///
    /// # Errors
    /// [`Error::Fenced`] or [`Error::Deposed`] when it no longer does.
    pub(super) async fn condition(&self, at: At) -> Result<Unchanged, Error> {
        match self.check(at).await {
            // The cache may be behind, which the transaction notices; only the store itself can say no.
            Err(Error::Fenced { .. } | Error::Deposed { .. }) if at != At::MostRecent => {
                self.check(At::MostRecent).await
            }
            checked => checked,
        }
    }
}
