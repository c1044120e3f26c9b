//! The name, host name, labels and volumes that follow from a pod's ordinal.

use std::ops::Range;

use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::StatefulSet;
use fairlead_typed::core_v1::{PersistentVolumeClaimVolumeSource, Pod, PodTemplateSpec, Volume};

use super::claims;
use crate::revision::POD_LABEL;

const NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
const INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// The ordinals that should have a pod.
pub(super) fn ordinals(set: &StatefulSet) -> Range<i64> {
    let start = set.spec().ordinals().map_or(0, |ordinals| ordinals.start());
    start..start + set.spec().replicas().unwrap_or(1)
}

pub(super) fn pod_name(set: &StatefulSet, ordinal: i64) -> String {
    format!("{}-{ordinal}", set.name())
}

/// `None` if no pod of the set can have this pod's name.
pub(super) fn ordinal(set: &StatefulSet, pod: &Pod) -> Option<i64> {
    let (prefix, digits) = pod.name().rsplit_once('-')?;
    let is_canonical = digits == "0" || !digits.starts_with('0');
    (prefix == set.name() && is_canonical).then(|| digits.parse::<u32>().ok().map(i64::from))?
}

pub(super) fn new_pod(set: &StatefulSet, ordinal: i64, template: &PodTemplateSpec, revision: &str) -> Pod {
    let mut pod = Pod::from_template(template, set);
    let name = pod_name(set, ordinal);
    pod.set_name(&name);
    pod.metadata_mut().labels_mut().insert(POD_LABEL, revision);
    set_labels(&mut pod, ordinal);

    let templates = set.spec().volume_claim_templates();
    let claimed = templates.iter().map(|claim| {
        let source = PersistentVolumeClaimVolumeSource::default().with_claim_name(claims::name(set, claim, ordinal));
        Volume::default().with_name(claim.metadata().name()).with_persistent_volume_claim(source)
    });
    let is_replaced = |volume: &Volume| templates.iter().any(|claim| claim.metadata().name() == volume.name());
    let others = template.spec().volumes().iter().filter(|volume| !is_replaced(volume)).cloned();
    let spec = pod.spec_mut();
    spec.set_volumes(claimed.chain(others));
    spec.set_hostname(name);
    spec.set_subdomain(set.spec().service_name());
    pod
}

/// The pod with its identity labels restored; `None` if they are right.
pub(super) fn relabeled(pod: &Pod, ordinal: i64) -> Option<Pod> {
    let index = pod.label(INDEX_LABEL).and_then(|index| index.parse::<i64>().ok());
    (pod.label(NAME_LABEL) != Some(pod.name()) || index != Some(ordinal)).then(|| {
        let mut pod = pod.clone();
        set_labels(&mut pod, ordinal);
        pod
    })
}

fn set_labels(pod: &mut Pod, ordinal: i64) {
    let name = pod.name().to_owned();
    let mut labels = pod.metadata_mut().labels_mut();
    labels.insert(NAME_LABEL, name);
    labels.insert(INDEX_LABEL, ordinal.to_string());
}
