//! Whom this member can call: follows the group's membership, so that every member of it has an address.
//!
//! openraft makes channels only where it replicates, which is at the leader; a follower forwards too.

use std::collections::BTreeMap;

use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver;
use tokio_util::sync::CancellationToken;

use super::super::state_machine::StateMachine;
use super::super::types::TypeConfig;
use super::Peers;
use crate::member::{Members, Seat};

/// Learns the addresses of each membership that becomes effective, and lists it in `members`, until shutdown. `names` are
/// those of `--initial-cluster`.
pub(crate) async fn follow(
    peers: Peers,
    members: Members,
    names: BTreeMap<u64, String>,
    raft: Raft<TypeConfig, StateMachine>,
    shutdown: CancellationToken,
) {
    let mut changes = raft.server_metrics();
    loop {
        let effective = changes.borrow_and_update().membership_config.clone();
        peers.learn(effective.nodes());
        let seats = effective.nodes().map(|(id, peer)| Seat {
            id: *id,
            initial_name: names.get(id).cloned().unwrap_or_default(),
            peer_urls: peer.urls.clone(),
            learner: effective.voter_ids().all(|voter| voter != *id),
        });
        members.set_membership(seats.collect());
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            changed = changes.changed() => if changed.is_err() { return },
        }
    }
}
