//! One view of ReplicaSets and ReplicationControllers.

use fairlead_typed::apps_v1::{ReplicaSet, ReplicaSetCondition};
use fairlead_typed::core_v1::{PodTemplateSpec, ReplicationController, ReplicationControllerCondition};
use fairlead_typed::{Instant, Kind};

use super::plan::Counts;
use crate::owner::{Owner, matches};

const REPLICA_FAILURE: &str = "ReplicaFailure";

/// Why pods could not be created or deleted.
pub(crate) struct Failure {
    pub(super) reason: &'static str,
    pub(super) message: String,
    pub(super) at: Instant,
}

/// An owner of identical pods.
pub(crate) trait Replicated: Owner {
    const QUEUE: &'static str;
    /// The service account, and the source of events.
    const ACCOUNT: &'static str;

    fn wanted(&self) -> i64;

    fn min_ready_seconds(&self) -> i64;

    fn template(&self) -> Option<&PodTemplateSpec>;

    /// A copy with this status; `None` if it has it already.
    fn with_new_status(&self, counts: &Counts, failure: Option<Failure>) -> Option<Self>;
}

/// The status fields that both kinds have, in types that differ only by name.
macro_rules! common_status {
    ($set:expr, $counts:expr, $failure:expr, $condition:ty) => {{
        let mut status = $set.status().clone();
        status.set_observed_generation($set.generation());
        status.set_replicas($counts.replicas);
        status.set_fully_labeled_replicas($counts.fully_labeled);
        status.set_ready_replicas($counts.ready);
        status.set_available_replicas($counts.available);
        match $failure {
            None => status.remove_condition(REPLICA_FAILURE),
            // Messages contain generated names. Writing each one would trigger a reconcile and defeat the back-off.
            Some(_) if status.condition(REPLICA_FAILURE).is_some() => {}
            Some(Failure { reason, message, at }) => {
                let condition = <$condition>::default().with_type(REPLICA_FAILURE).with_status("True");
                status.set_condition(condition.with_reason(reason).with_message(message).with_last_transition_time(at));
            }
        }
        status
    }};
}

impl Owner for ReplicaSet {
    fn selects(&self, dependent: &impl Kind) -> bool {
        matches(self.spec().selector(), dependent)
    }

    fn size(&self) -> i64 {
        self.status().replicas() + self.status().terminating_replicas().unwrap_or(0)
    }
}

impl Replicated for ReplicaSet {
    const QUEUE: &'static str = "replicaset";
    const ACCOUNT: &'static str = "replicaset-controller";

    fn wanted(&self) -> i64 {
        self.spec().replicas().unwrap_or(1)
    }

    fn min_ready_seconds(&self) -> i64 {
        self.spec().min_ready_seconds()
    }

    fn template(&self) -> Option<&PodTemplateSpec> {
        Some(self.spec().template())
    }

    fn with_new_status(&self, counts: &Counts, failure: Option<Failure>) -> Option<ReplicaSet> {
        let mut status = common_status!(self, counts, failure, ReplicaSetCondition);
        // A server with this field's feature gate off drops it, so its absence alone is no reason to write.
        if self.status().terminating_replicas().is_none() && counts.terminating == 0 && status == *self.status() {
            return None;
        }
        status.set_terminating_replicas(counts.terminating);
        (status != *self.status()).then(|| self.clone().with_status(status))
    }
}

impl Owner for ReplicationController {
    fn selects(&self, dependent: &impl Kind) -> bool {
        let selector = self.spec().selector();
        !selector.is_empty() && selector.is_subset_of(dependent.meta().labels())
    }

    fn size(&self) -> i64 {
        self.status().replicas()
    }
}

impl Replicated for ReplicationController {
    const QUEUE: &'static str = "replicationmanager";
    const ACCOUNT: &'static str = "replication-controller";

    fn wanted(&self) -> i64 {
        self.spec().replicas().unwrap_or(1)
    }

    fn min_ready_seconds(&self) -> i64 {
        self.spec().min_ready_seconds()
    }

    fn template(&self) -> Option<&PodTemplateSpec> {
        self.spec().template()
    }

    fn with_new_status(&self, counts: &Counts, failure: Option<Failure>) -> Option<ReplicationController> {
        let status = common_status!(self, counts, failure, ReplicationControllerCondition);
        (status != *self.status()).then(|| self.clone().with_status(status))
    }
}
