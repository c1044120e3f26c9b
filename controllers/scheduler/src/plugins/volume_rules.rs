//! `VolumeRestrictions`, `VolumeZone` and `NodeVolumeLimits`: where a pod's volumes can be used.

use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{PersistentVolume, PersistentVolumeClaim, Volume};
use rustc_hash::{FxHashMap, FxHashSet};

use super::volume_matching::{class_name, waits_for_consumer};
use crate::cache::{Objects, ZONE_LABEL};
use crate::plugin::{NodeInfo, PendingPod, Plugin, PodInfo, Point, PreFilter, Rejection, Snapshot, Trigger, filter};

/// The claims of a pod. Those of ephemeral volumes are left out until they exist.
fn claims<'a>(pod: &PodInfo, objects: &'a Objects) -> Result<Vec<&'a PersistentVolumeClaim>, String> {
    let mut found = Vec::new();
    for claim in &pod.claims {
        match objects.claims.get(pod.namespace(), &claim.name) {
            None if !claim.is_ephemeral => return Err(format!("persistentvolumeclaim {:?} not found", claim.name)),
            claim => found.extend(claim),
        }
    }
    Ok(found)
}

pub(super) struct VolumeRestrictions;

fn disks_collide(a: &Volume, b: &Volume) -> bool {
    let gce = a.gce_persistent_disk().zip(b.gce_persistent_disk());
    let ebs = a.aws_elastic_block_store().zip(b.aws_elastic_block_store());
    gce.is_some_and(|(a, b)| a.pd_name() == b.pd_name() && !(a.read_only() && b.read_only()))
        || ebs.is_some_and(|(a, b)| a.volume_id() == b.volume_id())
        || a.iscsi().zip(b.iscsi()).is_some_and(|(a, b)| a.iqn() == b.iqn() && !(a.read_only() && b.read_only()))
        || a.rbd().zip(b.rbd()).is_some_and(|(a, b)| {
            (a.pool(), a.image()) == (b.pool(), b.image())
                && a.monitors().iter().any(|monitor| b.monitors().contains(monitor))
                && !(a.read_only() && b.read_only())
        })
}

impl Plugin for VolumeRestrictions {
    fn points(&self) -> &[Point] {
        &[Point::Filter]
    }

    fn triggers(&self) -> &[Trigger] {
        &[Trigger::Node, Trigger::PodRemoved, Trigger::Storage]
    }

    fn pre_filter<'a>(&'a self, pod: &'a PendingPod, snapshot: &'a Snapshot) -> PreFilter<'a> {
        let pod: &PodInfo = &pod.info;
        let mut exclusive = claims(pod, &snapshot.objects)?;
        exclusive.retain(|claim| claim.spec().access_modes().contains("ReadWriteOncePod"));
        if exclusive.is_empty() && pod.disks.is_empty() {
            return Ok(None);
        }
        let users: i32 = exclusive.iter().map(|claim| snapshot.claim_users(pod.namespace(), claim.name())).sum();
        filter(move |node| {
            let mut attached = node.pods().iter().flat_map(|other| other.disks.iter());
            let collides = attached.any(|theirs| pod.disks.iter().any(|ours| disks_collide(ours, theirs)));
            Rejection::resolvable("node(s) had no available disk").unless(!collides)?;
            let uses = |other: &PodInfo| {
                let is_ours = |name: &str| {
                    other.namespace() == pod.namespace() && exclusive.iter().any(|claim| claim.name() == name)
                };
                other.claims.iter().filter(|claim| is_ours(&claim.name)).count() as i32
            };
            Rejection::resolvable(
                "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod",
            )
            .unless(users + node.difference(uses) <= 0)
        })
    }
}

pub(super) struct VolumeZone;

/// Each label, with the one that a node may have instead.
const ZONE_LABELS: [(&str, &str); 4] = [
    ("failure-domain.beta.kubernetes.io/zone", ZONE_LABEL),
    ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
    (ZONE_LABEL, ZONE_LABEL),
    ("topology.kubernetes.io/region", "topology.kubernetes.io/region"),
];

/// `None` for a claim that waits for its first consumer.
fn bound_volume<'a>(
    claim: &PersistentVolumeClaim,
    objects: &'a Objects,
) -> Result<Option<&'a PersistentVolume>, String> {
    match claim.spec().volume_name() {
        "" if waits_for_consumer(claim, objects) => Ok(None),
        "" => Err("PersistentVolume had no name".to_owned()),
        name => objects.volumes.get("", name).map(Some).ok_or_else(|| format!("persistentvolume {name:?} not found")),
    }
}

impl Plugin for VolumeZone {
    fn points(&self) -> &[Point] {
        &[Point::Filter]
    }

    fn triggers(&self) -> &[Trigger] {
        &[Trigger::Node, Trigger::Storage]
    }

    fn pre_filter<'a>(&'a self, pod: &'a PendingPod, snapshot: &'a Snapshot) -> PreFilter<'a> {
        let mut required = Vec::new();
        for claim in claims(&pod.info, &snapshot.objects)? {
            let Some(volume) = bound_volume(claim, &snapshot.objects)? else { continue };
            required.extend(ZONE_LABELS.iter().filter_map(|(key, other)| Some((*key, *other, volume.label(key)?))));
        }
        if required.is_empty() {
            return Ok(None);
        }
        filter(move |node| {
            let node = node.node();
            let is_in_zones = |(key, other, zones): &(&str, &str, &str)| {
                let zone = node.label(key).or_else(|| node.label(other));
                zones.split("__").any(|each| Some(each.trim()) == zone)
            };
            let has_no_zone = ZONE_LABELS.iter().all(|(key, _)| node.label(key).is_none());
            Rejection::unresolvable("node(s) had no available volume zone")
                .unless(has_no_zone || required.iter().all(is_in_zones))
        })
    }
}

pub(super) struct NodeVolumeLimits;

/// A CSI driver, and what identifies a volume of it: its handle, or its claim's UID until it is provisioned.
type Attachable<'a> = (&'a str, &'a str);

fn attachable<'a>(volume: &str, objects: &'a Objects) -> Option<Attachable<'a>> {
    objects.volumes.get("", volume)?.spec().csi().map(|csi| (csi.driver(), csi.volume_handle()))
}

fn attachables<'a>(pod: &PodInfo, objects: &'a Objects) -> impl Iterator<Item = Attachable<'a>> {
    pod.claims.iter().filter_map(move |claim| {
        let claim = objects.claims.get(pod.namespace(), &claim.name)?;
        match objects.volumes.get("", claim.spec().volume_name()) {
            Some(volume) => attachable(volume.name(), objects),
            None => Some((objects.classes.get("", class_name(claim))?.provisioner(), claim.uid())),
        }
    })
}

impl Plugin for NodeVolumeLimits {
    fn points(&self) -> &[Point] {
        &[Point::Filter]
    }

    fn triggers(&self) -> &[Trigger] {
        &[Trigger::Node, Trigger::PodRemoved, Trigger::Storage]
    }

    fn pre_filter<'a>(&'a self, pod: &'a PendingPod, snapshot: &'a Snapshot) -> PreFilter<'a> {
        let objects = &snapshot.objects;
        let ours: FxHashSet<Attachable<'a>> = attachables(&pod.info, objects).collect();
        if ours.is_empty() {
            return Ok(None);
        }
        let mut attached = FxHashMap::<&str, Vec<Attachable<'a>>>::default();
        for spec in objects.attachments.iter().map(|attachment| attachment.spec()) {
            let volume = spec.source().persistent_volume_name().and_then(|name| attachable(name, objects));
            attached.entry(spec.node_name()).or_default().extend(volume);
        }
        filter(move |node: &NodeInfo| {
            let Some(csi_node) = objects.csi_nodes.get("", node.name()) else { return Ok(()) };
            let mut present: FxHashSet<_> = node.pods().iter().flat_map(|other| attachables(other, objects)).collect();
            present.extend(attached.get(node.name()).into_iter().flatten().copied());
            let exceeds = csi_node.spec().drivers().iter().any(|driver| {
                let added = ours.difference(&present).filter(|(name, _)| *name == driver.name()).count();
                let total = added + present.iter().filter(|(name, _)| *name == driver.name()).count();
                added > 0
                    && driver.allocatable().and_then(|each| each.count()).is_some_and(|limit| total as i64 > limit)
            });
            Rejection::resolvable("node(s) exceed max volume count").unless(!exceeds)
        })
    }
}
