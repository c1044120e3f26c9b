//! Replaces a leader that its followers cannot dial.
//!
//! Appends use the leader's connections, and forwarded requests the followers'. If only the latter fail, no election starts,
//! and no follower serves. So the leader has its voters call back, and hands over to one that a majority can work with.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::stream::{FuturesUnordered, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::consensus::MemberId;
use super::node::Node;

/// For each voter, the members that it last reported as unreachable. `None`: it did not respond.
type Reports = BTreeMap<u64, Option<BTreeSet<u64>>>;

/// Runs until shutdown.
pub(super) async fn run(node: Arc<Node>, shutdown: CancellationToken) {
    let mut changes = node.raft().server_metrics();
    loop {
        changes.borrow_and_update();
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            changed = changes.changed() => if changed.is_err() { return },
            () = check_voters(&node), if node.leads() => {}
        }
    }
}

/// Never returns.
async fn check_voters(node: &Node) {
    let (me, election) = (node.identity().member, node.timing().election);
    let mut reports: Reports = node.raft().voter_ids().map(|id| (id, Some(BTreeSet::new()))).collect();
    let check = |id| async move {
        sleep(election / 2).await;
        (id, node.peers().unreachable_from(id, election).await)
    };
    let mut checks: FuturesUnordered<_> = reports.keys().copied().filter(|id| *id != me).map(check).collect();
    while let Some((id, report)) = checks.next().await {
        let complains = |report: &Option<BTreeSet<u64>>| report.as_ref().is_some_and(|ids| ids.contains(&me));
        if complains(&report) && !complains(&reports[&id]) {
            tracing::warn!(target: "raft", peer = %MemberId(id), "the peer cannot connect to this member's peer URLs; check the firewall");
        }
        reports.insert(id, report);
        checks.push(check(id));
        let matched = |id: &u64| node.raft().metrics().borrow_watched().replication.as_ref()?.get(id).copied();
        if node.live_leader() == Some(me)
            && let Some(successor) = successors(me, &reports).into_iter().max_by_key(matched)
        {
            tracing::warn!(target: "raft", to = %MemberId(successor), "no majority can connect to the leader; transferring leadership");
            node.raft().trigger().transfer_leader(successor).await.ok();
            break;
        }
    }
    drop(checks);
    std::future::pending().await
}

/// The voters under which a majority would serve, if none does under `leader`.
fn successors(leader: u64, reports: &Reports) -> Vec<u64> {
    let dials =
        |from: u64, to: u64| matches!(reports.get(&from), Some(Some(unreachable)) if !unreachable.contains(&to));
    let serves_majority =
        |id: u64| 2 * reports.keys().filter(|it| dials(id, **it) && dials(**it, id)).count() > reports.len();
    if !reports.contains_key(&leader) || serves_majority(leader) {
        return Vec::new();
    }
    // Only a voter that cannot dial the leader has tried the others.
    reports.keys().copied().filter(|id| !dials(*id, leader) && serves_majority(*id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Member 0 leads; these are the reports of the others.
    fn successors_of(others: &[Option<&[u64]>]) -> Vec<u64> {
        let all = [Some(&[][..])].into_iter().chain(others.iter().copied());
        successors(0, &(0..).zip(all.map(|ids| Some(ids?.iter().copied().collect()))).collect())
    }

    #[test]
    fn leadership_moves_only_if_that_lets_a_majority_serve() {
        assert_eq!(successors_of(&[Some(&[0]), Some(&[0])]), [1, 2]);
        assert_eq!(successors_of(&[Some(&[0, 4]), Some(&[0, 4]), Some(&[0, 4]), None]), [1, 2, 3]);
        assert!(successors_of(&[Some(&[0]), Some(&[])]).is_empty(), "a majority serves");
        assert!(successors_of(&[Some(&[0, 2]), None]).is_empty(), "1 could not be elected");
        assert!(successors_of(&[Some(&[0, 2]), Some(&[0])]).is_empty(), "1 could not forward to 2");
    }
}
