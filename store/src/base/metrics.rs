//! Every metric family of the store, by etcd's names, labels, types and buckets, so that etcd's alerts and dashboards work.
//!
//! [`Metrics`] is built on a registry that it is given; there are no statics. A room takes clones of the handles that it
//! moves. What a room does not move is set at the scrape (`http::metrics`) from what the doors tell.
//! Does not: hold our own families beyond etcd's; those come under the prefix `fairlead_`.
//! Source: etcd `server/**/metrics.go` (names, help, buckets), go-grpc-prometheus (`grpc_server_*`).

mod disk;
mod grpc;
mod lease;
mod mvcc;
mod network;
mod process;
pub(crate) mod release;
mod server;
pub(crate) mod sharing;
mod watch;

pub use disk::Disk;
pub(crate) use grpc::{Grpc, MethodMetrics, Shape};
pub use grpc::{METHODS, Method};
pub use lease::Lease;
pub use mvcc::Mvcc;
pub use network::Network;
pub use process::Process;
pub use server::Server;
pub use watch::Watch;

use prometheus::Registry;

use crate::base::config::MetricsLevel;

/// All families. Cheap to clone: every handle is shared.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// `etcd_server_*`, `etcd_cluster_*`, `etcd_debugging_server_*`.
    pub server: Server,
    /// `etcd_mvcc_*`, `etcd_debugging_mvcc_*`.
    pub mvcc: Mvcc,
    /// `etcd_disk_*`, `etcd_snap_*` and their debugging kin.
    pub disk: Disk,
    /// `etcd_network_*`.
    pub network: Network,
    /// `etcd_debugging_lease_*`, `etcd_debugging_auth_*`.
    pub lease: Lease,
    /// `etcd_debugging_server_watch_send_loop_*`.
    pub watch: Watch,
    /// `grpc_server_*`.
    pub grpc: Grpc,
    /// `process_*`, `os_fd_*`.
    pub process: Process,
    pub(crate) release: release::Release,
    pub(crate) sharing: sharing::Sharing,
    registry: Registry,
}

impl Metrics {
    /// Makes and registers every family.
    ///
    /// # Errors
    /// Where `registry` already has a family of the same name.
    pub fn new(registry: Registry) -> Result<Metrics, prometheus::Error> {
        Metrics::at_level(registry, MetricsLevel::Extensive)
    }

    /// Like [`Metrics::new`], but `grpc_server_handling_seconds` is exported only at the extensive level.
    pub(crate) fn at_level(registry: Registry, level: MetricsLevel) -> Result<Metrics, prometheus::Error> {
        Ok(Metrics {
            server: Server::register(&registry)?,
            mvcc: Mvcc::register(&registry)?,
            disk: Disk::register(&registry)?,
            network: Network::register(&registry)?,
            lease: Lease::register(&registry)?,
            watch: Watch::register(&registry)?,
            grpc: Grpc::register(&registry, level)?,
            process: Process::register(&registry)?,
            release: release::Release::register(&registry)?,
            sharing: sharing::Sharing::register(&registry)?,
            registry,
        })
    }

    /// Where they are registered.
    #[must_use]
    pub fn registry(&self) -> &Registry {
        &self.registry
    }
}

#[cfg(test)]
#[path = "metrics_test.rs"]
mod tests;
