//! NetworkPolicy: keeps the nftables table `inet fairlead-policy` equal to the policies that select this node's pods.
//!
//! A pod that a policy selects is never open. The [`Gate`] holds a new pod's link until its rules are in the kernel, an unknown
//! address on a pod interface is dropped, the rules outlive the process, the [`Enforcer`] replaces them only from complete
//! caches, and the [`guard`] drops the pods' packets after a flush. `docs/cluster/network-policy.md` describes the behaviour.

mod check;
mod compile;
mod enforcer;
mod gate;
mod guard;
mod hooks;
mod pods;
mod proxy;
mod ranges;

use std::net::IpAddr;

use fairlead_nft::Interface;

pub use enforcer::{Enforcer, Summary};
pub use gate::{Error, Gate};
pub use guard::{GUARD_TABLE, guard};

/// The name of the table in the `inet` family.
pub const TABLE: &str = "fairlead-policy";

/// The enforcer's settings.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// The name of this node.
    pub node_name: String,
    /// The interfaces that lead only to this node's pods. Packets from or to an unknown address on them are dropped.
    pub pod_interfaces: Vec<Interface>,
    /// The sandboxes that exist at the start, which a pod's status may not show yet.
    pub sandboxes: Vec<Sandbox>,
}

/// The network of a pod on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sandbox {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's UID. A static pod has the policies of its mirror pod.
    pub uid: String,
    /// Its addresses.
    pub addresses: Vec<IpAddr>,
}

#[cfg(test)]
mod policy_test;
