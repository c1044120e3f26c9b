//! Releases the ResourceClaims that upstream's scheduler has allocated, once their pods are done, and removes its finalizer.
//!
//! Unlike upstream's controller of this name, it creates no claims from ResourceClaimTemplates.

use std::sync::Arc;
use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::typed::{Delta, Index, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Pod;
use fairlead_typed::resource_v1::{ResourceClaim, ResourceClaimConsumerReference};

use crate::Settings;

const FINALIZER: &str = "resource.kubernetes.io/delete-protection";

/// How often a reserved claim is checked: the cache may never show its pod, and then has no event for the deletion.
const RECHECK: Duration = Duration::from_secs(60);

const BY_CONSUMER: Index<ResourceClaim> =
    Index::new("consumer", |claim| claim.status().reserved_for().iter().map(|each| each.uid().to_owned()).collect());

struct ResourceClaims {
    claims: Lister<ResourceClaim>,
    pods: Lister<Pod>,
}

pub(crate) async fn run(context: Context, _: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("resource_claim", "resource-claim-controller")?;
    let claims = controller.watch::<ResourceClaim>(|delta, queue| queue.add(delta.key()));
    let lister = claims.clone();
    let pods = controller.watch::<Pod>(move |delta, queue| {
        if matches!(delta, Delta::Deleted(_)) || is_done(delta.object()) {
            lister.indexed(&BY_CONSUMER, delta.object().uid()).iter().for_each(|claim| queue.add(Key::of(claim)));
        }
    });
    controller.run(1, ResourceClaims { claims, pods }).await
}

fn is_done(pod: &Pod) -> bool {
    pod.is_finished() || (pod.is_terminating() && pod.spec().node_name().is_empty())
}

impl Reconciler for ResourceClaims {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(cached) = self.claims.get(key) else { return Ok(Next::Done) };
        let consumers: Vec<_> = cached.status().reserved_for().iter().cloned().collect();
        let mut claim = cached.to_mut();
        for consumer in &consumers {
            if !self.is_active(writer, key.namespace(), consumer).await? {
                claim.status_mut().reserved_for_mut().retain(|each| each.uid() != consumer.uid());
            }
        }
        let is_reserved = !claim.status().reserved_for().is_empty();
        // The scheduler adds the finalizer before it reserves a claim, so one without consumers may be about to get its first.
        let releases = !is_reserved
            && (!consumers.is_empty() || claim.is_terminating())
            && claim.meta().finalizers().contains(FINALIZER);
        if releases {
            claim.clear_status();
        }
        if claim.status() != cached.status() {
            claim = writer.update_status(&claim).await?;
        }
        if releases {
            claim.meta_mut().finalizers_mut().retain(|each| each != FINALIZER);
            writer.update(&claim).await?;
        }
        Ok(if is_reserved { Next::After(RECHECK) } else { Next::Done })
    }
}

impl ResourceClaims {
    /// Whether a consumer may still use its claim. One that is not a pod is left to its own controller.
    async fn is_active(
        &self,
        writer: &Writer,
        namespace: &str,
        consumer: &ResourceClaimConsumerReference,
    ) -> Result<bool, Error> {
        let is_pod = consumer.api_group().is_empty() && consumer.resource() == "pods";
        let runs = |pod: &Pod| pod.uid() == consumer.uid() && !is_done(pod);
        if !is_pod || self.pods.named(namespace, consumer.name()).is_some_and(|pod| runs(&pod)) {
            return Ok(true);
        }
        Ok(writer.read::<Pod>(namespace, consumer.name()).await?.is_some_and(|pod| runs(&pod)))
    }
}
