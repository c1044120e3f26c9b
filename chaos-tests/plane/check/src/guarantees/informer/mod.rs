//! Guarantees of one layer. Informers: caches and handlers.

mod cache;
pub(super) mod informer_converges;
pub(super) mod informer_deletes;
pub(super) mod informer_new_uid;
pub(super) mod informer_no_phantoms;
pub(super) mod informer_notifies;
pub(super) mod informer_order;
pub(super) mod informer_syncs_fresh;
