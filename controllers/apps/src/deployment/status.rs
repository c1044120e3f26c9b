//! Computes a Deployment's status, conditions and revision annotation.

use fairlead_typed::apps_v1::{Deployment, DeploymentCondition, DeploymentStatus, ReplicaSet};
use fairlead_typed::{Instant, InstantExt as _, Kind as _};

use super::plan::{Rollout, size};
use super::revisions::REVISION;
use crate::pods::Timer;

const PROGRESSING: &str = "Progressing";
const REPLICA_FAILURE: &str = "ReplicaFailure";

pub(super) const CREATE_ERROR: &str = "ReplicaSetCreateError";
const COMPLETE: &str = "NewReplicaSetAvailable";
const PAUSED: &str = "DeploymentPaused";
const TIMED_OUT: &str = "ProgressDeadlineExceeded";

/// What a reconcile did to the ReplicaSets.
pub(super) enum Outcome {
    Created,
    /// With the message for the condition.
    CreateFailed(String),
    /// The name for the new set is taken by an unrelated one.
    Collided,
    Rolled,
    Scaled,
}

/// The Deployment as it is to be written to the status subresource, which accepts annotations too.
pub(super) fn updated(rollout: &Rollout<'_>, outcome: &Outcome, timer: &mut Timer) -> Deployment {
    let old = rollout.deployment;
    let mut new = old.clone();
    if let Some(revision) = rollout.new_set().and_then(|set| set.annotation(REVISION)) {
        new.metadata_mut().annotations_mut().insert(REVISION, revision);
    }
    if let Outcome::Collided = outcome {
        new.status_mut().set_collision_count(old.status().collision_count().unwrap_or(0) + 1);
        return new;
    }
    // The largest int32 means "no deadline".
    let deadline = old.spec().progress_deadline_seconds().filter(|seconds| *seconds != i64::from(i32::MAX));
    match deadline {
        Some(_) => note_transitions(new.status_mut(), rollout, outcome, timer.now),
        None => new.status_mut().remove_condition(PROGRESSING),
    }
    count(new.status_mut(), rollout, timer.now);
    if let Outcome::Created | Outcome::Rolled = outcome {
        if let Some(deadline) = deadline {
            let has_started =
                matches!(outcome, Outcome::Rolled) && new.annotation(REVISION) != old.annotation(REVISION);
            track_progress(&mut new, rollout, has_started, deadline, timer);
        }
        copy_replica_failure(new.status_mut(), rollout);
    }
    new
}

/// Whether `new` is worth a write.
pub(super) fn differs(old: &Deployment, new: &Deployment) -> bool {
    let mut status = new.status().clone();
    // A server with this field's feature gate off drops it, so its absence alone is no reason to write.
    if old.status().terminating_replicas().is_none() && status.terminating_replicas() == Some(0) {
        status.clear_terminating_replicas();
    }
    status != *old.status() || new.annotation(REVISION) != old.annotation(REVISION)
}

/// Whether all replicas are updated and available, and no others are left.
pub(super) fn is_complete(deployment: &Deployment) -> bool {
    let (status, wanted) = (deployment.status(), deployment.spec().replicas().unwrap_or(1));
    [status.replicas(), status.updated_replicas(), status.available_replicas()] == [wanted; 3]
}

fn count(status: &mut DeploymentStatus, rollout: &Rollout<'_>, now: Instant) {
    let available = rollout.sum(|set| set.status().available_replicas());
    status.set_observed_generation(rollout.deployment.generation());
    status.set_replicas(rollout.sum(|set| set.status().replicas()));
    status.set_updated_replicas(rollout.new_set().map_or(0, |set| set.status().replicas()));
    status.set_ready_replicas(rollout.sum(|set| set.status().ready_replicas()));
    status.set_available_replicas(available);
    status.set_unavailable_replicas((rollout.sum(size) - available).max(0));
    // A set that was reconciled but reports no number makes the sum unknown.
    let terminating = |set: &ReplicaSet| {
        set.status().terminating_replicas().or((set.status().observed_generation() == 0).then_some(0))
    };
    match rollout.sets.iter().map(|set| terminating(set)).sum::<Option<i64>>() {
        Some(terminating) => status.set_terminating_replicas(terminating),
        None => status.clear_terminating_replicas(),
    }
    let (truth, reason, message) = if available >= rollout.floor {
        ("True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
    } else {
        ("False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
    };
    put(status, condition("Available", truth, reason, message, now));
}

/// Records pausing, resuming and the appearance of the new set.
fn note_transitions(status: &mut DeploymentStatus, rollout: &Rollout<'_>, outcome: &Outcome, now: Instant) {
    let progressing = |truth, reason, message: &str| condition(PROGRESSING, truth, reason, message, now);
    let is_paused = rollout.deployment.spec().paused();
    match status.condition(PROGRESSING).map(DeploymentCondition::reason) {
        Some(TIMED_OUT) => {}
        _ if is_paused => put(status, progressing("Unknown", PAUSED, "Deployment is paused")),
        Some(PAUSED) => put(status, progressing("Unknown", "DeploymentResumed", "Deployment is resumed")),
        _ => {}
    }
    match (outcome, rollout.new_set().map(|set| set.name())) {
        (Outcome::CreateFailed(message), _) => put(status, progressing("False", CREATE_ERROR, message)),
        (Outcome::Created, Some(name)) => {
            replace(status, progressing("True", "NewReplicaSetCreated", &format!("Created new replica set {name:?}")));
        }
        (_, Some(name)) if status.condition(PROGRESSING).is_none() => {
            put(status, progressing("True", "FoundNewReplicaSet", &format!("Found new replica set {name:?}")));
        }
        _ => {}
    }
}

/// `has_started` is whether an existing set has just become the latest revision, which restarts the deadline.
fn track_progress(new: &mut Deployment, rollout: &Rollout<'_>, has_started: bool, deadline: i64, timer: &mut Timer) {
    let (before, after) = (rollout.deployment.status(), new.status());
    let was_complete = after.condition(PROGRESSING).is_some_and(|each| each.reason() == COMPLETE);
    // Scaling, or a pod that fails later, does not reopen a finished rollout.
    if was_complete && !has_started && after.replicas() == after.updated_replicas() {
        return;
    }
    let outdated = |status: &DeploymentStatus| status.replicas() - status.updated_replicas();
    let has_advanced = after.updated_replicas() > before.updated_replicas()
        || outdated(after) < outdated(before)
        || after.ready_replicas() > before.ready_replicas()
        || after.available_replicas() > before.available_replicas();
    let subject = match rollout.new_set() {
        Some(set) => format!("ReplicaSet {:?}", set.name()),
        None => format!("Deployment {:?}", new.name()),
    };
    let now = timer.now;
    let progressing = |truth, reason, text| condition(PROGRESSING, truth, reason, &format!("{subject} {text}"), now);
    if is_complete(new) {
        replace(new.status_mut(), progressing("True", COMPLETE, "has successfully progressed."));
    } else if has_advanced || has_started {
        replace(new.status_mut(), progressing("True", "ReplicaSetUpdated", "is progressing."));
    }
    let running = new.status().condition(PROGRESSING).filter(|each| ![COMPLETE, TIMED_OUT].contains(&each.reason()));
    // The time is stored in whole seconds, so one more keeps the deadline from being cut short.
    let expiry = running.and_then(DeploymentCondition::last_update_time).map(|time| time.plus_seconds(deadline + 1));
    if expiry.is_some_and(|expiry| timer.has_reached(expiry)) {
        put(new.status_mut(), progressing("False", TIMED_OUT, "has timed out progressing."));
    }
}

fn copy_replica_failure(status: &mut DeploymentStatus, rollout: &Rollout<'_>) {
    let mut sets = rollout.new_set().into_iter().chain(rollout.old_sets().map(|(_, set)| set));
    let Some(failure) = sets.find_map(|set| set.status().condition(REPLICA_FAILURE)) else {
        return status.remove_condition(REPLICA_FAILURE);
    };
    let since = failure.last_transition_time().unwrap_or(Instant { seconds: 0, nanos: 0 });
    put(status, condition(REPLICA_FAILURE, failure.status(), failure.reason(), failure.message(), since));
}

fn condition(type_: &str, truth: &str, reason: &str, message: &str, at: Instant) -> DeploymentCondition {
    let condition = DeploymentCondition::default().with_type(type_).with_status(truth).with_reason(reason);
    condition.with_message(message).with_last_update_time(at).with_last_transition_time(at)
}

/// Sets a condition unless its status and reason are unchanged.
fn put(status: &mut DeploymentStatus, new: DeploymentCondition) {
    if status.condition(new.type_()).is_none_or(|old| old.status() != new.status() || old.reason() != new.reason()) {
        replace(status, new);
    }
}

/// As upstream orders them, the condition that changed last comes last.
fn replace(status: &mut DeploymentStatus, mut new: DeploymentCondition) {
    let unchanged = status.condition(new.type_()).filter(|old| old.status() == new.status());
    if let Some(since) = unchanged.and_then(DeploymentCondition::last_transition_time) {
        new.set_last_transition_time(since);
    }
    status.remove_condition(new.type_());
    status.conditions_mut().push(new);
}
