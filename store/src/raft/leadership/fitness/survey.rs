//! The leader asks every member for its vitals, twice per election timeout, and does what `rule` decides.
//!
//! Appends use the leader's connections, and forwarded requests the followers'. So each member also calls back.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, timeout};

use super::priority::Preferred;
use super::rule::{Report, Survey};
use crate::planted::{self, NamedBug};
use crate::raft::base::consensus::MemberId;
use crate::raft::leadership::Leadership;
use crate::raft::peers::messages::Bulletin;
use crate::raft::peers::vitals::{Problem, Vitals};

/// Runs until shutdown.
pub(crate) async fn run(leadership: Arc<Leadership>) {
    let mut changes = leadership.replica.raft.server_metrics();
    loop {
        changes.borrow_and_update();
        leadership.fitness.state().is_unreachable = false;
        let leading = async {
            keep_surveying(&leadership).await;
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = leadership.replica.shutdown.cancelled() => return,
            changed = changes.changed() => if changed.is_err() { return },
            () = leading, if leadership.leads() => {}
        }
    }
}

/// Returns after a hand-over, and at once if there is no other member.
async fn keep_surveying(leadership: &Leadership) {
    let (me, election) = (leadership.replica.me, leadership.replica.timing.election);
    let membership = Arc::clone(&leadership.replica.raft.server_metrics().borrow_watched().membership_config);
    let voters = membership.voter_ids().map(|id| (id, Some(Report::default()))).collect();
    let mut survey = Survey { leader: me, hears_quorum: false, election, voters };
    let mut unheard: BTreeSet<u64> = membership.voter_ids().filter(|id| *id != me).collect();
    if unheard.is_empty() {
        leadership.fitness.state().full_voters = None;
    }
    let mut preferred = Preferred::default();
    let others = membership.nodes().map(|(id, _)| *id).filter(|id| *id != me);
    let mut asking: FuturesUnordered<_> =
        others.map(|id| ask(leadership, id, leadership.replica.timing.heartbeat)).collect();
    while let Some((id, report)) = asking.next().await.filter(|_| leadership.leads()) {
        asking.push(ask(leadership, id, election / 2));
        let Some(known) = survey.voters.get_mut(&id) else { continue };
        let complains = |report: &Option<Report>| report.as_ref().is_some_and(|it| it.unreachable.contains(&me));
        if complains(&report) && !complains(known) {
            tracing::warn!(target: "raft", peer = %MemberId(id), "the peer cannot connect to this member's peer URLs; check the firewall");
        }
        *known = report;
        unheard.remove(&id);
        let own = Report {
            vitals: leadership.fitness.vitals(),
            priority: leadership.fitness.priority(),
            ..Report::default()
        };
        survey.voters.entry(me).and_modify(|known| *known = Some(own));
        survey.hears_quorum = leadership.leads_quorum();
        publish(leadership, &survey, unheard.is_empty());
        if hand_over(leadership, &survey, &mut preferred).await {
            return;
        }
    }
}

/// Asks a member after `pause`, or as soon as this member's own fitness changes.
async fn ask(leadership: &Leadership, id: u64, pause: Duration) -> (u64, Option<Report>) {
    let (election, applied) = (leadership.replica.timing.election, leadership.fitness.vitals().apply.position);
    timeout(pause, leadership.fitness.problem.subscribe().changed()).await.ok();
    let response = leadership.peers.survey(id, &leadership.bulletin(), election).await;
    let report = response.map(|(unreachable, bulletin)| {
        let Bulletin { vitals, stopping, priority, uptime, .. } =
            bulletin.unwrap_or_else(|| Bulletin { vitals: Vitals::assumed(election), ..Bulletin::default() });
        Report { vitals, unreachable, keeps_up: vitals.apply.position >= applied, stopping, priority, uptime }
    });
    (id, report)
}

fn publish(leadership: &Leadership, survey: &Survey, is_complete: bool) {
    let (mut state, full) = (leadership.fitness.state(), survey.full_voters());
    state.is_unreachable = survey.is_unreachable();
    // A voter that has not been heard yet may be full too.
    if full.is_empty() && !is_complete {
        return;
    }
    match (state.full_voters.as_ref().is_none_or(Vec::is_empty), full.is_empty()) {
        (true, false) => tracing::error!(target: "raft", "no majority has disk space: rejecting writes that need more"),
        (false, true) => tracing::info!(target: "raft", "no full disk holds the cluster back: accepting writes"),
        _ => {}
    }
    state.full_voters = Some(full);
}

/// Returns whether a transfer has begun.
async fn hand_over(leadership: &Leadership, survey: &Survey, preferred: &mut Preferred) -> bool {
    let preferred = preferred.successor(survey, &leadership.fitness.state().losses, Instant::now());
    let (successor, problem) = match (survey.successor(), preferred) {
        (Some((_, problem)), _) if problem != Problem::Unreachable && planted::is(NamedBug::SickLeaderStays) => {
            return false;
        }
        (Some((fitter, problem)), _) => (fitter, Some(problem)),
        (None, Some(preferred)) => (preferred, None),
        (None, None) => return false,
    };
    // Its report may be older than its failure, and openraft cannot cancel a transfer.
    let bulletin = leadership.peers.bulletin_of(successor, survey.election).await;
    if bulletin.is_none_or(|it| it.is_some_and(|it| it.stopping)) {
        return false;
    }
    let to = MemberId(successor);
    match problem {
        Some(reason) => tracing::warn!(target: "raft", %to, %reason, "transferring leadership to a fitter member"),
        None => tracing::info!(target: "raft", %to, "transferring leadership to a member with a higher priority"),
    }
    leadership.replica.raft.trigger().transfer_leader(successor).await.is_ok()
}
