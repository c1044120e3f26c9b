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

use crate::raft::base::types::{EntryPayload, LogId, Peer};
use crate::raft::base::wire;
use crate::raft::leadership::Leadership;
use crate::raft::leadership::transfer;
use crate::raft::peers::Peers;
use crate::raft::storage::Replica;
use crate::state::member::rules::{Link, Links};
use crate::state::member::{Roster, Step};

/// Between two attempts, unless raft has news.
const RETRY: Duration = Duration::from_millis(100);
/// A connection counts as steady after this long, which is etcd's time, or after five election timeouts if that is less.
const STEADY_MAX: Duration = Duration::from_secs(5);

/// Changes of the members. It keeps no state: the pending step is replicated.
pub(crate) struct Reconfiguration {
    pub(crate) replica: Arc<Replica>,
    pub(crate) peers: Peers,
    pub(crate) leadership: Arc<Leadership>,
}

/// Runs until shutdown.
pub(crate) async fn run(reconfiguration: Arc<Reconfiguration>, shutdown: CancellationToken) {
    let mut changes = reconfiguration.replica.tables.members.watch_roster();
    let following = async {
        loop {
            let Ok(roster) = changes.wait_for(|roster| roster.pending.is_some()).await.map(|it| it.clone()) else {
                return;
            };
            let effective = reconfiguration.replica.effective_membership();
            let due = reconfiguration.leadership.leads() && wire::seats(effective.membership()) == roster.seats;
            if let Some(step) = roster.pending.as_ref().filter(|_| due) {
                match timeout(
                    reconfiguration.replica.timing.budget,
                    append(&reconfiguration, &roster, step, *effective.log_id()),
                )
                .await
                {
                    Ok(Ok(())) => continue,
                    Ok(Err(error)) => tracing::debug!(target: "raft", error, "membership change is not appended yet"),
                    Err(_) => tracing::warn!(target: "raft", "membership change waits for a quorum of the new members"),
                }
            }
            reconfiguration.leadership.wait_for_news(RETRY).await;
        }
    };
    shutdown.run_until_cancelled(following).await;
}

async fn append(
    reconfiguration: &Reconfiguration,
    roster: &Roster,
    step: &Step,
    after: Option<LogId>,
) -> Result<(), String> {
    fail::fail_point!("beforeAppendConfChange");
    if step.member == reconfiguration.replica.me && step.seat.is_none() {
        // The successor appends the entry, and the cluster is spared an election. Without one, this member does.
        transfer::step_down(&reconfiguration.leadership, reconfiguration.replica.timing.election).await;
    }
    let unchanged = [Precondition::LastMembershipLogId { last_membership_log_id: after }];
    let appended = match (roster.seats.get(&step.member), &step.seat) {
        (Some(old), Some(new)) if old.peer_urls != new.peer_urls => {
            let nodes = [(step.member, Peer { urls: new.peer_urls.clone() })].into();
            reconfiguration.replica.raft.change_membership_if(ChangeMembers::SetNodes(nodes), false, unchanged).await
        }
        _ => {
            let membership = wire::membership(&roster.decided()).map_err(|error| error.to_string())?;
            reconfiguration.replica.raft.append_membership(membership, EntryPayload::Blank, unchanged).await
        }
    };
    appended.map(drop).map_err(|error| error.to_string())
}

impl Reconfiguration {
    /// Waits until this member's log has the membership that follows from `step`. It may not be committed.
    pub(crate) async fn wait_appended(&self, step: &Step) {
        loop {
            let roster = self.replica.tables.members.roster();
            if !roster.awaits(step) || wire::seats(self.replica.effective_membership().membership()) == roster.decided()
            {
                return;
            }
            self.leadership.wait_for_news(RETRY).await;
        }
    }

    /// Probes the voters, and returns the connections to those that respond. This member is among them.
    pub(crate) async fn links(&self) -> Links {
        let (me, election) = (self.replica.me, self.replica.timing.election);
        let link = async |id: u64| {
            if id == me {
                return Some((id, Link::Steady));
            }
            self.peers.probe(id, election).await?;
            let steady = self.peers.connected_for(id) >= STEADY_MAX.min(5 * election);
            Some((id, if steady { Link::Steady } else { Link::Recent }))
        };
        let voters = self.replica.tables.members.list().into_iter().filter(|member| !member.is_learner);
        join_all(voters.map(|voter| link(voter.id))).await.into_iter().flatten().collect()
    }

    /// On the leader: whether `learner` responds and has nine tenths of the log, which is etcd's measure.
    pub(crate) async fn has_caught_up(&self, learner: u64) -> bool {
        if self.peers.probe(learner, self.replica.timing.election).await.is_none() {
            return false;
        }
        let metrics = self.replica.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref().and_then(|all| all.get(&learner).copied().flatten());
        let last = metrics.last_log_index.unwrap_or(0);
        matched.is_some_and(|matched| matched.index() >= last - last / 10)
    }

    /// Resolves once this member has applied its own removal, or a peer has reported it.
    pub(crate) async fn removed(&self) {
        let (me, mut roster) = (self.replica.me, self.replica.tables.members.watch_roster());
        tokio::select! {
            biased;
            () = self.peers.reported_removed() => {}
            _ = roster.wait_for(|roster| roster.removed.contains(&me)) => {}
        }
    }

    /// As [`Reconfiguration::removed`], and keeps probing the peers: the leader sends no entries to a member that it removes.
    pub(crate) async fn poll_removed(&self) {
        let probe = async |peer| loop {
            self.peers.probe(peer, self.replica.timing.election).await;
            sleep(RETRY).await;
        };
        let probing = async {
            let _: Vec<()> = join_all(self.peers.known().into_iter().map(probe)).await;
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = self.removed() => {}
            () = probing => {}
        }
    }
}
