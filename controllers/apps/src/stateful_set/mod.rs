//! The StatefulSet controller: pods with stable names and volumes, created, replaced and removed in order.

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer, claim};
use fairlead_client::events::Recorder;
use fairlead_client::typed::{Delta, Lister};
use fairlead_typed::Kind;
use fairlead_typed::apps_v1::{ControllerRevision, StatefulSet};
use fairlead_typed::core_v1::{PersistentVolumeClaim, Pod, PodTemplateSpec};

use self::act::Actor;
use self::plan::Members;
use crate::owner::{Owner, enqueue, matches, watch_dependents, watch_owners, watch_pods};
use crate::pods::Timer;
use crate::revision::{self, History, POD_LABEL, Versioned};

mod act;
mod claims;
mod identity;
mod plan;
#[cfg(test)]
mod stateful_set_test;

const ACCOUNT: &str = "statefulset-controller";

struct StatefulSets {
    sets: Lister<StatefulSet>,
    pods: Lister<Pod>,
    revisions: Lister<ControllerRevision>,
    claims: Lister<PersistentVolumeClaim>,
    recorder: Recorder,
    clock: Clock,
}

impl Owner for StatefulSet {
    fn selects(&self, dependent: &impl Kind) -> bool {
        matches(self.spec().selector(), dependent)
    }

    fn size(&self) -> i64 {
        self.status().replicas()
    }
}

impl Versioned for StatefulSet {
    const HASH_LABEL: &'static str = "controller.kubernetes.io/hash";

    fn template(&self) -> &PodTemplateSpec {
        self.spec().template()
    }

    fn collisions(&self) -> i64 {
        self.status().collision_count().unwrap_or(0)
    }

    fn pod_label(revision: &ControllerRevision) -> &str {
        revision.name()
    }
}

pub(crate) async fn run(context: Context, workers: usize) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("statefulset", ACCOUNT)?;
    let sets = watch_owners::<StatefulSet>(&mut controller);
    let pods = watch_pods(&mut controller, &sets);
    let revisions = watch_dependents::<_, ControllerRevision>(&mut controller, &sets, |_, _| false);
    let owners = sets.clone();
    let claims = controller.watch::<PersistentVolumeClaim>(move |delta, queue| {
        let is_relevant = match &delta {
            Delta::Added(_) => false,
            Delta::Updated { old, new } => old.owner_references() != new.owner_references(),
            Delta::Deleted(_) => true,
        };
        if is_relevant {
            let claim = delta.object();
            for set in owners.within(claim.namespace()).iter().filter(|set| claims::is_named_for(set, claim.name())) {
                enqueue(&**set, queue);
            }
        }
    });
    let recorder = controller.recorder(ACCOUNT);
    controller.run(workers, StatefulSets { sets, pods, revisions, claims, recorder, clock: context.clock() }).await
}

impl Reconciler for StatefulSets {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(set) = self.sets.get(key) else { return Ok(Next::Done) };
        let set = &*set;
        let belongs = |pod: &Pod| identity::ordinal(set, pod).is_some() && set.selects(pod);
        let pods = claim(writer, set, &self.pods, belongs).await?;
        let Some(history) = History::sync(writer, set, &self.revisions).await? else { return Ok(Next::Done) };
        let mut timer = Timer::new(self.clock.now());
        let members = Members::new(set, &pods, &history, &mut timer);

        let actor = Actor { set, members: &members, claims: &self.claims, writer, recorder: &self.recorder };
        let acted = if set.is_terminating() { Ok(()) } else { actor.act().await };
        let status = members.status();
        if status != *set.status() {
            writer.update_status(&set.clone().with_status(status)).await?;
        }
        // Also after a failure: a set whose pods are all rejected must not collect revisions without bound.
        let limit = revision::limit(set.spec().revision_history_limit());
        if history.older.len() > limit {
            let used = pods.iter().filter_map(|pod| pod.label(POD_LABEL)).chain([members.current.name()]);
            let unused = history.unused::<StatefulSet>(used);
            for expired in &unused[..unused.len().saturating_sub(limit)] {
                writer.delete(*expired).await?;
            }
        }
        acted.map(|()| timer.next(self.clock.now()))
    }
}
