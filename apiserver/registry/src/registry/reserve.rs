//! Writes of Services take and free what Services get of the cluster's, see [`crate::allocation`]. Other stores reserve nothing.

use std::sync::{Arc, OnceLock};

use fairlead_api::object::Object;
use fairlead_api::status::Status;
use fairlead_kinds::Part;

use super::errors::Fault;
use super::store::Store;
use super::terms::Terms;
use crate::allocation::{Allocation, Reservation};
use crate::storage;

/// Where the store of Services finds it: it needs stores itself, and so comes after them.
pub(crate) type Allocating = Arc<OnceLock<Arc<Allocation>>>;

impl Store {
    fn allocation(&self) -> Option<&Allocation> {
        self.0.allocation.as_ref()?.get().map(|allocation| &**allocation)
    }

    /// Takes what an object needs that has its name, and completes it.
    pub(crate) async fn reserve(
        &self,
        terms: &Terms,
        object: &mut Object,
        old: Option<&Object>,
    ) -> Result<Option<Reservation<'_>>, Status> {
        match self.allocation().filter(|_| terms.part == Part::Main) {
            Some(allocation) => allocation.allocate(object, old, terms.dry_run).await.map(Some),
            None => Ok(None),
        }
    }

    /// Frees all that an object had which is gone.
    pub(crate) async fn release(&self, terms: &Terms, gone: &Arc<storage::Object>) {
        let Some(allocation) = self.allocation().filter(|_| !terms.dry_run) else { return };
        match self.decoded(gone) {
            Ok(gone) => allocation.release(&gone).await,
            Err(status) => tracing::warn!(
                error = status.message,
                "failed to decode a deleted Service; the repair loop will release its cluster IPs and node ports"
            ),
        }
    }
}

/// Ends a reservation as its write has ended. Where nobody can tell, all stays taken until the repair finds out.
pub(crate) async fn settle(held: Option<Reservation<'_>>, fault: Option<&Fault>) {
    match (held, fault) {
        (None, _) => {}
        (_, Some(Fault::Storage(error))) if error.is_outcome_unknown() => {}
        (Some(held), None) => held.commit().await,
        (Some(held), Some(_)) => held.roll_back().await,
    }
}
