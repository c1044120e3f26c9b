//! The DaemonSet controller: one pod on every eligible node.

use std::collections::HashMap;

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer, claim};
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::rest;
use fairlead_client::typed::{Delta, Lister};
use fairlead_sync::Mutex;
use fairlead_typed::Kind;
use fairlead_typed::apps_v1::{ControllerRevision, DaemonSet};
use fairlead_typed::core_v1::{Node, Pod, PodTemplateSpec};

use self::backoff::Backoff;
use self::placement::Fit;
use self::plan::Plan;
use crate::owner::{Owner, enqueue, matches, watch_dependents, watch_owners, watch_pods};
use crate::pods::{PodWriter, Timer, all_at_once, slow_start, unless_namespace_terminating};
use crate::revision::{self, History, POD_LABEL, Versioned};

mod backoff;
#[cfg(test)]
mod daemon_set_test;
mod placement;
mod plan;

struct DaemonSets {
    sets: Lister<DaemonSet>,
    pods: Lister<Pod>,
    nodes: Lister<Node>,
    revisions: Lister<ControllerRevision>,
    backoffs: Mutex<HashMap<Key, Backoff>>,
    recorder: Recorder,
    clock: Clock,
}

impl Owner for DaemonSet {
    fn selects(&self, dependent: &impl Kind) -> bool {
        matches(self.spec().selector(), dependent)
    }

    fn size(&self) -> i64 {
        self.status().desired_number_scheduled() + self.status().number_misscheduled()
    }
}

impl Versioned for DaemonSet {
    const HASH_LABEL: &'static str = POD_LABEL;

    fn template(&self) -> &PodTemplateSpec {
        self.spec().template()
    }

    fn collisions(&self) -> i64 {
        self.status().collision_count().unwrap_or(0)
    }

    fn pod_label(revision: &ControllerRevision) -> &str {
        revision.label(POD_LABEL).unwrap_or(revision.name())
    }
}

pub(crate) async fn run(context: Context, workers: usize) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("daemonset", "daemon-set-controller")?;
    let sets = watch_owners::<DaemonSet>(&mut controller);
    let pods = watch_pods(&mut controller, &sets);
    let revisions = watch_dependents::<_, ControllerRevision>(&mut controller, &sets, |_, _| false);
    let owners = sets.clone();
    let nodes = controller.watch::<Node>(move |delta, queue| {
        if let Delta::Updated { old, new } = &delta
            && old.metadata().labels() == new.metadata().labels()
            && old.spec().taints() == new.spec().taints()
        {
            return;
        }
        for set in owners.list() {
            let fit = |node: &Node| placement::fit(set.template().spec(), node);
            let is_affected = match &delta {
                Delta::Updated { old, new } => fit(old) != fit(new),
                Delta::Added(node) | Delta::Deleted(node) => {
                    fit(node) != Fit::Evict || set.status().number_misscheduled() > 0
                }
            };
            if is_affected {
                enqueue(&*set, queue);
            }
        }
    });
    let (recorder, clock) = (controller.recorder("daemonset-controller"), context.clock());
    controller
        .run(workers, DaemonSets { sets, pods, nodes, revisions, backoffs: Mutex::default(), recorder, clock })
        .await
}

impl Reconciler for DaemonSets {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        // Any write to the pods of a terminating set would race with the garbage collector.
        let Some(set) = self.sets.get(key).filter(|set| !set.is_terminating()) else {
            self.backoffs.lock().remove(key);
            return Ok(Next::Done);
        };
        let set = &*set;
        let pods = claim(writer, set, &self.pods, |pod| set.selects(pod)).await?;
        let Some(history) = History::sync(writer, set, &self.revisions).await? else { return Ok(Next::Done) };
        let nodes = self.nodes.list();
        let mut timer = Timer::new(self.clock.now());
        let mut backoff = self.backoffs.lock().remove(key).unwrap_or_default();
        backoff.expire(set, timer.now);
        let plan = plan::plan(set, &nodes, &pods, &history, &mut backoff, &mut timer);
        self.backoffs.lock().insert(key.clone(), backoff);

        let acted = act(PodWriter { writer, recorder: &self.recorder, owner: set }, set, &history, &plan).await;
        if plan.status != *set.status() {
            writer.update_status(&set.clone().with_status(plan.status)).await?;
        }
        let excess = history.older.len().saturating_sub(revision::limit(set.spec().revision_history_limit()));
        if excess > 0 {
            let unused = history.unused::<DaemonSet>(pods.iter().filter_map(|pod| pod.label(POD_LABEL)));
            for expired in unused.into_iter().take(excess) {
                writer.delete(expired).await?;
            }
        }
        acted?;
        Ok(timer.next(self.clock.now()))
    }
}

async fn act(writer: PodWriter<'_>, set: &DaemonSet, history: &History, plan: &Plan<'_>) -> Result<(), rest::Error> {
    for pod in plan.delete.iter().filter(|pod| pod.is_finished()) {
        let place = format!("daemon pod {}/{} on node {}", pod.namespace(), pod.name(), placement::node_of(pod));
        if pod.status().phase() == "Failed" {
            writer.record(Severity::Warning, "FailedDaemonPod", format!("Found failed {place}, will try to kill it"));
        } else {
            let message = format!("Found succeeded {place}, will try to delete it");
            writer.record(Severity::Normal, "SucceededDaemonPod", message);
        }
    }
    let hash = DaemonSet::pod_label(&history.latest);
    let creates = plan.create.iter().map(|node| create(writer, set, hash, node)).collect();
    let created = unless_namespace_terminating(slow_start(creates).await);
    let deletes = plan.delete.iter().map(|pod| writer.delete(pod)).collect();
    created.and(all_at_once(deletes).await)
}

async fn create(writer: PodWriter<'_>, set: &DaemonSet, hash: &str, node: &str) -> Result<(), rest::Error> {
    writer.create(&placement::new_pod(set, hash, node)).await
}
