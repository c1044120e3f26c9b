//! Whole clusters: `TestCluster` in this process, and `fairlead dev` with fake nodes and with containers.
//!
//! The tests with containers need root, a statically linked `busybox` and `kubectl`; the pull also `docker-registry` and `skopeo`.

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

mod command;
pub(crate) mod containers;
mod federation;
mod harness;
mod library;
mod network;
mod tenants;
mod trace;
mod why;
