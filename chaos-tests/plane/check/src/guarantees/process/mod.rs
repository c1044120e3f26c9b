//! Guarantees of one layer. Processes, and the run as a whole.

pub(super) mod coverage;
pub(super) mod memory_is_flat;
pub(super) mod no_crash;
mod well_formed;
pub(super) mod workload_assertions;
