//! Chooses, for each unbound claim of a pod, an existing volume or provisioning on a given node. Pure.

use fairlead_typed::core_v1::{Node, PersistentVolume, PersistentVolumeClaim};
use fairlead_typed::storage_v1::StorageClass;
use fairlead_typed::{Kind as _, Quantity};
use rustc_hash::FxHashSet;

use crate::cache::Objects;
use crate::plugin::{Filter, NodeInfo, PodInfo, Rejection};

pub(super) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const BETA_CLASS: &str = "volume.beta.kubernetes.io/storage-class";

/// The reasons of a rejection, by bit.
const REASONS: [&str; 4] = [
    "node(s) didn't match PersistentVolume's node affinity",
    "node(s) didn't find available persistent volumes to bind",
    "node(s) did not have enough free storage",
    "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)",
];
const WRONG_NODE: u64 = 1;
const NO_VOLUME: u64 = 2;
const NO_SPACE: u64 = 4;
const VOLUME_MISSING: u64 = 8;

pub(super) fn class_name(claim: &PersistentVolumeClaim) -> &str {
    claim.annotation(BETA_CLASS).or(claim.spec().storage_class_name()).unwrap_or("")
}

pub(super) fn waits_for_consumer(claim: &PersistentVolumeClaim, objects: &Objects) -> bool {
    objects
        .classes
        .get("", class_name(claim))
        .is_some_and(|class| class.volume_binding_mode() == Some("WaitForFirstConsumer"))
}

pub(super) fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    !claim.spec().volume_name().is_empty() && claim.annotation("pv.kubernetes.io/bind-completed").is_some()
}

pub(super) fn is_reachable(volume: &PersistentVolume, node: &Node) -> bool {
    volume.spec().node_affinity().and_then(|affinity| affinity.required()).is_none_or(|selector| selector.matches(node))
}

pub(super) fn refers_to(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    volume.spec().claim_ref().is_some_and(|to| {
        (to.namespace(), to.name()) == (claim.namespace(), claim.name()) && ["", claim.uid()].contains(&to.uid())
    })
}

/// How a claim is to be bound.
#[derive(Clone, Debug)]
pub(super) struct Choice {
    pub(super) claim: PersistentVolumeClaim,
    /// `None` to provision one.
    pub(super) volume: Option<String>,
    pub(super) node: Node,
}

/// An unbound claim with its options.
struct Open<'a> {
    claim: &'a PersistentVolumeClaim,
    /// Smallest first.
    volumes: Vec<&'a PersistentVolume>,
    /// The node on which provisioning has begun.
    selected_node: Option<String>,
}

/// The claims of one pod.
pub(super) struct Claims<'a> {
    objects: &'a Objects,
    bound: Vec<Option<&'a PersistentVolume>>,
    /// Smallest first.
    open: Vec<Open<'a>>,
}

fn requested(claim: &PersistentVolumeClaim) -> Option<Quantity> {
    claim.spec().resources().requests().get("storage")
}

fn capacity(volume: &PersistentVolume) -> Option<Quantity> {
    volume.spec().capacity().get("storage")
}

fn usable_claim<'a>(
    pod: &PodInfo,
    name: &str,
    is_ephemeral: bool,
    objects: &'a Objects,
) -> Result<&'a PersistentVolumeClaim, String> {
    let claim = objects.claims.get(pod.namespace(), name).ok_or_else(|| match is_ephemeral {
        true => format!("waiting for ephemeral volume controller to create the persistentvolumeclaim {name:?}"),
        false => format!("persistentvolumeclaim {name:?} not found"),
    })?;
    if claim.status().phase() == "Lost" {
        return Err(format!(
            "persistentvolumeclaim {name:?} bound to non-existent persistentvolume {:?}",
            claim.spec().volume_name()
        ));
    }
    if claim.is_terminating() {
        return Err(format!("persistentvolumeclaim {name:?} is being deleted"));
    }
    if is_ephemeral && claim.controller().is_none_or(|owner| owner.uid() != &*pod.uid) {
        return Err(format!("PVC {}/{name} was not created for pod {} (pod is not owner)", pod.namespace(), pod.key));
    }
    Ok(claim)
}

/// The volumes that a claim can bind to. One that is already meant for it rules out all others.
fn options<'a>(claim: &'a PersistentVolumeClaim, objects: &'a Objects, reserved: &[&Choice]) -> Open<'a> {
    let spec = claim.spec();
    let ours = reserved.iter().find(|choice| choice.claim.uid() == claim.uid());
    let compatible = objects.volumes.iter().filter(|volume| {
        volume.annotation(BETA_CLASS).unwrap_or(volume.spec().storage_class_name()) == class_name(claim)
            && capacity(volume) >= requested(claim)
            && volume.spec().volume_mode().unwrap_or("Filesystem") == spec.volume_mode().unwrap_or("Filesystem")
            && volume.spec().volume_attributes_class_name().unwrap_or("")
                == spec.volume_attributes_class_name().unwrap_or("")
            && !volume.is_terminating()
    });
    let mut volumes: Vec<&PersistentVolume> = compatible.collect();
    let taken: FxHashSet<&str> = reserved.iter().filter_map(|choice| choice.volume.as_deref()).collect();
    let is_reserved_in = |choice: &Choice, volume: &PersistentVolume| choice.volume.as_deref() == Some(volume.name());
    match volumes
        .iter()
        .copied()
        .find(|volume| refers_to(volume, claim) || ours.is_some_and(|ours| is_reserved_in(ours, volume)))
    {
        Some(volume) => volumes = vec![volume],
        None => volumes.retain(|volume| {
            volume.spec().claim_ref().is_none()
                && volume.status().phase() == "Available"
                && spec.selector().is_none_or(|selector| selector.matches(volume.metadata().labels()))
                && spec.access_modes().iter().all(|mode| volume.spec().access_modes().contains(mode))
                && !taken.contains(volume.name())
        }),
    }
    volumes.sort_by_cached_key(|volume| capacity(volume).map(|amount| amount.value()));
    let provisioning = ours.filter(|choice| choice.volume.is_none()).map(|choice| choice.node.name());
    Open { claim, volumes, selected_node: claim.annotation(SELECTED_NODE).or(provisioning).map(str::to_owned) }
}

impl<'a> Claims<'a> {
    /// `reserved` holds the choices for other pods that the watch may not show yet.
    pub(super) fn of(pod: &PodInfo, objects: &'a Objects, reserved: &[&Choice]) -> Result<Claims<'a>, String> {
        let usable = pod.claims.iter().map(|claim| usable_claim(pod, &claim.name, claim.is_ephemeral, objects));
        let mut claims = Claims { objects, bound: Vec::new(), open: Vec::new() };
        for claim in usable.collect::<Result<Vec<_>, _>>()? {
            if is_bound(claim) {
                claims.bound.push(objects.volumes.get("", claim.spec().volume_name()));
            } else if !claim.spec().volume_name().is_empty() || !waits_for_consumer(claim, objects) {
                return Err("pod has unbound immediate PersistentVolumeClaims".to_owned());
            } else if claims.open.iter().all(|open| open.claim.name() != claim.name()) {
                claims.open.push(options(claim, objects, reserved));
            }
        }
        claims.open.sort_by_cached_key(|open| requested(open.claim).map(|amount| amount.value()));
        Ok(claims)
    }

    /// The choices on a node; `None` if it does not do.
    pub(super) fn choose(&self, node: &Node) -> Option<Vec<Choice>> {
        let choice = |(open, volume): (&Open<'_>, Option<&PersistentVolume>)| Choice {
            claim: open.claim.clone(),
            volume: volume.map(|volume| volume.name().to_owned()),
            node: node.clone(),
        };
        Some(self.open.iter().zip(self.assign(node).ok()?).map(choice).collect())
    }

    /// A volume or `None` for each open claim, or the bit of the reason.
    fn assign(&self, node: &Node) -> Result<Vec<Option<&'a PersistentVolume>>, u64> {
        let mut chosen: Vec<Option<&'a PersistentVolume>> = Vec::new();
        for open in &self.open {
            if open.selected_node.as_ref().is_some_and(|selected| selected != node.name()) {
                return Err(NO_VOLUME);
            }
            let is_free =
                |volume: &&PersistentVolume| chosen.iter().flatten().all(|taken| taken.name() != volume.name());
            let volume = open.volumes.iter().copied().filter(is_free).find(|volume| is_reachable(volume, node));
            let volume = volume.filter(|_| open.selected_node.is_none());
            if volume.is_none() {
                self.can_provision(open.claim, node)?;
            }
            chosen.push(volume);
        }
        Ok(chosen)
    }

    fn can_provision(&self, claim: &PersistentVolumeClaim, node: &Node) -> Result<(), u64> {
        let class = self.objects.classes.get("", class_name(claim)).ok_or(NO_VOLUME)?;
        let topologies = class.allowed_topologies();
        let is_allowed = topologies.is_empty()
            || topologies.iter().map(|term| term.match_label_expressions()).any(|all| {
                !all.is_empty()
                    && all.iter().all(|each| node.label(each.key()).is_some_and(|value| each.values().contains(value)))
            });
        if !is_allowed || matches!(class.provisioner(), "" | "kubernetes.io/no-provisioner") {
            return Err(NO_VOLUME);
        }
        if self.has_space(claim, class, node) { Ok(()) } else { Err(NO_SPACE) }
    }

    fn has_space(&self, claim: &PersistentVolumeClaim, class: &StorageClass, node: &Node) -> bool {
        let driver = self.objects.csi_drivers.get("", class.provisioner());
        driver.is_none_or(|driver| driver.spec().storage_capacity() != Some(true))
            || self.objects.capacities.iter().any(|each| {
                each.storage_class_name() == class.name()
                    && each.node_topology().is_some_and(|selector| selector.matches(node.metadata().labels()))
                    && each.maximum_volume_size().or_else(|| each.capacity()) >= requested(claim)
            })
    }
}

impl Filter for Claims<'_> {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        let bound = self.bound.iter().find_map(|volume| match volume {
            None => Some(VOLUME_MISSING),
            Some(volume) => (!is_reachable(volume, node.node())).then_some(WRONG_NODE),
        });
        let details = bound.unwrap_or(0) | self.assign(node.node()).err().unwrap_or(0);
        Rejection { details, ..Rejection::unresolvable("") }.unless(details == 0)
    }

    fn reasons(&self, rejection: Rejection) -> Vec<String> {
        let set = REASONS.iter().enumerate().filter(|(bit, _)| rejection.details >> bit & 1 == 1);
        set.map(|(_, reason)| (*reason).to_owned()).collect()
    }
}
