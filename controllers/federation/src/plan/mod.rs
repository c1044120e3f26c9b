//! The federation's decisions, as functions of their inputs. No I/O, and no clock.
//!
//! In a move, a policy's other objects leave a member after its workloads, and a Service also waits for any other workload of its
//! namespace that is leaving. A workload is an object with a pod template, or a custom resource outside the Gateway and
//! Multi-Cluster Services APIs.

pub(crate) mod budget;
#[cfg(test)]
mod chart_test;
pub(crate) mod claims;
#[cfg(test)]
mod claims_test;
mod divide;
mod exclusive;
pub(crate) mod fleet;
mod input;
pub(crate) mod manifest;
pub(crate) mod orders;
pub(crate) mod ordinals;
#[cfg(test)]
mod plan_test;
pub(crate) mod readiness;
pub(crate) mod report;
pub(crate) mod roles;
mod select;
pub(crate) mod sum;
#[cfg(test)]
pub(crate) mod world_test;
