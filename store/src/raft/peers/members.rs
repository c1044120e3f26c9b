//! Whom this member can call: follows the group's membership, so that every member of it has an address.
//!
//! openraft makes channels only where it replicates, which is at the leader; a follower forwards too.

use futures::stream::{FuturesUnordered, StreamExt as _};
use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver;
use tokio_util::sync::CancellationToken;

use super::Peers;
use crate::raft::base::types::TypeConfig;
use crate::raft::base::wire;
use crate::raft::storage::state_machine::StateMachine;
use crate::state::member::Members;

/// Learns the addresses of each membership that becomes effective, and notifies and forgets the removed members, until shutdown.
pub(crate) async fn follow(
    peers: Peers,
    members: Members,
    raft: Raft<TypeConfig, StateMachine>,
    shutdown: CancellationToken,
) {
    let (mut changes, mut roster) = (raft.server_metrics(), members.watch_roster());
    let mut notices = FuturesUnordered::new();
    loop {
        let effective = changes.borrow_and_update().membership_config.clone();
        let seats = wire::seats(effective.membership());
        peers.learn(&seats);
        peers.announce(wire::membership_log_id(&effective));
        let removed = roster.borrow_and_update().removed.clone();
        notices.extend(removed.iter().filter(|id| !seats.contains_key(id)).filter_map(|id| peers.notify_removed(*id)));
        peers.forget(&removed);
        members.set_effective(seats);
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            changed = changes.changed() => if changed.is_err() { return },
            changed = roster.changed() => if changed.is_err() { return },
            Some(()) = notices.next() => {}
        }
    }
}
