//! Moving from etcd and back under Kubernetes. `store/cli/tests/process/migration` has the moves of a store alone.

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

mod kubernetes;
