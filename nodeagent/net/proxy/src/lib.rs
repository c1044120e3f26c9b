//! The Service proxy: keeps the nftables table `inet fairlead-proxy` equal to the cluster's Services and EndpointSlices.
//!
//! ```text
//! Service, EndpointSlices ─service─▶ frontends ─state─▶ one owner per address and port ─rules─▶ items ─▶ kernel
//! ```
//! [`Proxy`] runs in the node agent, and [`command`] runs it alone with kube-proxy's flags. `docs/cluster/services.md` describes the
//! behaviour, which follows kube-proxy's nftables mode.

mod apiservers;
mod challenge;
pub mod command;
mod config;
mod flows;
mod health;
mod metrics;
mod proxy;
mod rules;
mod server;
mod service;
mod state;

pub use config::{Config, NodePortAddresses, PodTraffic};
pub use proxy::{Proxy, Summary};

/// The name of the proxy's table in the `inet` family.
pub const TABLE: &str = "fairlead-proxy";

#[cfg(test)]
mod packets_test;
#[cfg(test)]
mod state_test;
#[cfg(test)]
mod unreachable_test;
