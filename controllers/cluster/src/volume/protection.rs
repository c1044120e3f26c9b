//! The protection controllers: a finalizer holds a volume while it is bound, and a claim while a scheduled pod uses it.

use std::collections::HashMap;
use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::rest::ListOptions;
use fairlead_client::typed::{Api, Delta, Index, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{PersistentVolume, PersistentVolumeClaim, Pod};

use super::{claim_key, claim_keys, is_owned_by, pods_using};
use crate::Settings;
use crate::finalizer::{is_unsettled, settle};

const VOLUME_FINALIZER: &str = "kubernetes.io/pv-protection";
const CLAIM_FINALIZER: &str = "kubernetes.io/pvc-protection";

/// Upstream's binder adds it to volumes that an in-tree plugin deletes. There are no such plugins here.
const IN_TREE_FINALIZER: &str = "kubernetes.io/pv-controller";

fn is_volume_unsettled(volume: &PersistentVolume) -> bool {
    is_unsettled(volume, VOLUME_FINALIZER) || (volume.is_terminating() && is_unsettled(volume, IN_TREE_FINALIZER))
}

struct VolumeProtection(Lister<PersistentVolume>);

pub(crate) async fn run_for_volumes(context: Context, _: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("pvprotection", "pv-protection-controller")?;
    let volumes = controller.watch::<PersistentVolume>(|delta, queue| {
        if is_volume_unsettled(delta.object()) {
            queue.add(delta.key());
        }
    });
    controller.run(1, VolumeProtection(volumes)).await
}

impl Reconciler for VolumeProtection {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        if let Some(volume) = self.0.get(key)
            && is_volume_unsettled(&volume)
            && !(volume.is_terminating() && volume.status().phase() == "Bound")
        {
            let mut volume = volume.to_mut();
            if volume.is_terminating() {
                volume.meta_mut().finalizers_mut().retain(|each| each != IN_TREE_FINALIZER);
            }
            settle(writer, volume, VOLUME_FINALIZER).await?;
        }
        Ok(Next::Done)
    }
}

/// Its key is a namespace, so that claims deleted together share one live list of pods.
struct ClaimProtection {
    claims: Lister<PersistentVolumeClaim>,
    pods: Lister<Pod>,
}

const UNSETTLED_BY_NAMESPACE: Index<PersistentVolumeClaim> = Index::new("protection-unsettled", |claim| {
    is_unsettled(claim, CLAIM_FINALIZER).then(|| claim.namespace().to_owned()).into_iter().collect()
});

pub(crate) async fn run_for_claims(context: Context, _: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<String>("pvcprotection", "pvc-protection-controller")?;
    let claims = controller.watch::<PersistentVolumeClaim>(|delta, queue| {
        if is_unsettled(&**delta.object(), CLAIM_FINALIZER) {
            queue.add(delta.object().namespace().to_owned());
        }
    });
    let lister = claims.clone();
    let pods = controller.watch::<Pod>(move |delta, queue| {
        let pod = delta.object();
        if (matches!(delta, Delta::Deleted(_)) || is_shut_down(pod))
            && claim_keys(pod).any(|key| lister.get(&key).is_some_and(|claim| claim.is_terminating()))
        {
            queue.add(pod.namespace().to_owned());
        }
    });
    controller.run(4, ClaimProtection { claims, pods }).await
}

fn is_shut_down(pod: &Pod) -> bool {
    pod.is_terminating() && pod.deletion_grace_period_seconds() == Some(0)
}

/// A pod that is shut down does not hold its ephemeral claim: in a foreground deletion it waits for that claim to go.
fn holds(pod: &Pod, claim: &PersistentVolumeClaim) -> bool {
    let key = Some(Key::of(claim));
    let mut volumes = pod.spec().volumes().iter().filter(|volume| claim_key(pod, volume) == key);
    !pod.spec().node_name().is_empty()
        && volumes.any(|volume| volume.ephemeral().is_none() || (is_owned_by(claim, pod) && !is_shut_down(pod)))
}

impl Reconciler for ClaimProtection {
    type Key = String;

    async fn reconcile(&self, namespace: &String, writer: &Writer) -> Result<Next, Error> {
        let mut claims = self.claims.indexed(&UNSETTLED_BY_NAMESPACE, namespace);
        claims.retain(|claim| {
            !claim.is_terminating() || !pods_using(&self.pods, &Key::of(claim)).iter().any(|pod| holds(pod, claim))
        });
        // The cache may lack a pod that was just scheduled.
        let mut live = Vec::new();
        if claims.iter().any(|claim| claim.is_terminating()) {
            live = Api::<Pod>::new(writer.client()).within(namespace).list(&ListOptions::default()).await?;
        }
        let mut users: HashMap<Key, Vec<&Pod>> = HashMap::new();
        for pod in &live {
            claim_keys(pod).for_each(|key| users.entry(key).or_default().push(pod));
        }
        let mut result = Ok(Next::Done);
        for claim in claims {
            let is_held = users.get(&Key::of(&claim)).is_some_and(|pods| pods.iter().any(|pod| holds(pod, &claim)));
            if claim.is_terminating() && is_held {
                // The cache may never show that pod, and then has no event for its deletion.
                result = result.map(|_| Next::Retry);
            } else if let Err(error) = settle(writer, claim.to_mut(), CLAIM_FINALIZER).await {
                result = Err(error);
            }
        }
        result
    }
}
