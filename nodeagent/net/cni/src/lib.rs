//! Connects pods to their node's network: with built-in veth pairs, routed or on a bridge, or with installed CNI plugins.
//!
//! This crate stores nothing. The caller records a sandbox's addresses, or the plugins' configuration, before it attaches the
//! sandbox, so a crash cannot leak an address.

#[cfg(test)]
mod cni_test;
mod ipam;
pub mod netlink;
mod plugins;
mod repair;
mod rules;
mod taken;
mod veth;

use std::fmt::{Debug, Display};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;

use fairlead_nft::Protocol;
pub use ipam::Ranges;
pub use plugins::{Invocation, PluginList};
pub use repair::remove_other_ranges;
pub use rules::{HostPort, HostPorts, PodRules, TABLES, guard};
pub use taken::check_ports_are_free;
pub use veth::{BRIDGE_PREFIX, ROUTED_PREFIX, Veth, bring_up_loopback, detach};

/// Why the network cannot be changed. The message names the operation and the cause.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(pub String);

/// The result of a change to the network.
pub type Result<T> = std::result::Result<T, Error>;

/// Adds the operation that failed to an error.
pub trait During<T> {
    /// `operation` completes the words "failed to".
    fn during(self, operation: impl Display) -> Result<T>;
}

impl<T, E: Display> During<T> for std::result::Result<T, E> {
    fn during(self, operation: impl Display) -> Result<T> {
        self.map_err(|cause| Error(format!("failed to {operation}: {cause}")))
    }
}

/// How a pod gets its interface.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Attachment {
    /// A veth pair on the node's bridge.
    #[default]
    Bridge,
    /// A veth pair with a host route.
    Routed,
    /// The plugins that the first configuration file of a directory names.
    Plugins {
        /// The directory of the configuration files.
        conf_dir: PathBuf,
        /// The directories of the plugins' programs.
        bin_dirs: Vec<PathBuf>,
    },
}

/// The settings of a node's pod network.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// How a pod gets its interface.
    pub attachment: Attachment,
    /// The MTU of built-in interfaces. Default: the kernel's.
    pub mtu: Option<u32>,
    /// Consulted for each sandbox.
    pub gate: Option<Arc<dyn Gate>>,
}

/// A sandbox with a network namespace of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sandbox {
    /// The runtime's ID.
    pub id: String,
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
    /// The pod's UID.
    pub uid: String,
    /// Its addresses, once they are known.
    pub addresses: Vec<IpAddr>,
    /// Its host ports.
    pub host_ports: Vec<HostPort>,
}

/// Holds a sandbox back until its network policies are in force.
pub trait Gate: Debug + Send + Sync {
    /// Resolves when the sandbox may send and receive.
    fn admit<'a>(&'a self, sandbox: &'a Sandbox) -> BoxFuture<'a, Result<()>>;

    /// The sandbox's interface is gone.
    fn release(&self, sandbox: &Sandbox);

    /// What the latest check of the sandboxes' interfaces, routes and host ports could not restore.
    fn report(&self, _problems: Vec<Error>) {}
}
