//! Leadership handed over: by `MoveLeader`, and before this member stops.

use futures::stream::{FuturesUnordered, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Instant as _, ServerState};
use std::cmp::Reverse;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::consensus::{MemberId, Unserved};
use super::node::Node;

/// Once a voter has responded, a stopping leader waits this long for a better one.
const BETTER_VOTER_WAIT: Duration = Duration::from_millis(50);

/// A voter that lacks more entries is chosen only by its log, since writes pause until it has caught up.
const LAG_ENTRIES_MAX: u64 = 16;

/// Between two questions whether the target of a transfer leads.
const STATUS_POLL: Duration = Duration::from_millis(5);

/// Hands leadership to `target` and waits until it leads.
pub(super) async fn move_leader(node: &Node, target: MemberId) -> Result<(), Unserved> {
    if !node.leads() {
        return Err(Unserved::NotLeader);
    }
    let voters: Vec<u64> = node.raft().voter_ids().collect();
    if !voters.contains(&target.0) {
        return Err(Unserved::BadTransferee);
    }
    if target.0 == node.identity().member {
        return Ok(());
    }
    // openraft cannot cancel a transfer: one to a member that is down leaves the cluster without a leader for an election.
    let election = node.timing().election;
    let bulletin = node.peers().bulletin_of(target.0, election).await.ok_or(Unserved::TransferTimeout)?;
    let is_stopping = bulletin.as_ref().is_some_and(|it| it.stopping);
    if let Some(reason) = bulletin.and_then(|it| it.vitals.problem(election)).filter(|it| Some(*it) > node.problem()) {
        tracing::warn!(target: "raft", to = %target, %reason, "rejected a leadership transfer to a member that is less fit");
        return Err(Unserved::BadTransferee);
    }
    if is_stopping {
        tracing::warn!(target: "raft", to = %target, "rejected a leadership transfer to a member that is stopping");
        return Err(Unserved::BadTransferee);
    }
    tracing::info!(target: "raft", to = %target, "starting leadership transfer");
    node.raft().trigger().transfer_leader(target.0).await.map_err(|_| Unserved::Stopped)?;
    let moved = async {
        if node.wait_for_leader_other_than(node.identity().member).await != target.0 {
            return Err(Unserved::TransferTimeout);
        }
        // Clients expect the status of both members to name the new leader from now on.
        let is_reported = async || {
            node.live_leader() == Some(target.0)
                && node.peers().bulletin_of(target.0, election).await.flatten().is_none_or(|it| it.leads)
        };
        while node.named_leader().is_none_or(|leader| leader == target.0) && !is_reported().await {
            sleep(STATUS_POLL).await;
        }
        Ok(())
    };
    timeout(node.budget(), moved).await.map_err(|_| Unserved::TransferTimeout)?
}

/// Hands leadership to the best voter in contact, if this member leads and there is another. Bounded, and tried once in a term.
pub(super) async fn step_down(node: &Node, most: Duration) {
    let (me, began) = (node.identity().member, Instant::now());
    if node.raft().server_metrics().borrow_watched().state == ServerState::Candidate {
        timeout(most / 4, node.wait_for_leader()).await.ok();
    }
    let term = node.observed().position().term;
    if !node.leads() || node.stepped_down_in.swap(term, Ordering::Relaxed) == term {
        return;
    }
    let Some(target) = successor(node, most / 2).await else { return };
    let most = most.saturating_sub(began.elapsed());
    if node.raft().trigger().transfer_leader(target).await.is_err() {
        return;
    }
    let moved = timeout(most, node.wait_for_leader_other_than(me)).await.is_ok();
    tracing::info!(target: "raft", to = %MemberId(target), moved, "transferred leadership before stopping");
}

/// Of the other voters that respond to a probe within `most` and are not stopping: a fit one, with the highest priority and the
/// most of the log. If all are slower than that, the one that last acknowledged this leader, within its lease.
async fn successor(node: &Node, most: Duration) -> Option<u64> {
    let (applied, replication) = (node.applied(), node.raft().metrics().borrow_watched().replication.clone()?);
    let mut pending: Vec<u64> = node.raft().voter_ids().filter(|id| *id != node.identity().member).collect();
    // Longer than the loop waits, so that a slow voter stays pending.
    let probe = |id| async move { (id, node.peers().bulletin_of(id, 2 * most).await) };
    let mut probes: FuturesUnordered<_> = pending.iter().copied().map(probe).collect();
    let (mut best, mut deadline) = (None, Instant::now() + most);
    while let Ok(Some((id, response))) = timeout_at(deadline, probes.next()).await {
        pending.retain(|other| *other != id);
        let Some(bulletin) = response.map(Option::unwrap_or_default).filter(|it| !it.stopping) else { continue };
        let matched = replication.get(&id).copied().flatten();
        let is_current = matched.is_some_and(|matched| matched.index() + LAG_ENTRIES_MAX >= applied);
        let standing =
            is_current.then(|| (Reverse(bulletin.vitals.problem(node.timing().election)), bulletin.priority));
        best = best.max(Some((standing, matched, id)));
        deadline = deadline.min(Instant::now() + BETTER_VOTER_WAIT);
    }
    best.map(|(.., id)| id).or_else(|| last_heard(node, pending))
}

fn last_heard(node: &Node, voters: Vec<u64>) -> Option<u64> {
    let acknowledged = node.raft().metrics().borrow_watched().heartbeat.clone()?;
    let ages = voters.into_iter().filter_map(|id| Some((acknowledged.get(&id)?.as_ref()?.elapsed(), id)));
    ages.filter(|(age, _)| *age < node.timing().lease()).min().map(|(_, id)| id)
}
