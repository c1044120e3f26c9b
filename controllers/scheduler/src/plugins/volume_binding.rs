//! `VolumeBinding`: binds the claims that wait for their first consumer, and holds the pod back until they are bound.
//!
//! Every write follows a live read and carries its resource version, so a volume is never taken from another claim.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use fairlead_client::rest::Client;
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_sync::Mutex;
use fairlead_typed::core_v1::{PersistentVolume, PersistentVolumeClaim};
use fairlead_typed::{Kind as _, ResourceKind};
use serde::Deserialize;

use super::volume_matching::{Choice, Claims, SELECTED_NODE, is_bound, is_reachable, refers_to};
use crate::plugin::{NodeInfo, PendingPod, Placement, Plugin, Point, PreFilter, Snapshot, Trigger};

/// The longest pause between two reads of a claim that is not bound yet.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// The choices of pods that are being bound, by the pod's UID. All profiles share them.
#[derive(Clone, Default)]
pub(crate) struct Reservations(Arc<Mutex<BTreeMap<Box<str>, Vec<Choice>>>>);

impl Reservations {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Box<str>, Vec<Choice>>> {
        self.0.lock()
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Args {
    bind_timeout_seconds: Option<u32>,
    shape: Vec<serde_json::Value>,
}

pub(super) struct VolumeBinding {
    timeout: Duration,
    reservations: Reservations,
    /// With a rate limit of its own, so that pods that wait for a slow provisioner delay no binding.
    poller: OnceLock<Client>,
}

impl VolumeBinding {
    pub(super) fn new(args: Args, reservations: Reservations) -> Result<VolumeBinding, String> {
        if !args.shape.is_empty() {
            return Err("shape: scoring by storage capacity is not supported".to_owned());
        }
        Ok(VolumeBinding {
            timeout: Duration::from_secs(args.bind_timeout_seconds.unwrap_or(600).into()),
            reservations,
            poller: OnceLock::new(),
        })
    }

    fn claims<'a>(&self, pod: &PendingPod, snapshot: &'a Snapshot) -> Result<Claims<'a>, String> {
        let reservations = self.reservations.lock();
        Claims::of(&pod.info, &snapshot.objects, &reservations.values().flatten().collect::<Vec<_>>())
    }
}

async fn read<K: ResourceKind>(client: &Client, namespace: &str, name: &str) -> Result<K, String> {
    let object = Api::<K>::new(client).within(namespace).get(name).await.map_err(|error| chain(&error))?;
    object.ok_or_else(|| format!("{} {name:?} not found", K::KIND.to_lowercase()))
}

async fn write<K: ResourceKind>(client: &Client, object: &K) -> Result<(), String> {
    Api::new(client).update(object).await.map(drop).map_err(|error| chain(&error))
}

async fn live_claim(client: &Client, choice: &Choice) -> Result<PersistentVolumeClaim, String> {
    let claim: PersistentVolumeClaim = read(client, choice.claim.namespace(), choice.claim.name()).await?;
    if claim.uid() == choice.claim.uid() {
        Ok(claim)
    } else {
        Err(format!("persistentvolumeclaim {:?} was replaced", claim.name()))
    }
}

/// Records the choice, for the volume controller or the provisioner to act on.
async fn request(client: &Client, choice: &Choice) -> Result<(), String> {
    let mut claim = live_claim(client, choice).await?;
    if !claim.spec().volume_name().is_empty() {
        return Ok(());
    }
    let Some(name) = &choice.volume else {
        if claim.annotation(SELECTED_NODE).is_some() {
            return Ok(());
        }
        claim.metadata_mut().annotations_mut().insert(SELECTED_NODE, choice.node.name());
        return write(client, &claim).await;
    };
    let mut volume: PersistentVolume = read(client, "", name).await?;
    if volume.spec().claim_ref().is_some() {
        return Ok(());
    }
    volume.spec_mut().set_claim_ref(claim.object_reference().with_resource_version(claim.resource_version()));
    volume.metadata_mut().annotations_mut().insert("pv.kubernetes.io/bound-by-controller", "yes");
    write(client, &volume).await
}

/// Whether the claim is bound to a volume that the node can reach. An error if that will not happen.
async fn is_done(client: &Client, choice: &Choice) -> Result<bool, String> {
    let claim = live_claim(client, choice).await?;
    if is_bound(&claim) {
        let volume: PersistentVolume = read(client, "", claim.spec().volume_name()).await?;
        return match is_reachable(&volume, &choice.node) {
            true => Ok(true),
            false => Err(format!("pv {:?} node affinity doesn't match node {:?}", volume.name(), choice.node.name())),
        };
    }
    match &choice.volume {
        _ if !claim.spec().volume_name().is_empty() => Ok(false),
        Some(name) if refers_to(&read::<PersistentVolume>(client, "", name).await?, &claim) => Ok(false),
        Some(name) => Err(format!("ClaimRef got reset for pv {name:?}")),
        // A provisioner removes the annotation to ask for another node.
        None if claim.annotation(SELECTED_NODE) == Some(choice.node.name()) => Ok(false),
        None => Err(format!("provisioning failed for PVC {:?}", claim.name())),
    }
}

async fn bind_all(client: &Client, poller: &Client, choices: &[Choice]) -> Result<(), String> {
    for choice in choices {
        request(client, choice).await?;
    }
    for choice in choices {
        let mut pause = Duration::from_millis(50);
        while !is_done(poller, choice).await? {
            tokio::time::sleep(pause).await;
            pause = POLL_INTERVAL_MAX.min(pause * 2);
        }
    }
    Ok(())
}

#[async_trait]
impl Plugin for VolumeBinding {
    fn points(&self) -> &[Point] {
        &[Point::Filter, Point::Score, Point::Reserve, Point::PreBind, Point::PostBind]
    }

    /// A pod that is removed may have held a reservation.
    fn triggers(&self) -> &[Trigger] {
        &[Trigger::Node, Trigger::Storage, Trigger::PodRemoved]
    }

    fn may_help(&self, event: crate::plugin::Event<'_>, _: &PendingPod, _: &Snapshot) -> bool {
        event.pod.is_none_or(|other| !other.claims.is_empty())
    }

    fn pre_filter<'a>(&'a self, pod: &'a PendingPod, snapshot: &'a Snapshot) -> PreFilter<'a> {
        if pod.info.claims.is_empty() {
            return Ok(None);
        }
        Ok(Some(Box::new(self.claims(pod, snapshot)?)))
    }

    fn reserve(&self, pod: &PendingPod, node: &NodeInfo, snapshot: &Snapshot) -> Result<(), String> {
        if !pod.info.claims.is_empty() {
            let choices =
                self.claims(pod, snapshot)?.choose(node.node()).ok_or("the pod's volumes do not fit the node")?;
            self.reservations.lock().insert(pod.info.uid.clone(), choices);
        }
        Ok(())
    }

    fn unreserve(&self, pod: &PendingPod, _: &str) {
        self.reservations.lock().remove(&pod.info.uid);
    }

    async fn pre_bind(&self, placement: &Placement) -> Result<(), String> {
        let choices = self.reservations.lock().get(&placement.pod.info.uid).cloned();
        let Some(choices) = choices else { return Ok(()) };
        let poller = self.poller.get_or_init(|| placement.client.with_own_rate());
        let bound = tokio::time::timeout(self.timeout, bind_all(&placement.client, poller, &choices)).await;
        bound
            .unwrap_or_else(|_| Err("context deadline exceeded".to_owned()))
            .map_err(|error| format!("binding volumes: {error}"))
    }

    fn post_bind(&self, placement: &Placement) {
        self.unreserve(&placement.pod, &placement.node);
    }
}
