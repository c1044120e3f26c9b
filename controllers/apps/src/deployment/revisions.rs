//! ReplicaSets as the revisions of a Deployment: their templates, names and annotations.

use fairlead_api::object::{Value, equal_by_value};
use fairlead_client::events::Severity;
use fairlead_typed::apps_v1::{Deployment, ReplicaSet};
use fairlead_typed::core_v1::PodTemplateSpec;
use fairlead_typed::{Kind as _, Struct as _};

use super::plan::{Rollout, is_drained};
use crate::{revision, template};

pub(super) const REVISION: &str = "deployment.kubernetes.io/revision";
pub(super) const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
pub(super) const DESIRED_REPLICAS: &str = "deployment.kubernetes.io/desired-replicas";
pub(super) const MAX_REPLICAS: &str = "deployment.kubernetes.io/max-replicas";
pub(super) const ROLLBACK_TO: &str = "deprecated.deployment.rollback.to";
pub(super) const HASH_LABEL: &str = "pod-template-hash";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

const REVISION_HISTORY_BYTES_MAX: usize = 2_000;
const NAME_BYTES_MAX: usize = 253;

/// Whether an annotation is copied between a Deployment and its ReplicaSet.
fn is_shared(key: &str) -> bool {
    ![REVISION, REVISION_HISTORY, DESIRED_REPLICAS, MAX_REPLICAS, ROLLBACK_TO, LAST_APPLIED].contains(&key)
}

/// An annotation that holds a number.
pub(super) fn number(set: &ReplicaSet, key: &str) -> Option<i64> {
    set.annotation(key)?.parse().ok()
}

/// Whether a set has the Deployment's template, apart from the hash label and the notation of quantities.
pub(super) fn is_current(deployment: &Deployment, set: &ReplicaSet) -> bool {
    fn labels(template: &PodTemplateSpec) -> impl Iterator<Item = (&str, &str)> {
        template.metadata().labels().iter().filter(|(key, _)| *key != HASH_LABEL)
    }
    fn other_metadata(template: &PodTemplateSpec) -> impl Iterator<Item = (&str, &Value)> {
        template.metadata().as_map().iter().filter(|(key, value)| *key != "labels" && **value != Value::Null)
    }
    let (wanted, actual) = (deployment.spec().template(), set.spec().template());
    labels(wanted).eq(labels(actual))
        && other_metadata(wanted).eq(other_metadata(actual))
        && equal_by_value("io.k8s.api.core.v1.PodSpec", wanted.spec().as_map(), actual.spec().as_map())
}

pub(super) fn set_size(set: &mut ReplicaSet, replicas: i64, rollout: &Rollout<'_>) {
    set.spec_mut().set_replicas(replicas);
    let mut annotations = set.metadata_mut().annotations_mut();
    annotations.insert(DESIRED_REPLICAS, rollout.replicas.to_string());
    annotations.insert(MAX_REPLICAS, rollout.ceiling.to_string());
}

/// The ReplicaSet for the Deployment's template.
pub(super) fn new_set(rollout: &Rollout<'_>, replicas: i64) -> ReplicaSet {
    let deployment = rollout.deployment;
    let mut template = deployment.spec().template().clone();
    let hash = template::hash(&template::to_patch(&template), deployment.status().collision_count().unwrap_or(0));
    template.metadata_mut().labels_mut().insert(HASH_LABEL, hash.as_str());
    let mut selector = deployment.spec().selector().cloned().unwrap_or_default();
    selector.match_labels_mut().insert(HASH_LABEL, hash.as_str());

    let name = template::hashed_name(deployment.name(), NAME_BYTES_MAX - 1 - hash.len(), &hash);
    let mut set = ReplicaSet::named(deployment.namespace(), &name);
    set.metadata_mut().set_labels(template.metadata().labels().iter());
    set.metadata_mut().set_owner_references([deployment.controller_reference()]);
    set.spec_mut().set_selector(selector);
    set.spec_mut().set_template(template);
    set_size(&mut set, replicas, rollout);
    make_latest(&mut set, rollout);
    set
}

/// The new set with the highest revision and the Deployment's annotations, and its index; `None` if it is so already.
pub(super) fn promote(rollout: &Rollout<'_>) -> Option<(usize, ReplicaSet)> {
    let index = rollout.new.filter(|_| !rollout.deployment.is_terminating())?;
    let mut set = rollout.sets[index].to_mut();
    make_latest(&mut set, rollout);
    (set != *rollout.sets[index]).then_some((index, set))
}

fn make_latest(set: &mut ReplicaSet, rollout: &Rollout<'_>) {
    let deployment = rollout.deployment;
    set.spec_mut().set_min_ready_seconds(deployment.spec().min_ready_seconds());
    for (key, value) in deployment.metadata().annotations().iter().filter(|(key, _)| is_shared(key)) {
        set.metadata_mut().annotations_mut().insert(key, value);
    }
    let highest = rollout.old_sets().filter_map(|(_, old)| number(old, REVISION)).max().unwrap_or(0);
    let previous = number(set, REVISION);
    if previous.is_some_and(|previous| previous > highest) {
        return;
    }
    set.metadata_mut().annotations_mut().insert(REVISION, highest.saturating_add(1).to_string());
    if let Some(previous) = previous {
        let appended = format!("{},{previous}", set.annotation(REVISION_HISTORY).unwrap_or(""));
        let mut history = appended.trim_start_matches(',');
        while history.len() > REVISION_HISTORY_BYTES_MAX {
            history = history.split_once(',').map_or("", |(_, rest)| rest);
        }
        set.metadata_mut().annotations_mut().insert(REVISION_HISTORY, history);
    }
}

/// The empty old sets beyond `revisionHistoryLimit`.
pub(super) fn expired<'a>(rollout: &'a Rollout<'_>) -> Vec<&'a ReplicaSet> {
    let mut old: Vec<_> = rollout.old_sets().map(|(_, set)| set).filter(|set| !set.is_terminating()).collect();
    old.sort_by_key(|set| number(set, REVISION));
    old.truncate(old.len().saturating_sub(revision::limit(rollout.deployment.spec().revision_history_limit())));
    old.retain(|set| is_drained(set));
    old
}

/// The Deployment after a rollback, and the event that reports it.
pub(super) struct Rollback {
    pub(super) deployment: Deployment,
    pub(super) severity: Severity,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

/// Handles the annotation that stands for `spec.rollbackTo` of the beta APIs. `kubectl rollout undo` patches the template instead.
pub(super) fn requested_rollback(rollout: &Rollout<'_>) -> Option<Rollback> {
    let requested: i64 = rollout.deployment.annotation(ROLLBACK_TO)?.parse().ok()?;
    if rollout.deployment.spec().paused() || rollout.deployment.is_terminating() {
        return None;
    }
    let mut deployment = rollout.deployment.clone();
    deployment.metadata_mut().annotations_mut().remove(ROLLBACK_TO);
    let mut sets: Vec<_> = rollout.sets.iter().filter_map(|set| Some((number(set, REVISION)?, &**set))).collect();
    sets.sort_by_key(|(revision, _)| *revision);
    let target = match requested {
        0 => sets.iter().rev().nth(1).ok_or("Unable to find last revision."),
        _ => sets.iter().find(|each| each.0 == requested).ok_or("Unable to find the revision to rollback to."),
    };
    let name = rollout.deployment.name();
    let (severity, reason, message) = match target {
        Err(message) => (Severity::Warning, "DeploymentRollbackRevisionNotFound", message.to_owned()),
        Ok((_, set)) if is_current(&deployment, set) => (
            Severity::Warning,
            "DeploymentRollbackTemplateUnchanged",
            format!("The rollback revision contains the same template as current deployment {name:?}"),
        ),
        Ok((revision, set)) => {
            deployment.spec_mut().set_template(set.spec().template().clone());
            deployment.spec_mut().template_mut().metadata_mut().labels_mut().remove(HASH_LABEL);
            let mut annotations = deployment.metadata_mut().annotations_mut();
            annotations.retain(|key| !is_shared(key));
            for (key, value) in set.metadata().annotations().iter().filter(|(key, _)| is_shared(key)) {
                annotations.insert(key, value);
            }
            (Severity::Normal, "DeploymentRollback", format!("Rolled back deployment {name:?} to revision {revision}"))
        }
    };
    Some(Rollback { deployment, severity, reason, message })
}
