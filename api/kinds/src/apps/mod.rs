//! The group `apps`: controllers that keep pods running, and the revisions of what they run.

#[cfg(test)]
mod apps_test;
mod controller_revision;
mod daemon_set;
mod deployment;
mod replica_set;
mod stateful_set;

use crate::strategy::Strategy;

/// What decides about a resource of this group.
pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    Some(match resource {
        "controllerrevisions" => &controller_revision::ControllerRevision,
        "daemonsets" => &daemon_set::DaemonSet,
        "deployments" => &deployment::Deployment,
        "replicasets" => &replica_set::ReplicaSet,
        "statefulsets" => &stateful_set::StatefulSet,
        _ => return None,
    })
}
