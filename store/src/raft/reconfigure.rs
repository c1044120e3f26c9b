//! Makes raft's membership follow the step that apply has accepted (`member::Roster::pending`).
//!
//! The step is replicated state, so the next leader finishes what a crashed one began. A step changes at most one voter and
//! is one entry: there is no joint configuration. openraft takes such an entry only after this leader has committed one of
//! its own term and the previous membership is committed (Raft dissertation §4.1, and its erratum).

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{ChangeMembers, Precondition};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::node::Node;
use super::types::{EntryPayload, LogId, Peer, StoredMembership};
use super::{transfer, wire};
use crate::member::rules::{Link, Links};
use crate::member::{Roster, Step};

/// Between two attempts, unless raft has news.
const RETRY: Duration = Duration::from_millis(100);
/// A connection counts as steady after this long, which is etcd's time, or after five election timeouts if that is less.
const STEADY_MAX: Duration = Duration::from_secs(5);

/// Runs until shutdown.
pub(super) async fn run(node: Arc<Node>, shutdown: CancellationToken) {
    let mut changes = node.tables().members.watch_roster();
    let following = async {
        loop {
            let Ok(roster) = changes.wait_for(|roster| roster.pending.is_some()).await.map(|it| it.clone()) else {
                return;
            };
            let effective = node.effective_membership();
            let due = node.leads() && wire::seats(effective.membership()) == roster.seats;
            if let Some(step) = roster.pending.as_ref().filter(|_| due) {
                match timeout(node.budget(), append(&node, &roster, step, *effective.log_id())).await {
                    Ok(Ok(())) => continue,
                    Ok(Err(error)) => tracing::debug!(target: "raft", error, "membership change is not appended yet"),
                    Err(_) => tracing::warn!(target: "raft", "membership change waits for a quorum of the new members"),
                }
            }
            node.wait_for_news(RETRY).await;
        }
    };
    shutdown.run_until_cancelled(following).await;
}

async fn append(node: &Node, roster: &Roster, step: &Step, after: Option<LogId>) -> Result<(), String> {
    fail::fail_point!("beforeAppendConfChange");
    if step.member == node.identity().member && step.seat.is_none() {
        // The successor appends the entry, and the cluster is spared an election. Without one, this member does.
        transfer::step_down(node, node.timing().election).await;
    }
    let unchanged = [Precondition::LastMembershipLogId { last_membership_log_id: after }];
    let appended = match (roster.seats.get(&step.member), &step.seat) {
        (Some(old), Some(new)) if old.peer_urls != new.peer_urls => {
            let nodes = [(step.member, Peer { urls: new.peer_urls.clone() })].into();
            node.raft().change_membership_if(ChangeMembers::SetNodes(nodes), false, unchanged).await
        }
        _ => {
            let membership = wire::membership(&roster.decided()).map_err(|error| error.to_string())?;
            node.raft().append_membership(membership, EntryPayload::Blank, unchanged).await
        }
    };
    appended.map(drop).map_err(|error| error.to_string())
}

impl Node {
    fn effective_membership(&self) -> Arc<StoredMembership> {
        Arc::clone(&self.raft().server_metrics().borrow_watched().membership_config)
    }

    /// Term and index of the newest membership in this member's log.
    pub(super) fn effective_log_id(&self) -> Option<(u64, u64)> {
        wire::membership_log_id(&self.effective_membership())
    }

    /// Waits until this member's log has the membership that follows from `step`. It may not be committed.
    pub(crate) async fn wait_appended(&self, step: &Step) {
        loop {
            let roster = self.tables().members.roster();
            if !roster.awaits(step) || wire::seats(self.effective_membership().membership()) == roster.decided() {
                return;
            }
            self.wait_for_news(RETRY).await;
        }
    }

    /// Probes the voters, and returns the connections to those that respond. This member is among them.
    pub(crate) async fn links(&self) -> Links {
        let (me, election) = (self.identity().member, self.timing().election);
        let link = async |id: u64| {
            if id == me {
                return Some((id, Link::Steady));
            }
            self.peers().probe(id, election).await?;
            let steady = self.peers().connected_for(id) >= STEADY_MAX.min(5 * election);
            Some((id, if steady { Link::Steady } else { Link::Recent }))
        };
        let voters = self.tables().members.list().into_iter().filter(|member| !member.is_learner);
        join_all(voters.map(|voter| link(voter.id))).await.into_iter().flatten().collect()
    }

    /// On the leader: whether `learner` responds and has nine tenths of the log, which is etcd's measure.
    pub(crate) async fn has_caught_up(&self, learner: u64) -> bool {
        if self.peers().probe(learner, self.timing().election).await.is_none() {
            return false;
        }
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref().and_then(|all| all.get(&learner).copied().flatten());
        let last = metrics.last_log_index.unwrap_or(0);
        matched.is_some_and(|matched| matched.index() >= last - last / 10)
    }

    /// Resolves once this member has applied its own removal, or a peer has reported it.
    pub(crate) async fn removed(&self) {
        let (me, mut roster) = (self.identity().member, self.tables().members.watch_roster());
        tokio::select! {
            biased;
            () = self.peers().reported_removed() => {}
            _ = roster.wait_for(|roster| roster.removed.contains(&me)) => {}
        }
    }

    /// As [`Node::removed`], and keeps probing the peers: the leader sends no entries to a member that it removes.
    pub(crate) async fn poll_removed(&self) {
        let probe = async |peer| loop {
            self.peers().probe(peer, self.timing().election).await;
            sleep(RETRY).await;
        };
        let probing = async {
            let _: Vec<()> = join_all(self.peers().known().into_iter().map(probe)).await;
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = self.removed() => {}
            () = probing => {}
        }
    }
}
