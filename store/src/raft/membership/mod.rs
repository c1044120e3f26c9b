//! Who belongs to the cluster: joining it, changing its members, and admitting their calls.
//!
//! Its one task, `reconfigure`, appends the change that apply has accepted.

pub(super) mod admission;
pub(super) mod join;
pub(super) mod probation;
pub(super) mod reconfigure;
