//! What is wrong with a persistent volume, or with one that stands in a volume attachment.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidatePersistentVolumeSpec`,
//! `ValidatePersistentVolumeUpdate`), `pkg/volume/validation/pv_validation.go`.

use fairlead_api::field::{Error, Path};
use fairlead_api::object::{Map, Object, Value};

use super::{MOUNT_OPTIONS, claim_spec, node_selector};
use crate::check::{Cursor, internal, names, resources};
use crate::core::volume_source;
use crate::strategy::Errors;
use crate::{diff, edit};

const SOURCE: &str = "io.k8s.api.core.v1.PersistentVolumeSource";
const INLINE: &str = "may not be specified in the context of inline volumes";

/// What a spec says beside where the volume comes from.
const ABOUT: [&str; 9] = [
    "accessModes",
    "capacity",
    "claimRef",
    "mountOptions",
    "nodeAffinity",
    "persistentVolumeReclaimPolicy",
    "storageClassName",
    "volumeAttributesClassName",
    "volumeMode",
];

/// Volumes whose options were once an annotation.
const MOUNTED: [&str; 13] = [
    "awsElasticBlockStore",
    "azureDisk",
    "azureFile",
    "cephfs",
    "cinder",
    "gcePersistentDisk",
    "glusterfs",
    "iscsi",
    "nfs",
    "photonPersistentDisk",
    "quobyte",
    "rbd",
    "vsphereVolume",
];

/// Labels of nodes and what they are called now.
const RENAMED: [(&str, &str); 5] = [
    ("beta.kubernetes.io/arch", "kubernetes.io/arch"),
    ("beta.kubernetes.io/instance-type", "node.kubernetes.io/instance-type"),
    ("beta.kubernetes.io/os", "kubernetes.io/os"),
    ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
    ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
];

/// What is wrong with a new volume.
pub(super) fn volume(object: &Object) -> Errors {
    let mut errors = judged(object, None);
    options(object, &mut errors);
    errors
}

/// What is wrong with the spec; `old` is the volume before an update.
fn judged(object: &Object, old: Option<&Object>) -> Errors {
    let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
    let (capacity, policy) = (spec.get("capacity"), spec.get("persistentVolumeReclaimPolicy"));
    claim_spec::access_modes(&spec.get("accessModes"), "", &mut errors);
    if capacity.is_empty() {
        capacity.required(&mut errors, "");
    }
    if !capacity.has("storage") || capacity.len() > 1 {
        errors.push(Error::not_supported(capacity.path(), capacity.value().clone(), &["storage"]));
    }
    for (_, amount) in capacity.entries() {
        whole(&amount, &mut errors);
        resources::positive(&amount, &mut errors);
    }
    if !policy.text().is_empty() {
        policy.one_of(&mut errors, &["Delete", "Recycle", "Retain"]);
    }
    let has_affinity = affinity(&spec.get("nodeAffinity"), old, &mut errors);
    volume_source::persistent(&spec, object.name(), has_affinity, &mut errors);
    root(&spec, &mut errors);
    let (class, mode) = (spec.get("storageClassName"), spec.get("volumeMode"));
    if !class.text().is_empty() {
        class.invalid_each(&mut errors, names::dns_subdomain(class.text(), false));
    }
    if mode.is_present() {
        mode.one_of(&mut errors, &["Block", "Filesystem"]);
    }
    attributes(&spec, &mut errors);
    errors
}

fn options(object: &Object, errors: &mut Errors) {
    let (spec, has_options) =
        (Cursor::field(object, "spec"), object.annotations().any(|(name, _)| name == MOUNT_OPTIONS));
    if has_options && !MOUNTED.iter().any(|source| spec.has(source)) {
        let path = Path::new("metadata").child("annotations").child(MOUNT_OPTIONS);
        errors.push(Error::forbidden(&path, "may not specify mount options for this volume type"));
    }
}

/// Complains about an amount below zero, which it shows as a number.
pub(in crate::core) fn whole(amount: &Cursor<'_>, errors: &mut Errors) {
    if let Some(quantity) = resources::quantity(amount.value()).filter(|quantity| quantity.value() < 0) {
        errors.push(Error::invalid(amount.path(), quantity.value(), "must be a valid resource quantity"));
    }
}

/// Whether there is one.
fn affinity(affinity: &Cursor<'_>, old: Option<&Object>, errors: &mut Errors) -> bool {
    let required = affinity.get("required");
    if required.is_present() {
        let path = ["nodeAffinity", "required"];
        let before = old.and_then(|old| old.fields.get("spec")?.at(&path));
        node_selector::valid(&required, before.is_some_and(node_selector::has_bad_value), errors);
    } else if affinity.is_present() {
        required.required(errors, "must specify required node constraints");
    }
    affinity.is_present()
}

/// Nobody recycles a whole node.
fn root(spec: &Cursor<'_>, errors: &mut Errors) {
    let (host, policy) = (spec.get("hostPath"), spec.get("persistentVolumeReclaimPolicy"));
    let path = host.get("path");
    let is_root = path.text().starts_with('/') && {
        let mut depth = 0usize;
        for part in path.text().split('/') {
            match part {
                "" | "." => {}
                ".." => depth = depth.saturating_sub(1),
                _ => depth += 1,
            }
        }
        depth == 0
    };
    if is_root && policy.text() == "Recycle" {
        policy.forbidden(errors, "may not be 'recycle' for a hostPath mount of '/'");
    }
}

fn attributes(spec: &Cursor<'_>, errors: &mut Errors) {
    let class = spec.get("volumeAttributesClassName");
    if class.is_absent() {
        return;
    }
    match class.text() {
        "" => class.required(errors, "an empty string is disallowed"),
        text => class.invalid_each(errors, names::dns_subdomain(text, false)),
    }
    if !spec.has("csi") {
        spec.get("csi").required(errors, "has to be specified when using volumeAttributesClassName");
    }
}

/// Complains about a spec that belongs to no volume, but to its attachment.
pub(crate) fn inline(spec: &Cursor<'_>, errors: &mut Errors) {
    let forbid = |name: &str, errors: &mut Errors| spec.get(name).forbidden(errors, INLINE);
    if spec.has("claimRef") {
        forbid("claimRef", errors);
    }
    if !spec.get("capacity").is_empty() {
        forbid("capacity", errors);
    }
    if !spec.has("csi") {
        spec.get("csi").required(errors, "has to be specified in the context of inline volumes");
    }
    claim_spec::access_modes(&spec.get("accessModes"), "", errors);
    let (policy, mode) = (spec.get("persistentVolumeReclaimPolicy"), spec.get("volumeMode"));
    if !matches!(policy.text(), "" | "Retain") {
        policy.forbidden(errors, "may only be Retain in the context of inline volumes");
    }
    if spec.has("nodeAffinity") {
        forbid("nodeAffinity", errors);
    }
    volume_source::persistent(spec, "", false, errors);
    root(spec, errors);
    if !spec.get("storageClassName").text().is_empty() {
        forbid("storageClassName", errors);
    }
    if mode.is_present() && mode.text() != "Filesystem" {
        mode.forbidden(errors, "may not specify volumeMode other than Filesystem in the context of inline volumes");
    }
    // Upstream judges their attributes only where it is asked to.
}

/// Where a volume comes from, whatever its type.
fn source(spec: &Cursor<'_>) -> Map {
    let mut source = spec.map().cloned().unwrap_or_default();
    source.retain(|name, _| !ABOUT.contains(&name));
    source
}

/// What is wrong with a changed volume.
pub(super) fn changed(object: &Object, old: &Object) -> Errors {
    let (again, spec, before) = (judged(object, Some(old)), Cursor::field(object, "spec"), Cursor::field(old, "spec"));
    // Upstream judges the spec twice.
    let mut errors = again.clone();
    options(object, &mut errors);
    errors.extend(again);
    let (mut now, was) = (source(&spec), source(&before));
    // This one may be added later.
    const SECRET: &str = "controllerExpandSecretRef";
    if let (Some(Value::Map(csi)), Some(Value::Map(old))) = (now.get_mut("csi"), was.get("csi"))
        && old.get(SECRET).is_none()
    {
        csi.remove(SECRET);
    }
    let (now, was) = (Value::Map(now), Value::Map(was));
    if !edit::same(Some(&now), Some(&was)) {
        let [was, now] = [was, now].map(|source| internal::shown(SOURCE, &Cursor::new("spec", source)));
        let path = Path::new("spec").child("persistentvolumesource");
        let said = format!("spec.persistentvolumesource is immutable after creation\n{}", diff::unified(&was, &now));
        errors.push(Error::forbidden(&path, said));
    }
    mode_changed(&spec, &before, &mut errors);
    let (affinity, old) = (spec.get("nodeAffinity"), before.get("nodeAffinity"));
    if old.is_present() && !is_renamed(&affinity, &old) {
        let shown = internal::shown("io.k8s.api.core.v1.VolumeNodeAffinity", &affinity);
        let said = "field is immutable, except for updating from beta label to GA";
        errors.push(Error::invalid(&Path::new("nodeAffinity"), shown, said));
    }
    let class = spec.get("volumeAttributesClassName");
    if before.has("volumeAttributesClassName") && class.is_absent() {
        class.forbidden(&mut errors, "update from non-nil value to nil is forbidden");
    }
    errors
}

/// Upstream names the field without the spec.
pub(in crate::core) fn mode_changed(spec: &Cursor<'_>, before: &Cursor<'_>, errors: &mut Errors) {
    let mode = spec.get("volumeMode");
    if mode.value() != before.get("volumeMode").value() {
        errors.push(Error::invalid(&Path::new("volumeMode"), mode.value().clone(), "field is immutable"));
    }
}

/// Whether nothing has changed but old names of labels into new ones.
fn is_renamed(now: &Cursor<'_>, old: &Cursor<'_>) -> bool {
    let mut renamed = old.value().clone();
    rename(&mut renamed, now.value());
    edit::same(Some(&renamed), Some(now.value()))
}

fn rename(old: &mut Value, now: &Value) {
    match (old, now) {
        (Value::Map(old), Value::Map(now)) => {
            let is_new = |key: &str, next: &str| RENAMED.contains(&(key, next));
            if let (Some(key), Some(next)) = (old.text("key"), now.text("key"))
                && is_new(key, next)
            {
                old.insert("key", next);
            }
            for (name, value) in old.iter_mut() {
                if let Some(now) = now.get(name) {
                    rename(value, now);
                }
            }
        }
        (Value::List(old), Value::List(now)) => old.iter_mut().zip(now).for_each(|(old, now)| rename(old, now)),
        _ => {}
    }
}
