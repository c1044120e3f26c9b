//! Moving from etcd and back under Kubernetes. `store/cli/tests/process/migration` has the moves of a store alone.

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

#[allow(dead_code, reason = "the store's tests use the rest")]
#[path = "../../store/cli/tests/process/migration/harness.rs"]
mod harness;
mod kubernetes;
