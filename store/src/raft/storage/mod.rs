//! openraft's storage: the log, the vote, the applied state and its snapshots.
//!
//! Only openraft changes them. The other parts read them, and reach openraft, through [`Replica`].
//! Tasks: `retention` has the log purged, `roles` signals changes of leader and membership, and `watchdog` ends a member whose core or engine is dead.

pub(super) mod align;
pub(super) mod answers;
pub(super) mod archiving;
pub(super) mod catch_up;
pub(super) mod disk_work;
pub(super) mod divergence;
pub(super) mod files;
pub(super) mod force;
pub(super) mod lineage;
pub(super) mod log_store;
pub(super) mod observed;
pub(crate) mod offline;
pub(super) mod receiving;
pub(super) mod replica;
pub(super) mod retention;
pub(super) mod roles;
pub(crate) mod seed;
pub(super) mod snapshot;
pub(super) mod state_dir;
pub(super) mod state_machine;
pub(super) mod succession;
#[cfg(test)]
pub(super) mod suite_test;
pub(super) mod voting;
pub(super) mod watchdog;

pub(super) use replica::Replica;
