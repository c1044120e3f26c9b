//! The fence: a replicated switch that freezes the cluster for the move back to etcd.
//!
//! ```text
//! rpc::fence ─▶ log ─▶ apply ─▶ record and Mirror ─▶ prepare: member.for-etcd ─▶ recovery::switch_to_etcd, when stopped
//! ```
//! Guarantees: between the entry that sets the fence and the one that cancels it, apply runs only what `apply::fence::admits` lists. So all
//! members hold the same keys, leases, users and membership, whenever they get to that entry. Leases do not age meanwhile.
//! Does not: stop Raft, watches, serializable reads or backups. A restore drops the fence.

#[cfg(test)]
mod fence_test;

use std::sync::atomic::{AtomicBool, Ordering};

use prost::Message as _;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::base::config::etcd_settings::EtcdSettings;
use crate::state::jump::Jump;
use crate::storage::engine::{self, Family, Snapshot};

/// On a client port, for root: GET returns the [`Report`], PUT sets the fence first, and DELETE cancels it first.
pub const PATH: &str = "/fairlead/fence";

/// The message with which clients' requests are rejected.
pub const MESSAGE: &str =
    "fairlead: the cluster is fenced for the move back to etcd; to serve again, run `fairlead back-to-etcd --cancel`";

/// The prefix of [`KEY`], by which a backup carries the record as it does other tables.
pub(crate) const TABLE: &[u8] = b"fence/";
/// The key of the [`Fence`] in `Family::Meta`.
pub(crate) const KEY: &[u8] = b"fence/state";

/// One member's view of the fence.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The cluster's id.
    pub cluster: u64,
    /// The member's id.
    pub member: u64,
    /// How often the fence has been set or cancelled.
    pub generation: u64,
    /// Whether it is set.
    pub is_set: bool,
    /// The member's `--data-dir`, as an absolute path.
    pub data_dir: String,
    /// The member's `--wal-dir`, as an absolute path.
    pub wal_dir: Option<String>,
    /// Why the member could not prepare etcd's directory, or could not be switched to it.
    pub obstacle: Option<String>,
    /// etcd's directory for this generation, once it is complete.
    pub prepared: Option<Prepared>,
    /// For each release that the request names. Empty from a member that cannot tell.
    #[serde(default)]
    pub etcd_settings: Vec<EtcdSettings>,
}

/// What a prepared directory holds. It is equal on all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Prepared {
    /// The id of the etcd cluster. It is new, so that members of the two programs reject each other.
    pub cluster: u64,
    /// The store's revision.
    pub revision: i64,
    /// CRC32C over all buckets of the database, as read back from the file.
    pub hash: u32,
}

/// The replicated record, and the body of the proposal that replaces it.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Fence {
    /// Counts the changes, so it is odd while the fence is set. A delayed or repeated proposal has an outdated one.
    #[prost(uint64, tag = "1")]
    pub(crate) generation: u64,
    /// Random. The etcd cluster's id is derived from it.
    #[prost(uint64, tag = "2")]
    pub(crate) nonce: u64,
    /// The index of the entry that made the change; 0 in a proposal.
    #[prost(uint64, tag = "3")]
    pub(crate) index: u64,
    /// A jump of the revision that takes effect when the fence is cancelled, since etcd's directory cannot have it.
    #[prost(message, optional, tag = "4")]
    pub(crate) jump: Option<Jump>,
}

impl Fence {
    pub(crate) fn deferring(self, jump: Jump) -> Fence {
        let earlier = self.jump.unwrap_or(jump);
        Fence { jump: Some(Jump { known: jump.known.max(earlier.known), to: jump.to.max(earlier.to) }), ..self }
    }

    pub(crate) fn load(state: &dyn Snapshot) -> Result<Fence, engine::Error> {
        let record = Fence::decode(state.get(Family::Meta, KEY)?.unwrap_or_default());
        record.map_err(|error| engine::Error::Io {
            operation: "read",
            reason: format!("the record of the fence is malformed: {error}"),
        })
    }

    pub(crate) fn is_set(self) -> bool {
        self.generation % 2 == 1
    }

    pub(crate) fn follows(self, current: Fence) -> bool {
        self.generation.checked_sub(1) == Some(current.generation)
    }
}

/// The applied record, in memory.
#[derive(Debug, Default)]
pub(crate) struct Mirror {
    /// Read by every request; the channel would take a lock.
    is_set: AtomicBool,
    record: watch::Sender<Fence>,
}

impl Mirror {
    pub(crate) fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }

    pub(crate) fn get(&self) -> Fence {
        *self.record.borrow()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Fence> {
        self.record.subscribe()
    }

    pub(crate) fn replace(&self, fence: Fence) {
        self.is_set.store(fence.is_set(), Ordering::Release);
        self.record.send_replace(fence);
    }
}
