//! Controllers for Deployments, ReplicaSets, ReplicationControllers, StatefulSets and DaemonSets.
//!
//! Upstream's controllers can take over from these, and the reverse, without replacing a pod. Template hashes differ from
//! upstream's, so ReplicaSets and ControllerRevisions are recognized by their templates, never by their names.

use fairlead_client::controller::Start;
use fairlead_typed::apps_v1::ReplicaSet;
use fairlead_typed::core_v1::ReplicationController;

mod daemon_set;
mod deployment;
mod owner;
mod pods;
mod replica_set;
mod revision;
mod settings;
mod stateful_set;
mod template;
#[cfg(test)]
mod testing;

pub use settings::Settings;

/// The controllers, by upstream's canonical names.
pub const CONTROLLERS: &[(&str, Start<Settings>)] = &[
    ("daemonset-controller", |context, settings| Box::pin(daemon_set::run(context, settings.daemon_set_workers))),
    ("deployment-controller", |context, settings| Box::pin(deployment::run(context, settings.deployment_workers))),
    ("replicaset-controller", |context, settings| {
        Box::pin(replica_set::run::<ReplicaSet>(context, settings.replica_set_workers))
    }),
    ("replicationcontroller-controller", |context, settings| {
        Box::pin(replica_set::run::<ReplicationController>(context, settings.replication_controller_workers))
    }),
    ("statefulset-controller", |context, settings| Box::pin(stateful_set::run(context, settings.stateful_set_workers))),
];
