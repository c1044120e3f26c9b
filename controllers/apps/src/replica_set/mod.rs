//! The ReplicaSet and ReplicationController controllers: keep a number of identical pods running.

use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer, claim};
use fairlead_client::events::Recorder;
use fairlead_client::typed::{Cached, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Pod;

use self::kinds::{Failure, Replicated};
use self::plan::{BURST, Census};
use crate::owner::{watch_owners, watch_pods};
use crate::pods::{PodWriter, Timer, all_at_once, slow_start, unless_namespace_terminating};

mod kinds;
mod plan;
#[cfg(test)]
mod replica_set_test;

struct Replicas<S> {
    sets: Lister<S>,
    pods: Lister<Pod>,
    recorder: Recorder,
    clock: Clock,
}

pub(crate) async fn run<S: Replicated>(context: Context, workers: usize) -> Result<(), Error> {
    let mut controller = context.controller::<Key>(S::QUEUE, S::ACCOUNT)?;
    let sets = watch_owners::<S>(&mut controller);
    let pods = watch_pods(&mut controller, &sets);
    let recorder = controller.recorder(S::ACCOUNT);
    controller.run(workers, Replicas { sets, pods, recorder, clock: context.clock() }).await
}

impl<S: Replicated> Reconciler for Replicas<S> {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(set) = self.sets.get(key) else { return Ok(Next::Done) };
        let set = &*set;
        // A pod that has stopped is neither adopted nor released.
        let belongs = |pod: &Pod| if pod.is_active() { set.selects(pod) } else { pod.controller().is_some() };
        let pods = claim(writer, set, &self.pods, belongs).await?;
        let mut timer = Timer::new(self.clock.now());
        let census = Census::of(set, &pods, &mut timer);

        let missing = if set.is_terminating() { 0 } else { set.wanted() - census.counts.replicas };
        let count = usize::try_from(missing.unsigned_abs()).unwrap_or(BURST).min(BURST);
        let pod_writer = PodWriter { writer, recorder: &self.recorder, owner: set };
        let (reason, scaled) = match set.template() {
            Some(template) if missing > 0 => {
                let pod = Pod::from_template(template, set);
                let creates = (0..count).map(|_| pod_writer.create(&pod)).collect();
                ("FailedCreate", slow_start(creates).await)
            }
            _ if missing < 0 => {
                let surplus = plan::least_valuable(&census.active, &self.related_pods(set), count, timer.now);
                let deletes = surplus.into_iter().map(|pod| pod_writer.delete(pod)).collect();
                ("FailedDelete", all_at_once(deletes).await)
            }
            _ => ("", Ok(())),
        };

        let has_more = count == BURST && !reason.is_empty() && scaled.is_ok();
        let scaled = unless_namespace_terminating(scaled);
        let failure = scaled.as_ref().err().map(|error| Failure { reason, message: error.to_string(), at: timer.now });
        if let Some(updated) = set.with_new_status(&census.counts, failure) {
            writer.update_status(&updated).await?;
        }
        scaled?;
        // After a full burst the rest follows as soon as the cache has caught up.
        Ok(if has_more { Next::After(Duration::ZERO) } else { timer.next(self.clock.now()) })
    }
}

impl<S: Replicated> Replicas<S> {
    /// The pods of all sets that have the same controller as `set`, such as those of one Deployment.
    fn related_pods(&self, set: &S) -> Vec<Cached<Pod>> {
        let Some(parent) = set.controller() else { return Vec::new() };
        let mut parent_stub = S::default();
        parent_stub.set_namespace(set.namespace());
        parent_stub.set_uid(parent.uid());
        self.sets.controlled_by(&parent_stub).iter().flat_map(|sibling| self.pods.controlled_by(sibling)).collect()
    }
}
