//! Raft: replication, leadership and reads. openraft is named only in this room.
//!
//! ```text
//! Consensus ─▶ node ─▶ proposer ─▶ openraft ─▶ log_store ─▶ store::log
//!                └─▶ reads            ├─▶ network ─▶ peers
//!                                     └─▶ state_machine ─▶ apply ─▶ answers
//! ```
//! openraft decides; this room owns what it leaves open: packed batches in order, shared ReadIndex rounds, a
//! deadline on every reply, pre-vote on the wire, whose answer goes where, and the end of a member whose core is dead.

mod align;
mod answers;
mod appender;
mod catch_up;
mod consensus;
mod divergence;
mod failover;
mod feed;
mod first_election;
mod fitness;
mod force;
mod join;
mod leader;
mod leases;
mod lineage;
mod log_store;
mod network;
mod node;
pub(crate) mod offline;
mod proposer;
mod reads;
mod receiving;
mod reconfigure;
mod resend;
mod retention;
mod runtime;
pub(crate) mod seed;
mod sequence;
mod snapshot;
mod start;
mod state_dir;
mod state_machine;
mod timing;
mod trace;
mod transfer;
mod types;
mod upgrade;
mod voting;
mod watchdog;
mod window;
pub(crate) mod wire;

#[cfg(test)]
mod cluster_test;
#[cfg(test)]
mod leader_test;
#[cfg(test)]
mod peer_test;
#[cfg(test)]
mod suite_test;

pub use consensus::{Consensus, LeaseTime, MemberId, RaftStatus, Unserved};
pub(crate) use feed::{Feed, History};
pub(crate) use join::{Joined, REPLACE_ADVICE, join};
pub(crate) use lineage::Lineage;
pub(crate) use network::{CLUSTER_ID_HEADER, MEMBERS_PATH, put_version};
pub use network::{Dial, Failure, InProcess, Way};
pub use node::{Handle, Node};
pub use snapshot::Exporter;
pub(crate) use start::start_with;
pub use start::{
    End, Error, Membership, Opened, Outside, Rooms, Running, open, open_state, restored_membership, start,
};
pub use state_dir::OpenEngine;
pub(crate) use state_dir::{parse as parse_generation, replace_file};
pub use trace::{Spent, Trace};
