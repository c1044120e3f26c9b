//! Leadership handed over: by `MoveLeader`, and before this member stops.

use futures::stream::{FuturesUnordered, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Instant as _, ServerState};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Leadership;
use crate::raft::base::consensus::MemberId;
use crate::raft::base::types::LogId;
use crate::raft::peers::callback::Dials;
use crate::state::command::Unserved;

/// Once a voter has responded, a stopping leader waits this long for a better one.
const BETTER_VOTER_WAIT: Duration = Duration::from_millis(50);

/// A voter that lacks more entries is chosen only by its log, since writes pause until it has caught up.
const LAG_ENTRIES_MAX: u64 = 16;

/// The syncs that follow one another in a transfer: the last entry, two votes, and the first entry of the new term.
pub(super) const SYNCS_IN_TRANSFER: u32 = 4;
/// Between two questions whether the target of a transfer leads.
const STATUS_POLL: Duration = Duration::from_millis(5);

/// Begins a transfer, which pauses writes. `false`: openraft has ended.
pub(super) async fn begin(leadership: &Leadership, target: u64) -> bool {
    leadership.expect_leader(leadership.replica.observed.position().term);
    trigger(leadership, target).await
}

async fn trigger(leadership: &Leadership, target: u64) -> bool {
    leadership.transferring(leadership.replica.observed.position().term, target);
    leadership.replica.raft.trigger().transfer_leader(target).await.is_ok()
}

/// Waits until `target` gets what is committed quickly, or as quickly as its disk allows. `false`: this member no longer
/// leads. The caller sets the deadline.
async fn catch_up(leadership: &Leadership, target: u64) -> bool {
    let replica = &leadership.replica;
    let quick = replica.timing.election / 4 + leadership.peers.least_round_trip(target).unwrap_or_default();
    let mut previous = Duration::MAX;
    loop {
        let (began, committed) = (Instant::now(), replica.observed.position().committed);
        if !has_matched(leadership, target, committed).await {
            return false;
        }
        // A backlog shrinks or grows from round to round. A slow disk takes up to two syncs each time.
        let took = began.elapsed();
        let is_steady = took >= previous / 10 * 9 && took <= 2 * replica.timing.election;
        if took <= quick || is_steady {
            return true;
        }
        previous = took;
    }
}

/// Begins a transfer once `target` has the whole log. It has `patience` to catch up while writes go on, and then two election
/// timeouts while they wait. Unlike the transfer, both can be given up without an election.
pub(super) async fn begin_when_ready(leadership: &Leadership, target: u64, patience: Duration) -> Result<(), Unserved> {
    let (raft, election) = (&leadership.replica.raft, leadership.replica.timing.election);
    if !timeout(patience, catch_up(leadership, target)).await.map_err(|_| Unserved::TransferTimeout)? {
        return Err(Unserved::NotLeader);
    }
    let drained = async {
        let paused = leadership.appends.write().await;
        let last = raft.with_raft_state(|state| state.log_ids.last().copied()).await.ok()?;
        has_matched(leadership, target, last).await.then_some(paused)
    };
    let _paused = timeout(leadership.peers.with_distance(2 * election), drained)
        .await
        .map_err(|_| Unserved::TransferTimeout)?
        .ok_or(Unserved::NotLeader)?;
    if begin(leadership, target).await { Ok(()) } else { Err(Unserved::Stopped) }
}

/// Waits until `target` has the log up to `id`. `false`: this member no longer leads.
async fn has_matched(leadership: &Leadership, target: u64, id: Option<LogId>) -> bool {
    let mut metrics = leadership.replica.raft.metrics();
    loop {
        let matched = metrics.borrow_and_update().replication.as_ref().and_then(|all| all.get(&target).copied());
        match matched {
            Some(matched) if matched >= id => return true,
            Some(_) if metrics.changed().await.is_ok() => {}
            _ => return false,
        }
    }
}

/// Whether a member that cannot dial the `unreachable` ones could be elected.
fn reaches_majority(leadership: &Leadership, unreachable: &BTreeSet<u64>) -> bool {
    let voters: Vec<u64> = leadership.replica.raft.voter_ids().collect();
    2 * voters.iter().filter(|id| !unreachable.contains(id)).count() > voters.len()
}

/// Hands leadership to `target` and waits until it leads.
pub(crate) async fn move_leader(leadership: &Leadership, target: MemberId) -> Result<(), Unserved> {
    if !leadership.leads() {
        return Err(Unserved::NotLeader);
    }
    let voters: Vec<u64> = leadership.replica.raft.voter_ids().collect();
    if !voters.contains(&target.0) {
        return Err(Unserved::BadTransferee);
    }
    if target.0 == leadership.replica.me {
        return Ok(());
    }
    // openraft cannot cancel a transfer: one to a member that is down leaves the cluster without a leader for an election.
    let election = leadership.replica.timing.election;
    let bulletin = leadership.peers.bulletin_of(target.0, election).await.ok_or(Unserved::TransferTimeout)?;
    let is_stopping = bulletin.as_ref().is_some_and(|it| it.stopping);
    let seems_connected = bulletin.as_ref().is_none_or(|it| reaches_majority(leadership, &it.unreachable));
    if let Some(reason) =
        bulletin.and_then(|it| it.vitals.problem(election)).filter(|it| Some(*it) > leadership.problem())
    {
        tracing::warn!(target: "raft", to = %target, %reason, "rejected a leadership transfer to a member that is less fit");
        return Err(Unserved::BadTransferee);
    }
    if is_stopping {
        tracing::warn!(target: "raft", to = %target, "rejected a leadership transfer to a member that is stopping");
        return Err(Unserved::BadTransferee);
    }
    if !seems_connected {
        // Its probes may be a few seconds old.
        let survey = leadership.peers.survey(target.0, &leadership.bulletin(), Dials::All, election / 2).await;
        if !reaches_majority(leadership, &survey.ok_or(Unserved::TransferTimeout)?.0) {
            tracing::warn!(target: "raft", to = %target, "rejected a leadership transfer to a member that cannot connect to a majority");
            return Err(Unserved::BadTransferee);
        }
    }
    tracing::info!(target: "raft", to = %target, "starting leadership transfer");
    let term = leadership.replica.observed.position().term;
    if let Err(error) = begin_when_ready(leadership, target.0, leadership.replica.timing.budget).await {
        tracing::warn!(target: "raft", to = %target, %error, "gave up a leadership transfer before its target had caught up");
        return Err(error);
    }
    let moved = async {
        if leadership.wait_for_term(&|named| named.number > term).await.leader != target.0 {
            return Err(Unserved::TransferTimeout);
        }
        // Clients expect the status of both members to name the new leader from now on.
        let is_reported = async || {
            leadership.live_leader() == Some(target.0)
                && leadership.peers.bulletin_of(target.0, election).await.flatten().is_none_or(|it| it.leads)
        };
        while leadership.named_leader().is_none_or(|leader| leader == target.0) && !is_reported().await {
            sleep(STATUS_POLL).await;
        }
        Ok(())
    };
    timeout(leadership.replica.timing.budget, moved).await.map_err(|_| Unserved::TransferTimeout)?
}

/// Hands leadership to the best voter in contact, if this member leads and there is another. Bounded, and tried once in a term.
pub(crate) async fn step_down(leadership: &Leadership, most: Duration) {
    let (me, began) = (leadership.replica.me, Instant::now());
    let most = leadership.peers.with_distance(most);
    if leadership.replica.raft.server_metrics().borrow_watched().state == ServerState::Candidate {
        timeout(most / 4, leadership.wait_for_leader()).await.ok();
    }
    let term = leadership.replica.observed.position().term;
    if !leadership.leads() || leadership.stepped_down_in.swap(term, Ordering::Relaxed) == term {
        return;
    }
    let Some((target, has_responded)) = successor(leadership, most / 2).await else { return };
    let syncs = (SYNCS_IN_TRANSFER * leadership.vitals().sync.slowest).min(leadership.replica.timing.election);
    let most = most.saturating_sub(began.elapsed()) + syncs;
    if has_responded {
        leadership.expect_leader(term);
    }
    if !trigger(leadership, target).await {
        return;
    }
    let moved = timeout(most, leadership.wait_for_leader_other_than(me)).await.is_ok();
    tracing::info!(target: "raft", to = %MemberId(target), moved, "transferred leadership before stopping");
}

/// Of the other voters that respond to a probe within `most` and are not stopping: a fit one that reaches a majority, with an
/// archive, the highest priority and the most of the log. If all are slower than that, the one that last acknowledged this leader, within its lease.
/// With whether it has responded.
async fn successor(leadership: &Leadership, most: Duration) -> Option<(u64, bool)> {
    let (applied, replication) =
        (leadership.replica.applied(), leadership.replica.raft.metrics().borrow_watched().replication.clone()?);
    let mut pending: Vec<u64> = leadership.replica.raft.voter_ids().filter(|id| *id != leadership.replica.me).collect();
    // Longer than the loop waits, so that a slow voter stays pending.
    let probe = |id| async move { (id, leadership.peers.bulletin_of(id, 2 * most).await) };
    let mut probes: FuturesUnordered<_> = pending.iter().copied().map(probe).collect();
    let (mut best, mut deadline) = (None, Instant::now() + most);
    while let Ok(Some((id, response))) = timeout_at(deadline, probes.next()).await {
        pending.retain(|other| *other != id);
        let Some(bulletin) = response.map(Option::unwrap_or_default).filter(|it| !it.stopping) else { continue };
        let matched = replication.get(&id).copied().flatten();
        let is_current = matched.is_some_and(|matched| matched.index() + LAG_ENTRIES_MAX >= applied);
        let can_archive = bulletin.can_archive.unwrap_or(leadership.replica.archiving.can_go_on());
        let problem = bulletin.vitals.problem(leadership.replica.timing.election);
        let standing = is_current.then_some((Reverse(problem), can_archive, bulletin.priority));
        best = best.max(Some((reaches_majority(leadership, &bulletin.unreachable), standing, matched, id)));
        deadline = deadline.min(Instant::now() + BETTER_VOTER_WAIT);
    }
    best.map(|(.., id)| (id, true)).or_else(|| Some((last_heard(leadership, pending)?, false)))
}

fn last_heard(leadership: &Leadership, voters: Vec<u64>) -> Option<u64> {
    let acknowledged = leadership.replica.raft.metrics().borrow_watched().heartbeat.clone()?;
    let ages = voters.into_iter().filter_map(|id| Some((acknowledged.get(&id)?.as_ref()?.elapsed(), id)));
    ages.filter(|(age, _)| *age < leadership.replica.timing.lease()).min().map(|(_, id)| id)
}
