//! The ephemeral volume controller: creates the claim `POD-VOLUME` for each generic ephemeral volume of a pod.

use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::events::Recorder;
use fairlead_client::typed::{Delta, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{PersistentVolumeClaim, Pod, Volume};

use super::{claim_key, is_owned_by, pods_using};
use crate::Settings;
use crate::support::RecorderExt as _;

struct Ephemeral {
    pods: Lister<Pod>,
    claims: Lister<PersistentVolumeClaim>,
    recorder: Recorder,
}

pub(crate) async fn run(context: Context, settings: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("ephemeral_volume", "ephemeral-volume-controller")?;
    // A pod's volumes are immutable.
    let pods = controller.watch::<Pod>(|delta, queue| {
        if matches!(&delta, Delta::Added(pod) if pod.spec().volumes().iter().any(|each| each.ephemeral().is_some())) {
            queue.add(delta.key());
        }
    });
    let lister = pods.clone();
    let claims = controller.watch::<PersistentVolumeClaim>(move |delta, queue| {
        if matches!(delta, Delta::Deleted(_)) {
            pods_using(&lister, &delta.key()).iter().for_each(|pod| queue.add(Key::of(pod)));
        }
    });
    let recorder = controller.recorder("ephemeral_volume");
    controller.run(settings.volumes.ephemeral_workers, Ephemeral { pods, claims, recorder }).await
}

impl Reconciler for Ephemeral {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(pod) = self.pods.get(key).filter(|pod| !pod.is_terminating()) else { return Ok(Next::Done) };
        for volume in pod.spec().volumes() {
            if let Err(error) = self.ensure_claim(&pod, volume, writer).await {
                let message = format!("ephemeral volume {}: {error}", volume.name());
                self.recorder.warning(&pod, "FailedBinding", &message);
                return Err(Error::Other(message));
            }
        }
        Ok(Next::Done)
    }
}

impl Ephemeral {
    async fn ensure_claim(&self, pod: &Pod, volume: &Volume, writer: &Writer) -> Result<(), String> {
        let template = volume.ephemeral().and_then(|source| source.volume_claim_template());
        let Some((template, key)) = template.zip(claim_key(pod, volume)) else { return Ok(()) };
        match self.claims.get(&key) {
            Some(claim) if is_owned_by(&claim, pod) => Ok(()),
            Some(_) => Err(format!("PVC {key} was not created for pod {} (pod is not owner)", Key::of(pod))),
            None => {
                let mut claim =
                    PersistentVolumeClaim::named(key.namespace(), key.name()).with_spec(template.spec().clone());
                claim.metadata_mut().set_labels(template.metadata().labels().iter());
                claim.metadata_mut().set_annotations(template.metadata().annotations().iter());
                claim.metadata_mut().set_owner_references([pod.controller_reference()]);
                writer.create(&claim).await.map(drop).map_err(|error| format!("create PVC {}: {error}", key.name()))
            }
        }
    }
}
