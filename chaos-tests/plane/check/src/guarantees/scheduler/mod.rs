//! Guarantees of one layer. The scheduler.

pub(super) mod bound_once;
pub(super) mod nodes_not_overcommitted;
pub(super) mod pods_get_scheduled;
pub(super) mod preemption_has_cause;
mod usage;
