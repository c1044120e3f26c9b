//! The Deployment controller: keeps one ReplicaSet per template and moves replicas between them.

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer, claim};
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::typed::{Delta, Lister};
use fairlead_client::workqueue::Queue;
use fairlead_typed::Kind;
use fairlead_typed::apps_v1::{Deployment, ReplicaSet};
use fairlead_typed::core_v1::Pod;

use self::plan::{Rollout, Step, size};
use self::status::Outcome;
use crate::owner::{Owner, batch_delay, matches, watch_dependents, watch_owners};
use crate::pods::Timer;
use crate::revision::is_claimable;

#[cfg(test)]
mod deployment_test;
mod plan;
mod revisions;
mod status;

const ACCOUNT: &str = "deployment-controller";

struct Deployments {
    deployments: Lister<Deployment>,
    sets: Lister<ReplicaSet>,
    pods: Lister<Pod>,
    recorder: Recorder,
    clock: Clock,
}

impl Owner for Deployment {
    fn selects(&self, dependent: &impl Kind) -> bool {
        matches(self.spec().selector(), dependent)
    }

    fn size(&self) -> i64 {
        0
    }
}

pub(crate) async fn run(context: Context, workers: usize) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("deployment", ACCOUNT)?;
    let deployments = watch_owners::<Deployment>(&mut controller);
    let sets = watch_dependents::<_, ReplicaSet>(&mut controller, &deployments, |_, _| true);
    let listers = (deployments.clone(), sets.clone());
    let pods = controller.watch::<Pod>(move |delta, queue| {
        if matches!(delta, Delta::Deleted(_)) || delta.object().is_finished() {
            pod_stopped(delta.object(), &listers.0, &listers.1, queue);
        }
    });
    let recorder = controller.recorder(ACCOUNT);
    controller.run(workers, Deployments { deployments, sets, pods, recorder, clock: context.clock() }).await
}

/// Only the Recreate strategy waits for pods.
fn pod_stopped(pod: &Pod, deployments: &Lister<Deployment>, sets: &Lister<ReplicaSet>, queue: &Queue<Key>) {
    if let Some(owner) = pod.controller().filter(|owner| owner.kind() == ReplicaSet::KIND)
        && let Some(set) = sets.named(pod.namespace(), owner.name())
        && let Some(owner) = set.controller().filter(|owner| owner.kind() == Deployment::KIND)
        && let Some(deployment) = deployments.named(pod.namespace(), owner.name())
        && plan::is_recreate(&deployment)
    {
        queue.add_after(Key::of(&deployment), batch_delay(set.size()));
    }
}

impl Reconciler for Deployments {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(deployment) = self.deployments.get(key) else { return Ok(Next::Done) };
        let deployment = &*deployment;
        let sets = claim(writer, deployment, &self.sets, |set| deployment.selects(set)).await?;
        let mut rollout = Rollout::new(deployment, sets);
        if let Some(rollback) = revisions::requested_rollback(&rollout) {
            writer.update(&rollback.deployment).await?;
            self.recorder.record(&**deployment, rollback.severity, rollback.reason, rollback.message);
            return Ok(Next::Done);
        }
        if let Some((index, promoted)) = revisions::promote(&rollout) {
            rollout.sets[index] = writer.update(&promoted).await?.into();
        }

        let step = rollout.step(|set| self.pods.controlled_by(set).iter().any(|pod| !pod.is_finished()));
        let outcome = match step {
            Step::Create(replicas) => self.create(writer, &mut rollout, replicas).await?,
            Step::Roll(sizes) => self.resize(writer, &mut rollout, sizes).await.map(|()| Outcome::Rolled)?,
            Step::Scale(sizes) => self.resize(writer, &mut rollout, sizes).await.map(|()| Outcome::Scaled)?,
        };

        let mut timer = Timer::new(self.clock.now());
        let updated = status::updated(&rollout, &outcome, &mut timer);
        if status::differs(deployment, &updated) {
            writer.update_status(&updated).await?;
        }
        match outcome {
            Outcome::CreateFailed(message) => return Err(Error::Other(message)),
            Outcome::Collided => return Ok(Next::Retry),
            _ => {}
        }
        if !deployment.is_terminating() && (deployment.spec().paused() || status::is_complete(&updated)) {
            for set in revisions::expired(&rollout) {
                writer.delete(set).await?;
            }
        }
        Ok(timer.next(self.clock.now()))
    }
}

impl Deployments {
    async fn create(&self, writer: &Writer, rollout: &mut Rollout<'_>, replicas: i64) -> Result<Outcome, Error> {
        let deployment = rollout.deployment;
        let set = revisions::new_set(rollout, replicas);
        match writer.create(&set).await {
            Ok(created) => {
                self.record_scaling(deployment, &created, 0);
                rollout.new = Some(rollout.sets.len());
                rollout.sets.push(created.into());
                Ok(Outcome::Created)
            }
            Err(error) if error.is_already_exists() => {
                let live = writer.read::<ReplicaSet>(set.namespace(), set.name()).await?;
                // If only the cache is behind, another name would duplicate the ReplicaSet.
                let is_foreign = live
                    .is_some_and(|live| !(is_claimable(deployment, &live) && revisions::is_current(deployment, &live)));
                if is_foreign { Ok(Outcome::Collided) } else { Err(error.into()) }
            }
            Err(error) if error.is_namespace_terminating() => Ok(Outcome::Scaled),
            Err(error) => {
                let message = format!("Failed to create new replica set {:?}: {error}", set.name());
                self.recorder.record(&**deployment, Severity::Warning, status::CREATE_ERROR, message.clone());
                Ok(Outcome::CreateFailed(message))
            }
        }
    }

    async fn resize(&self, writer: &Writer, rollout: &mut Rollout<'_>, sizes: Vec<(usize, i64)>) -> Result<(), Error> {
        for (index, replicas) in sizes {
            let old = rollout.sets[index].clone();
            let mut resized = old.to_mut();
            revisions::set_size(&mut resized, replicas, rollout);
            if resized != *old {
                rollout.sets[index] = writer.update(&resized).await?.into();
                self.record_scaling(rollout.deployment, &resized, size(&old));
            }
        }
        Ok(())
    }

    fn record_scaling(&self, deployment: &Deployment, set: &ReplicaSet, from: i64) {
        let to = size(set);
        if to != from {
            let direction = if to > from { "up" } else { "down" };
            let message = format!("Scaled {direction} replica set {} from {from} to {to}", set.name());
            self.recorder.record(&**deployment, Severity::Normal, "ScalingReplicaSet", message);
        }
    }
}
