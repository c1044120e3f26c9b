//! Explains a decision: the status of an object's Placement.

use fairlead_federation_api::{Assignment, Placed};
use fairlead_typed::Struct as _;
use fairlead_typed::batch_v1::{Job, JobStatus};

use super::exclusive;
use super::fleet::State;
use super::manifest::{from_json, without_secrets};
use super::orders::{Decision, Existing, Input, problem};
use crate::kinds::{Order, WorkSpec, WorkStatus, is_kind};
use crate::policy::Mode;

/// The reasons that a member can give. Any other is shown as the first.
pub(crate) const MEMBER_REASONS: [&str; 8] = [
    "Rejected",
    "KindMissing",
    "NotAdopted",
    "OwnsClaims",
    "WaitingForFence",
    "NamespaceReused",
    "RoleNotChecked",
    "EarlierJobRuns",
];
/// The reasons of the hub's own problems.
pub(crate) const HUB_REASONS: [&str; 11] = [
    "PolicyConflict",
    "NoPolicy",
    "NoCluster",
    "PatchFailed",
    "NotFenceable",
    "TooLarge",
    "ClusterUnavailable",
    "Terminating",
    "QuotaNotPlaced",
    "NeverPlaced",
    "JobFailed",
];
const PROBLEMS_MAX: usize = 20;

/// The stored Work, if the member has responded to what was decided.
pub(super) fn response<'a>(input: &Input<'a>, cluster: &str, work: &WorkSpec) -> Option<&'a Existing> {
    input.works.get(cluster).filter(|stored| stored.is_current && stored.spec == *work)
}

fn why(input: &Input<'_>, decision: &Decision<'_>, cluster: &str, work: &WorkSpec) -> String {
    let (share, total) = (work.share, work.total);
    let is_surplus = if decision.is_divided { work.replicas > Some(share) } else { share == 0 };
    match (decision.policy, input.followed.get(cluster)) {
        _ if work.order == Order::Delete => "ordered to delete it".into(),
        _ if !input.is_source_of(work) => "kept as an orphan".into(),
        _ if input.source.is_some_and(|(it, _)| it.deletion_timestamp().is_some()) => "kept for its finalizers".into(),
        _ if is_surplus && input.awaits_workload(cluster, work) => "kept until the workloads have left".into(),
        _ if is_surplus => "kept until its replacement is ready".into(),
        _ if share == 0 && input.fleet.state(cluster) == State::Lost => "failed over".into(),
        (_, Some(followed)) if work.policy.is_empty() => format!("follows {}", followed.first),
        (None, _) => format!("placed by {}, which no longer selects it", work.policy),
        _ if work.at_most_one.is_some() => match exclusive::doubt(input, &decision.works, cluster) {
            Some(_) => "chosen, but not yet exclusive".into(),
            None => "at most one".into(),
        },
        (Some(_), _) if !decision.is_divided => "duplicated".into(),
        (Some(policy), _) if policy.replicas.mode == Mode::Capacity => format!("{share} of {total} by free capacity"),
        (Some(_), _) => format!("{share} of {total} by weight"),
    }
}

fn unavailable(input: &Input<'_>, decision: &Decision<'_>, cluster: &str) -> String {
    let cause = match decision.policy.and_then(|policy| policy.failover.as_ref()) {
        _ if input.fleet.state(cluster) == State::Held => {
            return format!("{cluster} takes no orders from a restored hub until `fairlead federation resume`");
        }
        None => "no policy asks for fail-over",
        Some(_) if input.fleet.is_disrupted => "nothing moves while most members look lost",
        Some(_) if decision.failed.contains(cluster) => "no other cluster can take its place",
        Some(_) => "the fail-over is not due yet",
    };
    format!("{cluster} is lost, and {cause}")
}

/// Why a Job has failed in a member.
fn job_failure(report: &WorkStatus) -> Option<String> {
    let status = from_json(&report.status)?;
    let failed = JobStatus::from_map(&status).condition("Failed").filter(|it| it.status() == "True")?;
    Some(format!("{}: {}", failed.reason(), failed.message()))
}

pub(crate) fn placed(input: &Input<'_>, decision: &Decision<'_>) -> Placed {
    let mut placed = Placed::default();
    (placed.object, placed.problems) = (input.id.clone(), decision.problems.clone());
    placed.policy = decision.policy.map(|policy| policy.name.clone()).unwrap_or_default();
    placed.ready = !decision.is_incomplete && input.source.is_some();
    for (cluster, work) in &decision.works {
        let (state, status) = (input.fleet.state(cluster), response(input, cluster, work).map(|it| &it.status));
        let mut entry = Assignment::default();
        (entry.cluster, entry.why) = (cluster.clone(), why(input, decision, cluster, work));
        entry.replicas = work.replicas.map(|set| status.filter(|_| work.autoscaled).map_or(set, |it| it.replicas));
        let last = input.works.get(cluster).filter(|_| state == State::Ready);
        entry.ready_replicas = last.map_or(0, |stored| stored.status.ready_replicas);
        entry.state = match status {
            _ if state != State::Ready => format!("{state:?}"),
            Some(status) if !status.reason.is_empty() => {
                let reason = MEMBER_REASONS.iter().find(|it| **it == status.reason).unwrap_or(&MEMBER_REASONS[0]);
                let message = format!("{cluster}: {}", without_secrets(input.id, &status.message));
                placed.problems.push(problem(reason, message, decision.policy));
                if *reason == "WaitingForFence" { "Pending" } else { "Failed" }.into()
            }
            _ if work.order == Order::Delete => "Deleting".into(),
            Some(status) if status.ready => "Ready".into(),
            Some(_) => "Progressing".into(),
            None => "Pending".into(),
        };
        if let Some(cause) = status.filter(|_| is_kind::<Job>(input.id) && state == State::Ready).and_then(job_failure)
        {
            entry.state = "Failed".into();
            placed.problems.push(problem(
                "JobFailed",
                format!("{cluster}: {}", without_secrets(input.id, &cause)),
                None,
            ));
        }
        if state != State::Ready && work.share > 0 && !work.policy.is_empty() {
            placed.problems.push(problem("ClusterUnavailable", unavailable(input, decision, cluster), None));
        }
        placed.ready &= entry.state == "Ready" || work.share == 0;
        placed.clusters.push(entry);
    }
    placed.problems.dedup();
    placed.problems.truncate(PROBLEMS_MAX);
    placed.ready &= placed.problems.is_empty();
    placed
}
