//! The services: etcd's gRPC API on top of `raft`, `mvcc`, `watch` and `lease`. tonic is named only here and in `proto`.
//!
//! A call is checked (`validate`), admitted (`kv`: quota, alarms), proposed or read, and answered with a header
//! (`header`) or a status (`status`). What holds for every call (metrics, size limits, the caller's metadata) is in `layer`.

mod admission;
mod auth;
mod authorize;
mod body;
mod cluster;
mod context;
mod deadline;
pub mod disk_alarm;
mod durations;
mod election;
mod exporter;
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
mod snapshot_stream;
mod spliced;
pub mod status;
mod unary;
pub mod validate;
mod watch;
mod write;

#[cfg(test)]
mod socket_test;
#[cfg(test)]
pub(crate) mod testing;

pub use admission::growth;
pub use auth::AuthService;
pub use cluster::ClusterService;
pub(crate) use context::Extras;
pub use context::{Context, Leases, Limits, Parts};
pub use election::ElectionService;
#[cfg(any(test, fuzzing))]
pub(crate) use gzip::fuzz as fuzz_gzip;
pub use health::HealthService;
pub use kv::KvService;
pub use lease::LeaseService;
pub use lock::LockService;
pub use maintenance::MaintenanceService;
pub use phases::{Phase, Phases};
pub use server::services;
pub(crate) use server::{kv_shortcut, unknown};
pub use snapshot_stream::{Snapshots, StreamBackup};
pub use watch::WatchService;

// A released path.
pub use crate::server::http::client::routes;

/// The version that the services report: the contract's level.
pub const SERVER_VERSION: &str = "3.7.1";

/// The version that the cluster agrees on.
pub const CLUSTER_VERSION: &str = "3.7.0";
