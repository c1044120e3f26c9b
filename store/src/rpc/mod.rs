//! The services: etcd's gRPC API on top of `raft`, `mvcc`, `watch` and `lease`. tonic is named only here and in `proto`.
//!
//! A call is checked (`validate`), admitted (`kv`: quota, alarms), proposed or read, and answered with a header
//! (`header`) or a status (`status`). What holds for every call (metrics, size limits, the caller's metadata) is in `layer`.

mod admission;
mod auth;
pub(crate) mod authorize;
mod body;
mod cluster;
mod context;
mod deadline;
pub(crate) mod disk_alarm;
mod durations;
mod election;
pub(crate) mod fence;
mod fitness;
mod gzip;
mod header;
mod health;
pub(crate) mod joining;
pub(crate) mod kv;
mod layer;
mod leaderless;
mod lease;
mod lock;
mod maintenance;
mod observe;
mod phases;
mod queue;
mod range_stream;
mod server;
pub(crate) mod sharing;
mod snapshot_stream;
mod spliced;
pub(crate) mod status;
mod unary;
pub(crate) mod validate;
mod watch;
mod write;

#[cfg(test)]
mod socket_test;
#[cfg(test)]
pub(crate) mod testing;

pub(crate) use auth::AuthService;
pub(crate) use cluster::ClusterService;
#[cfg(test)]
use context::Leases;
pub(crate) use context::{Context, Limits, Parts};
pub(crate) use election::ElectionService;
#[cfg(any(test, fuzzing))]
pub(crate) use gzip::fuzz as fuzz_gzip;
pub(crate) use health::HealthService;
pub(crate) use kv::KvService;
pub(crate) use lease::LeaseService;
pub(crate) use lock::LockService;
pub(crate) use maintenance::MaintenanceService;
pub(crate) use server::services;
pub(crate) use server::{kv_shortcut, unknown};
pub(crate) use snapshot_stream::{Snapshots, StreamBackup};
pub(crate) use watch::WatchService;

/// The version that the cluster agrees on.
pub(crate) const CLUSTER_VERSION: &str = "3.7.0";
