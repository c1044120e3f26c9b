//! The provisioner's decisions, and the names through which it talks to node agents. No I/O.

use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{
    LocalVolumeSource, Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume,
    PersistentVolumeClaim, TopologySelectorLabelRequirement, TopologySelectorTerm, VolumeNodeAffinity,
};
use fairlead_typed::storage_v1::StorageClass;
use fairlead_typed::well_known;

pub(super) const PROVISIONER: &str = "fairlead.io/local";
pub(super) const CLASS: &str = "local";
/// k3s's class. It is created only for a claim that names it, so that Rancher's provisioner can be installed with its own.
pub(super) const K3S_CLASS: &str = "local-path";
/// Keeps a volume until its node has deleted the data.
pub(super) const FINALIZER: &str = "fairlead.io/local-volume";
/// On a Node: a label for the class's topology, and an annotation with the directory.
const OFFER: &str = "fairlead.io/local-volumes";
/// On a Node, and copied to its new volumes. A node that has another value later does not create their directories again.
const RECORDS: &str = "fairlead.io/local-volume-records";
/// On a Node, followed by a volume's name. The provisioner writes [`DELETE`], and the node agent changes it to [`DELETED`].
pub(super) const REQUEST_PREFIX: &str = "local-volume.fairlead.io/";
pub(super) const DELETE: &str = "Delete";
pub(super) const DELETED: &str = "Deleted";
/// On a claim, by the scheduler; on a volume, by the provisioner.
pub(super) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
const HOSTNAME: &str = "kubernetes.io/hostname";

/// Where a node keeps its volumes, if it offers any.
pub(super) fn directory(node: &Node) -> Option<&str> {
    node.annotation(OFFER).filter(|directory| directory.starts_with('/'))
}

pub(super) fn path(node: &Node, volume: &str) -> Option<String> {
    Some(format!("{}/{volume}", directory(node)?.trim_end_matches('/')))
}

/// The deletions on a Node, as the volume's name and the state.
pub(super) fn requests(node: &Node) -> impl Iterator<Item = (&str, &str)> {
    node.annotations().filter_map(|(key, state)| Some((key.strip_prefix(REQUEST_PREFIX)?, state)))
}

/// The node of a volume that this provisioner made.
pub(crate) fn node_of(volume: &PersistentVolume) -> Option<&str> {
    volume.annotation(SELECTED_NODE).filter(|_| volume.annotation(PROVISIONED_BY) == Some(PROVISIONER))
}

pub(super) fn is_held(volume: &PersistentVolume) -> bool {
    volume.finalizers().any(|each| each == FINALIZER)
}

/// Whether the data was retained when its claim went, and the operator has not given it up since. The binder gives such a
/// volume a reason: a saved file can bring the policy `Delete` back, but it cannot change the status.
pub(super) fn was_retained(volume: &PersistentVolume) -> bool {
    !volume.status().reason().is_empty() && volume.annotation(well_known::DELETE_DATA) != Some(volume.uid())
}

/// Whether the binder may still release the volume. It gives a reason to one that it keeps `Pending`.
pub(super) fn may_be_released(volume: &PersistentVolume) -> bool {
    volume.status().phase() == "Bound" || volume.status().phase() == "Pending" && volume.status().reason().is_empty()
}

/// Whether another volume leads to this one's directory, or into it.
pub(super) fn is_inside(other: &PersistentVolume, volume: &PersistentVolume) -> bool {
    let path = |it: &PersistentVolume| {
        let spec = it.spec();
        spec.local().map(|it| it.path()).or(spec.host_path().map(|it| it.path())).map(std::path::PathBuf::from)
    };
    other.uid() != volume.uid() && path(other).zip(path(volume)).is_some_and(|(inner, outer)| inner.starts_with(outer))
}

pub(super) fn is_reclaimable(volume: &PersistentVolume) -> bool {
    volume.status().phase() == "Released"
        && volume.spec().persistent_volume_reclaim_policy() == "Delete"
        && volume.spec().claim_ref().is_some_and(|claim| !claim.uid().is_empty())
}

/// Whether the binder has handed a claim to this provisioner, and it has no volume yet.
pub(super) fn is_waiting(claim: &PersistentVolumeClaim) -> bool {
    claim.annotation("volume.kubernetes.io/storage-provisioner") == Some(PROVISIONER)
        && claim.spec().volume_name().is_empty()
        && !claim.is_terminating()
}

/// Whether a claim of k3s's class has no volume yet.
pub(super) fn needs_k3s_class(claim: &PersistentVolumeClaim) -> bool {
    class_of(claim) == K3S_CLASS && claim.spec().volume_name().is_empty() && !claim.is_terminating()
}

pub(super) fn class_of(claim: &PersistentVolumeClaim) -> &str {
    let named = claim.annotation("volume.beta.kubernetes.io/storage-class").or(claim.spec().storage_class_name());
    named.unwrap_or_default()
}

pub(super) fn volume_name(claim: &PersistentVolumeClaim) -> String {
    format!("pvc-{}", claim.uid())
}

pub(super) fn is_default(class: &StorageClass) -> bool {
    [DEFAULT_CLASS, "storageclass.beta.kubernetes.io/is-default-class"]
        .iter()
        .any(|key| class.annotation(key) == Some("true"))
}

pub(super) fn class(name: &str, is_default: bool) -> StorageClass {
    let offered = TopologySelectorLabelRequirement::default().with_key(OFFER).with_values(["true"]);
    let mut class = StorageClass::named("", name)
        .with_provisioner(PROVISIONER)
        .with_reclaim_policy("Delete")
        .with_allow_volume_expansion(true)
        .with_volume_binding_mode("WaitForFirstConsumer")
        .with_allowed_topologies([TopologySelectorTerm::default().with_match_label_expressions([offered])]);
    class.metadata_mut().annotations_mut().insert(DEFAULT_CLASS, is_default.to_string());
    class
}

/// What a claim or its class asks for that a directory on one node cannot be.
pub(super) fn unsupported(claim: &PersistentVolumeClaim, class: &StorageClass) -> Option<&'static str> {
    let spec = claim.spec();
    let is_shared = spec.access_modes().iter().any(|mode| !mode.starts_with("ReadWriteOnce"));
    let problems = [
        (claim.annotation(SELECTED_NODE).is_none(), "need a class with volumeBindingMode WaitForFirstConsumer"),
        (is_shared, "support only the access modes ReadWriteOnce and ReadWriteOncePod"),
        (spec.volume_mode() == Some("Block"), "do not support volumeMode Block"),
        (spec.data_source().is_some() || spec.data_source_ref().is_some(), "do not support a data source"),
        (spec.selector().is_some(), "do not support a selector"),
        (!class.parameters().is_empty() || !class.mount_options().is_empty(), "take no parameters or mount options"),
    ];
    problems.into_iter().find(|(applies, _)| *applies).map(|(_, problem)| problem)
}

/// `None` if the node offers no volumes.
pub(super) fn volume(claim: &PersistentVolumeClaim, class: &StorageClass, node: &Node) -> Option<PersistentVolume> {
    let name = volume_name(claim);
    let host = NodeSelectorRequirement::default().with_key(HOSTNAME).with_operator("In");
    let term = NodeSelectorTerm::default().with_match_expressions([host.with_values([node.label(HOSTNAME)?])]);
    let mut volume = PersistentVolume::named("", &name);
    let annotations = [(PROVISIONED_BY, PROVISIONER), (SELECTED_NODE, node.name())];
    volume
        .metadata_mut()
        .set_annotations(annotations.into_iter().chain(node.annotation(RECORDS).map(|id| (RECORDS, id))));
    volume.metadata_mut().set_finalizers([FINALIZER]);
    let spec = volume.spec_mut();
    spec.set_local(LocalVolumeSource::default().with_path(path(node, &name)?));
    spec.set_node_affinity(
        VolumeNodeAffinity::default().with_required(NodeSelector::default().with_node_selector_terms([term])),
    );
    spec.set_capacity(claim.spec().resources().requests().get("storage").map(|size| ("storage", size)));
    spec.set_access_modes(claim.spec().access_modes());
    spec.set_claim_ref(claim.object_reference());
    spec.set_storage_class_name(class.name());
    spec.set_persistent_volume_reclaim_policy(class.reclaim_policy().unwrap_or("Delete"));
    Some(volume)
}
