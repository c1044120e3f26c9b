//! The types that all parts of `raft` share. They have no state and no tasks.

pub(super) mod ballot;
pub(super) mod consensus;
pub(super) mod error;
pub(super) mod runtime;
pub(super) mod timing;
pub(super) mod trace;
pub(super) mod types;
pub(crate) mod wire;
