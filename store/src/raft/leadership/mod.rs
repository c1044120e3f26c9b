//! Who leads, who should, and the hand-over from one to the other.
//!
//! Tasks: `leader` publishes who leads, `fitness::monitor` samples this member, `fitness::survey` hands over to a better one,
//! and `failover` and `first_election` start elections. None of them appends an entry.

pub(super) mod failover;
pub(super) mod first_election;
pub(super) mod fitness;
pub(super) mod leader;
pub(super) mod transfer;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use tokio::sync::{RwLock, RwLockReadGuard, watch};

use crate::raft::base::consensus::MemberId;
use crate::raft::peers::Peers;
use crate::raft::storage::Replica;
use crate::state::command::Unserved;

/// What this member knows of the leader, and of its own fitness to lead.
pub(crate) struct Leadership {
    replica: Arc<Replica>,
    peers: Peers,
    heard: leader::Heard,
    fitness: fitness::Fitness,
    streams: failover::Streams,
    live_leader: watch::Receiver<Option<MemberId>>,
    /// The term that this member leads, by its own account.
    leading: watch::Receiver<Option<u64>>,
    /// The last term in which this member has tried to hand over before it stops.
    stepped_down_in: AtomicU64,
    /// Locked for writing while the target of a transfer gets the rest of the log.
    appends: RwLock<()>,
}

impl Leadership {
    /// The second result is for [`leader::follow`].
    pub(super) fn new(replica: Arc<Replica>, peers: Peers) -> (Arc<Self>, leader::Followed) {
        let followed = leader::Followed { leader: watch::Sender::new(None), leading: watch::Sender::new(None) };
        let (live_leader, leading) = (followed.leader.subscribe(), followed.leading.subscribe());
        let (heard, (fitness, streams, stepped_down_in, appends)) = (leader::Heard::new(), Default::default());
        (
            Arc::new(Self { replica, peers, heard, fitness, streams, live_leader, leading, stepped_down_in, appends }),
            followed,
        )
    }

    /// Waits while a transfer is being prepared. Hold the result until the entry is queued.
    pub(super) async fn permit_append(&self) -> RwLockReadGuard<'_, ()> {
        self.appends.read().await
    }

    /// Counts an append stream of `peer` as open until the result is dropped.
    pub(super) fn open_stream(&self, peer: u64) -> failover::OpenStream {
        self.streams.open(peer)
    }

    /// The leader, if it has been heard within its lease.
    pub(super) fn live_leader(&self) -> Option<u64> {
        self.live_leader.borrow().map(|leader| leader.0)
    }

    pub(super) fn watch_live_leader(&self) -> watch::Receiver<Option<MemberId>> {
        self.live_leader.clone()
    }

    /// Follows the term that this member leads, by its own account.
    pub(super) fn leading(&self) -> watch::Receiver<Option<u64>> {
        self.leading.clone()
    }

    /// Why a request had to wait too long.
    pub(super) fn timed_out(&self, leader_before: Option<u64>) -> Unserved {
        let leader = *self.live_leader.borrow();
        match leader {
            None => Unserved::TimeoutConnectionLost,
            Some(now) if leader_before.is_some_and(|before| before != now.0) => Unserved::TimeoutLeaderFailed,
            Some(_) => Unserved::Timeout,
        }
    }

    fn note_leader(&self, leader: Option<MemberId>, term: u64) {
        match leader {
            Some(leader) => tracing::info!(target: "raft", %leader, term, "a leader is known"),
            None => tracing::warn!(target: "raft", term, "no message from a leader within the leader lease"),
        }
        let server = &self.replica.metrics.server;
        server.has_leader.set(i64::from(leader.is_some()));
        server.is_leader.set(i64::from(leader == Some(MemberId(self.replica.me))));
    }
}
