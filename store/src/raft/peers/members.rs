//! Whom this member can call: follows the group's membership, so that every member of it has an address.
//!
//! openraft makes channels only where it replicates, which is at the leader; a follower forwards too.

use std::sync::Arc;

use futures::stream::{FuturesUnordered, StreamExt as _};

use super::Peers;
use crate::raft::base::wire;
use crate::raft::storage::Replica;

/// Learns the addresses of each membership that becomes effective, and notifies and forgets the removed members, until shutdown.
pub(crate) async fn follow(peers: Peers, replica: Arc<Replica>) {
    let (members, shutdown) = (&replica.tables.members, &replica.shutdown);
    let (mut changes, mut roster) = (replica.role_changes(), members.watch_roster());
    let mut notices = FuturesUnordered::new();
    loop {
        let effective = replica.effective_membership();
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
