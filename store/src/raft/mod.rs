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
pub(crate) use cluster_test::harness::idle_node;
#[cfg(test)]
mod leader_test;
#[cfg(test)]
mod peer_test;

#[cfg(test)]
pub(crate) use base::consensus::LeaseTime;
pub(crate) use base::consensus::{Consensus, MemberId, RaftStatus};
pub use base::error::Error;
pub(crate) use base::trace::{Spent, Trace};
pub(crate) use base::wire;
pub(crate) use feed::{Feed, History};
pub(crate) use membership::join::has_peer;
pub(crate) use membership::join::join;
pub(crate) use node::past::Jumped;
pub use node::{Handle, Node};
pub(crate) use peers::{CLUSTER_ID_HEADER, Dials, MEMBERS_PATH, put_version};
pub(crate) use peers::{Dial, Way};
pub(crate) use start::start;
pub(crate) use start::{Membership, Outside, Rooms, restored_membership};
pub use start::{Opened, Running, open, open_state};
pub(crate) use storage::lineage::Lineage;
pub(crate) use storage::snapshot::Exporter;
pub(crate) use storage::state_dir::parse as parse_generation;
pub use storage::watchdog::End;
pub(crate) use storage::{offline, seed};
