//! The disruption controller: computes how many pods of each PodDisruptionBudget may be evicted.
//!
//! An eviction writes the budget's status too. Both writes have the resource version as precondition, so neither is lost.

mod owners;
mod plan;
mod stale;

use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Controller, Error, Next, Reconciler, Writer};
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::typed::{Cached, Delta, Lister};
use fairlead_typed::apps_v1::{Deployment, ReplicaSet, StatefulSet};
use fairlead_typed::core_v1::{Pod, ReplicationController};
use fairlead_typed::policy_v1::PodDisruptionBudget;
use fairlead_typed::{Kind as _, ResourceKind};

use crate::catalog::Catalog;
use owners::Owners;

const WORKERS: usize = 4;
/// Changes within this time that can only allow more evictions share one reconcile, which reads the namespace's pods.
const COALESCE: Duration = Duration::from_millis(200);

struct Budgets {
    budgets: Lister<PodDisruptionBudget>,
    pods: Lister<Pod>,
    owners: Owners,
    recorder: Recorder,
    clock: Clock,
}

pub(crate) async fn run(context: Context) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("disruption", "disruption-controller")?;
    let budgets = controller.watch::<PodDisruptionBudget>(|delta, queue| queue.add(delta.key()));
    let candidates = budgets.clone();
    let pods = controller.watch::<Pod>(move |delta, queue| {
        if matches!(&delta, Delta::Updated { old, new } if is_equivalent(old, new)) {
            return;
        }
        let was_healthy = match &delta {
            Delta::Added(_) => false,
            Delta::Updated { old, .. } | Delta::Deleted(old) => old.is_ready() && !old.is_terminating(),
        };
        for budget in candidates.within(delta.object().namespace()) {
            if delta.states().any(|pod| selects(&budget, pod)) {
                queue.add_after(Key::of(&budget), if was_healthy { Duration::ZERO } else { COALESCE });
            }
        }
    });
    let owners = Owners {
        deployments: watch_scale(&mut controller, &budgets, |each: &Deployment| each.spec().replicas()),
        replica_sets: watch_scale(&mut controller, &budgets, |each: &ReplicaSet| each.spec().replicas()),
        stateful_sets: watch_scale(&mut controller, &budgets, |each: &StatefulSet| each.spec().replicas()),
        replication_controllers: watch_scale(&mut controller, &budgets, |each: &ReplicationController| {
            each.spec().replicas()
        }),
        catalog: Catalog::new(controller.client()),
    };
    let reconciler =
        Budgets { budgets, pods, owners, recorder: controller.recorder("controllermanager"), clock: context.clock() };
    futures::try_join!(controller.run(WORKERS, reconciler), stale::run(context)).map(drop)
}

/// Reconciles a namespace's relative budgets when a workload in it is scaled, even if no pod can be created.
fn watch_scale<K: ResourceKind>(
    controller: &mut Controller<Key>,
    budgets: &Lister<PodDisruptionBudget>,
    replicas: fn(&K) -> Option<i64>,
) -> Lister<K> {
    let budgets = budgets.clone();
    controller.watch::<K>(move |delta, queue| {
        if matches!(&delta, Delta::Updated { old, new } if replicas(old) != replicas(new)) {
            for budget in
                budgets.within(delta.object().namespace()).iter().filter(|each| plan::needs_scale(each.spec()))
            {
                queue.add(Key::of(budget));
            }
        }
    })
}

fn is_equivalent(old: &Pod, new: &Pod) -> bool {
    (old.is_ready(), old.is_terminating(), old.controller()) == (new.is_ready(), new.is_terminating(), new.controller())
        && old.metadata().labels().iter().eq(new.metadata().labels().iter())
}

fn selects(budget: &PodDisruptionBudget, pod: &Pod) -> bool {
    budget.spec().selector().is_some_and(|selector| selector.matches(pod.metadata().labels()))
}

impl Budgets {
    async fn compute(&self, budget: &PodDisruptionBudget, pods: &[Cached<Pod>]) -> Result<plan::Plan, String> {
        if !plan::needs_scale(budget.spec()) {
            return plan::plan(budget, pods, 0, self.clock.now());
        }
        let scale = self.owners.scale(pods).await?;
        if pods.iter().any(|pod| pod.controller().is_none()) {
            let selector = budget.spec().selector().and_then(|each| each.parse().ok()).map(|each| each.to_string());
            let message = format!(
                "Pods selected by this PodDisruptionBudget (selector: {}) were found to be unmanaged. As a result, the status of \
                 the PDB cannot be calculated correctly, which may result in undefined behavior. To account for these pods \
                 please set \".spec.minAvailable\" field of the PDB to an integer value.",
                selector.unwrap_or_default()
            );
            self.recorder.record(&**budget, Severity::Warning, "UnmanagedPods", message);
        }
        plan::plan(budget, pods, scale, self.clock.now())
    }
}

impl Reconciler for Budgets {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(budget) = self.budgets.get(key) else { return Ok(Next::Done) };
        let mut pods = self.pods.within(key.namespace());
        pods.retain(|pod| selects(&budget, pod));
        if pods.is_empty() {
            self.recorder.record(&**budget, Severity::Normal, "NoPods", "No matching pods found");
        }
        let (status, next) = match self.compute(&budget, &pods).await {
            Ok(plan) => {
                for pod in &plan.not_deleted {
                    let message = format!("Pod was expected by PDB {key} to be deleted but it wasn't");
                    self.recorder.record(&***pod, Severity::Warning, "NotDeleted", message);
                }
                (plan.status, plan.again.map_or(Next::Done, Next::After))
            }
            Err(error) => {
                let message = format!("Failed to calculate the number of expected pods: {error}");
                self.recorder.record(&**budget, Severity::Warning, "CalculateExpectedPodCountFailed", message);
                (plan::failed(&budget, &error, self.clock.now()), Next::Retry)
            }
        };
        if status != *budget.status() {
            writer.update_status(&budget.to_mut().with_status(status)).await?;
        }
        Ok(next)
    }
}

#[cfg(test)]
mod disruption_test;
