//! The leader asks every member for its vitals, twice per election timeout, and does what `rule` decides.
//!
//! Appends use the leader's connections, and forwarded requests the followers'. So each member also calls back.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, timeout};

use super::priority::Preferred;
use super::rule::{Report, Survey};
use crate::base::planted::{self, Bug};
use crate::raft::base::consensus::MemberId;
use crate::raft::leadership::{Leadership, transfer};
use crate::raft::peers::callback::Dials;
use crate::raft::peers::messages::Bulletin;
use crate::raft::peers::vitals::{Problem, Vitals};

/// Runs until shutdown.
pub(crate) async fn run(leadership: Arc<Leadership>) {
    let mut changes = leadership.replica.role_changes();
    loop {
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
    let learners = membership.membership().non_write_voter_ids().map(|id| (id, None)).collect();
    let mut survey = Survey { leader: me, hears_quorum: false, election, voters, learners };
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
        let Some(known) = survey.voters.get_mut(&id) else {
            survey.learners.insert(id, report);
            continue;
        };
        let complains = |report: &Option<Report>| report.as_ref().is_some_and(|it| it.unreachable.contains(&me));
        if complains(&report) && !complains(known) {
            tracing::warn!(target: "raft", peer = %MemberId(id), "the peer cannot connect to this member's peer URLs; check the firewall");
        }
        *known = report;
        unheard.remove(&id);
        let own = Report {
            vitals: leadership.fitness.vitals(),
            priority: leadership.fitness.priority(),
            can_archive: leadership.replica.archiving.can_go_on(),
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
    let applied = leadership.fitness.vitals().apply.position;
    timeout(pause, leadership.fitness.problem.subscribe().changed()).await.ok();
    (id, report_of(leadership, id, applied, Dials::Caller).await)
}

/// The member keeps up if it has `applied` entries.
async fn report_of(leadership: &Leadership, id: u64, applied: u64, dials: Dials) -> Option<Report> {
    let (me, election) = (leadership.replica.me, leadership.replica.timing.election);
    let deadline = if dials == Dials::All { election / 2 } else { election };
    let (mut unreachable, bulletin) = leadership.peers.survey(id, &leadership.bulletin(), dials, deadline).await?;
    let Bulletin { vitals, stopping, can_archive, priority, uptime, unreachable: by_probes, .. } =
        bulletin.unwrap_or_else(|| Bulletin { vitals: Vitals::assumed(election), ..Bulletin::default() });
    // Its probes are older than the calls that it has just made.
    if dials == Dials::Caller && unreachable.is_empty() && !planted::is(Bug::PriorityIgnoresLinks) {
        unreachable.extend(by_probes.into_iter().filter(|other| *other != me));
    }
    let is_held_back = leadership.fitness.state().losses.holds_back(id, Instant::now(), election);
    let keeps_up = vitals.apply.position >= applied;
    let can_archive = can_archive.unwrap_or(leadership.replica.archiving.can_go_on());
    Some(Report { vitals, unreachable, keeps_up, stopping, is_held_back, can_archive, priority, uptime })
}

/// Whether `successor` is still preferred after every member has dialled every other.
async fn is_confirmed(leadership: &Leadership, survey: &Survey, successor: u64) -> bool {
    let others = survey.served().map(|(id, _)| id).filter(|id| *id != survey.leader);
    let report = async |id| (id, report_of(leadership, id, 0, Dials::All).await);
    let mut fresh = survey.clone();
    for (id, report) in join_all(others.map(report).collect::<Vec<_>>()).await {
        let Some(report) = report else { return false };
        let members = if fresh.voters.contains_key(&id) { &mut fresh.voters } else { &mut fresh.learners };
        members.insert(id, Some(report));
    }
    fresh.preferred().iter().any(|(id, _)| *id == successor)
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
    let due = preferred.successor(survey, &leadership.fitness.state().losses, Instant::now());
    let (successor, problem) = match (survey.successor(), due) {
        (Some((_, problem)), _) if problem != Problem::Unreachable && planted::is(Bug::SickLeaderStays) => {
            return false;
        }
        (Some((fitter, problem)), _) => (fitter, Some(problem)),
        (None, Some(due)) if planted::is(Bug::PriorityIgnoresLinks) => (due, None),
        (None, Some(due)) if is_confirmed(leadership, survey, due).await => (due, None),
        (None, Some(due)) => {
            tracing::info!(target: "raft", to = %MemberId(due), "postponed a leadership transfer to a preferred member that lacks a link");
            preferred.postpone(due);
            return false;
        }
        (None, None) => return false,
    };
    // Its report may be older than its failure, and openraft cannot cancel a transfer.
    let bulletin = leadership.peers.bulletin_of(successor, survey.election).await;
    if bulletin.is_none_or(|it| it.is_some_and(|it| it.stopping)) {
        return false;
    }
    let to = MemberId(successor);
    if let Some(reason) = problem {
        tracing::warn!(target: "raft", %to, %reason, "transferring leadership to a fitter member");
        return transfer::begin(leadership, successor).await;
    }
    tracing::info!(target: "raft", %to, "transferring leadership to a member with a higher priority, or with an archive");
    let begun = transfer::begin_when_ready(leadership, successor, 3 * survey.election).await;
    if let Err(error) = &begun {
        tracing::warn!(target: "raft", %to, %error, "gave up a leadership transfer before its target had caught up");
        leadership.fitness.state().losses.gave_up(successor, Instant::now());
        preferred.postpone(successor);
    }
    begun.is_ok()
}
