//! The expander: acts on bound claims that request more than they have.
//!
//! A local volume has no enforced size, so only its capacity and its claim's change. Any other is left to its driver's resizer.

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::typed::Lister;
use fairlead_typed::Quantity;
use fairlead_typed::core_v1::{PersistentVolume, PersistentVolumeClaim};

const STORAGE: &str = "storage";

struct Expander {
    claims: Lister<PersistentVolumeClaim>,
    recorder: Recorder,
}

/// The size that a claim waits for, unless a resizer has taken it up.
fn wanted(claim: &PersistentVolumeClaim) -> Option<Quantity> {
    let (status, request) = (claim.status(), claim.spec().resources().requests().get(STORAGE)?);
    let is_open = status.phase() == "Bound" && status.allocated_resource_statuses().is_empty();
    (is_open && request > status.capacity().get(STORAGE)?).then_some(request)
}

pub(crate) async fn run(context: Context) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("volume_expand", "expand-controller")?;
    let claims = controller.watch::<PersistentVolumeClaim>(|delta, queue| {
        if wanted(delta.object()).is_some() {
            queue.add(delta.key());
        }
    });
    let recorder = controller.recorder("volume_expand");
    controller.run(1, Expander { claims, recorder }).await
}

impl Reconciler for Expander {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(claim) = self.claims.get(key) else { return Ok(Next::Done) };
        let Some(size) = wanted(&claim) else { return Ok(Next::Done) };
        let volume = writer.read::<PersistentVolume>("", claim.spec().volume_name()).await?;
        let is_bound = |volume: &PersistentVolume| volume.spec().claim_ref().is_some_and(|it| it.uid() == claim.uid());
        let Some(mut volume) = volume.filter(is_bound) else { return Ok(Next::Done) };
        if crate::local::node_of(&volume).is_none() {
            let message = "waiting for an external controller to expand this PVC";
            self.recorder.record(&**claim, Severity::Normal, "ExternalExpanding", message);
            return Ok(Next::Done);
        }
        if volume.spec().capacity().get(STORAGE).is_none_or(|capacity| capacity < size) {
            volume.spec_mut().capacity_mut().insert(STORAGE, size);
            writer.update(&volume).await?;
        }
        let mut grown = claim.to_mut();
        grown.status_mut().set_capacity(volume.spec().capacity().iter());
        writer.update_status(&grown).await?;
        self.recorder.record(
            &**claim,
            Severity::Normal,
            "VolumeResizeSuccessful",
            format!("Expanded volume {}", volume.name()),
        );
        Ok(Next::Done)
    }
}

#[cfg(test)]
mod tests {
    use fairlead_harness::{crash_after_every_write, parse};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_local_volume_grows_with_its_claim() {
        let sizes = crash_after_every_write(async |cluster| {
            for name in ["local", "other"] {
                let claim: PersistentVolumeClaim = cluster.create(parse(&format!(
                    "metadata: {{name: {name}}}
spec: {{volumeName: {name}, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: '2'}}}}}}"
                )));
                let volume: PersistentVolume = cluster.create(parse(&format!(
                    "metadata:
  name: {name}
  annotations: {{pv.kubernetes.io/provisioned-by: fairlead.io/{name}, volume.kubernetes.io/selected-node: w}}
spec: {{accessModes: [ReadWriteOnce], capacity: {{storage: '1'}}, hostPath: {{path: /v}}, claimRef: {{uid: '{}'}}}}",
                    claim.uid()
                )));
                cluster.edit_status::<PersistentVolumeClaim>(name, |claim| {
                    claim.status_mut().set_phase("Bound");
                    claim.status_mut().set_capacity(volume.spec().capacity().iter());
                });
            }
            let _running = cluster.start(run);
            cluster.advance(10).await;
            ["local", "other"].map(|name| {
                let (volume, claim) =
                    (cluster.get::<PersistentVolume>(name), cluster.get::<PersistentVolumeClaim>(name));
                [volume.spec().capacity(), claim.status().capacity()].map(|sizes| sizes.get(STORAGE).unwrap().value())
            })
        });
        assert_eq!(sizes.await, [[2, 2], [1, 1]]);
    }
}
