//! A whole cluster in one process, for tests: store, apiserver, controllers, scheduler and fake nodes, all on loopback.
//!
//! ```no_run
//! # async fn example() -> Result<(), fairlead_testing::Error> {
//! let cluster = fairlead_testing::TestCluster::builder().nodes(3).start().await?;
//! let client = cluster.client();
//! # Ok(())
//! # }
//! ```
//!
//! The components talk to each other over TLS, as separate processes would. [`Pki`] and [`NodeWaiter`] serve programs that run
//! some components as processes of their own.

mod cluster;
mod components;
mod pki;
mod ready;

pub use cluster::{Builder, TestCluster, node_name};
pub use pki::{CLUSTER_CIDR, Pki, SERVICE_CIDR};
pub use ready::NodeWaiter;

/// Why a cluster cannot start or go on. The message names the operation and its causes.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

/// Adds the operation that failed to an error.
trait During<T> {
    fn during(self, operation: impl std::fmt::Display) -> Result<T, Error>;
}

impl<T, E: std::error::Error + 'static> During<T> for Result<T, E> {
    fn during(self, operation: impl std::fmt::Display) -> Result<T, Error> {
        self.map_err(|error| Error(format!("cannot {operation}: {}", fairlead_errors::chain(&error))))
    }
}
