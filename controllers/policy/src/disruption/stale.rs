//! Resets the `DisruptionTarget` condition of pods that were marked for a disruption that never came.

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::typed::Lister;
use fairlead_typed::core_v1::{Pod, PodCondition};
use fairlead_typed::{Instant, InstantExt as _};

const CONDITION: &str = "DisruptionTarget";
const STALE_SECONDS: i64 = 120;

struct Cleaner {
    pods: Lister<Pod>,
    clock: Clock,
}

pub(super) async fn run(context: Context) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("stale_pod_disruption", "disruption-controller")?;
    let pods = controller.watch::<Pod>(|delta, queue| {
        if stale_at(delta.object()).is_some() {
            queue.add(delta.key());
        }
    });
    controller.run(1, Cleaner { pods, clock: context.clock() }).await
}

fn stale_at(pod: &Pod) -> Option<Instant> {
    // The kubelet stops a pod without deleting it, and may take longer.
    let condition = pod.status().condition(CONDITION)?;
    let is_pending = condition.status() == "True" && condition.reason() != "TerminationByKubelet" && pod.is_active();
    is_pending.then(|| condition.last_transition_time().unwrap_or(Instant::ZERO).plus_seconds(STALE_SECONDS))
}

impl Reconciler for Cleaner {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(pod) = self.pods.get(key) else { return Ok(Next::Done) };
        let (Some(stale), now) = (stale_at(&pod), self.clock.now()) else { return Ok(Next::Done) };
        if now < stale {
            return Ok(Next::After(stale.min(now.plus_seconds(STALE_SECONDS)).since(now)));
        }
        let condition =
            PodCondition::default().with_type(CONDITION).with_status("False").with_last_transition_time(now);
        let mut reset = pod.to_mut();
        reset.status_mut().set_condition(condition.with_observed_generation(pod.generation()));
        writer.update_status(&reset).await?;
        Ok(Next::Done)
    }
}
