//! Raft: replication, leadership and reads. openraft is named only in this room.
//!
//! ```text
//! start ─▶ service ─▶ node, feed ─▶ membership ─▶ leases ─▶ writes ─▶ reads ─▶ leadership ─▶ peers ─▶ storage ─▶ base
//! ```
//! A part imports only those to its right, and its tasks get only that part. `tidy` checks the imports. openraft decides
//! elections and commits; these parts own what it leaves open.

mod base;
mod feed;
mod leadership;
mod leases;
mod membership;
mod node;
mod peers;
mod reads;
mod service;
mod start;
mod storage;
mod writes;

#[cfg(test)]
mod cluster_test;
#[cfg(test)]
mod leader_test;
#[cfg(test)]
mod peer_test;

pub use base::consensus::{Consensus, LeaseTime, MemberId, RaftStatus, Unserved};
pub use base::error::Error;
pub(crate) use base::replicate::{CommandsOnly, Replicate};
pub use base::trace::{Spent, Trace};
pub(crate) use base::wire;
pub(crate) use feed::{Feed, History};
pub(crate) use membership::join::has_peer;
pub(crate) use membership::join::join;
pub(crate) use node::past::Jumped;
pub use node::{Handle, Node};
pub(crate) use peers::{CLUSTER_ID_HEADER, Dials, MEMBERS_PATH, put_version};
pub use peers::{Dial, Failure, InProcess, Way};
pub(crate) use start::start_with;
pub use start::{Membership, Opened, Outside, Rooms, Running, open, open_state, restored_membership, start};
pub(crate) use storage::lineage::Lineage;
pub use storage::snapshot::Exporter;
pub use storage::state_dir::OpenEngine;
pub(crate) use storage::state_dir::parse as parse_generation;
pub use storage::watchdog::End;
pub(crate) use storage::{offline, seed};
