//! The group `apps`: controllers that keep pods running, and the revisions of what they run.

#[cfg(test)]
mod apps_test;
pub(crate) mod controller_revision;
pub(crate) mod daemon_set;
pub(crate) mod deployment;
pub(crate) mod replica_set;
pub(crate) mod stateful_set;
