//! Finds the workloads that a Service, a NetworkPolicy or another object without pods goes with and stays for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::Value;
use fairlead_client::typed::{Delta, Index};

use super::object::{field, id_of, is_set};
use super::{Hub, Task};
use crate::kinds::{Work, member_of};
use crate::plan::fleet::Fleet;
use crate::plan::orders::{Existing, Neighbor};
use crate::policy::Policy;

/// Lets the moves of many workloads cost one pass over their namespace.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// Workloads that may have pods, by `MEMBER/NAMESPACE`.
const RUNNING: Index<Work> = Index::new("running", |work| {
    Vec::from_iter(member_of(work).filter(|_| is_running(work)).map(|it| format!("{it}/{}", id_of(work).namespace)))
});
/// What a policy has placed besides workloads, by namespace.
const COMPANIONS: Index<Work> = Index::new("companions", |work| {
    Vec::from_iter((!is_set(work, "workload") && !policy_of(work).is_empty()).then(|| id_of(work).namespace))
});

fn is_zero(work: &Work, name: &str) -> bool {
    field(work, name).and_then(Value::as_int) == Some(0)
}

fn is_running(work: &Work) -> bool {
    is_set(work, "workload") && !(is_zero(work, "share") && is_zero(work, "replicas"))
}

fn policy_of(work: &Work) -> &str {
    field(work, "policy").and_then(Value::as_str).unwrap_or_default()
}

impl Hub {
    pub(super) fn neighbor_changed(&self, delta: &Delta<Work>) {
        let state = |work| (is_running(work), is_zero(work, "share"), policy_of(work));
        let is_same = matches!(delta, Delta::Updated { old, new } if state(old) == state(new));
        if !is_same && delta.states().any(|work| is_running(work)) {
            self.queue.add_after(Task::Companions(id_of(delta.object()).namespace), BATCH_DELAY);
        }
    }

    pub(super) fn enqueue_companions(&self, namespace: &str) {
        for work in self.works.indexed(&COMPANIONS, namespace) {
            let policy = self.placement_policy(namespace, policy_of(&work));
            if is_zero(&work, "share") || policy.is_some_and(|it| it.max_clusters.is_some()) {
                self.queue.add(Task::Object(id_of(&work)));
            }
        }
    }

    pub(super) fn neighbors(
        &self,
        namespace: &str,
        policies: &[Arc<Policy>],
        works: &BTreeMap<String, Existing>,
        fleet: &Fleet,
    ) -> Vec<Neighbor> {
        let mut neighbors = Vec::new();
        for (cluster, member) in fleet.joined() {
            let excludes = |policy: &Policy| !policy.clusters.selects(cluster, &member.labels);
            if !policies.iter().any(|it| it.max_clusters.is_some() || (works.contains_key(cluster) && excludes(it))) {
                continue;
            }
            for work in self.works.indexed(&RUNNING, &format!("{cluster}/{namespace}")) {
                // The workload may not have been reconciled since the change that moves both.
                let is_leaving = is_zero(&work, "share")
                    || self.placement_policy(namespace, policy_of(&work)).is_some_and(|it| excludes(&it));
                neighbors.push(Neighbor { cluster: cluster.clone(), policy: policy_of(&work).into(), is_leaving });
            }
        }
        neighbors
    }
}
