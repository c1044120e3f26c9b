//! PersistentVolume: storage that outlives pods, and whose it is.
//!
//! Source: k8s.io/kubernetes `pkg/registry/core/persistentvolume/strategy.go`, `pkg/apis/core/v1/{defaults,zz_generated.defaults}.go`,
//! `pkg/api/persistentvolume/util.go`, `pkg/printers/internalversion/printers.go`.

mod validation;

use fairlead_api::object::{Map, Object};
use fairlead_api::time::Precision;

pub(crate) use validation::inline;
pub(super) use validation::{mode_changed, whole};

use super::{claim_spec, node_selector};
use crate::check::{Cursor, resources};
use crate::edit;
use crate::generic::{keep, keep_other_part};
use crate::strategy::{Cell, Context, Errors, Part, Strategy};

pub(super) const OLD_CLASS: &str = "volume.beta.kubernetes.io/storage-class";
const MOUNT_OPTIONS: &str = "volume.beta.kubernetes.io/mount-options";
const CHANGED: &str = "lastPhaseTransitionTime";

/// What some types of volumes are unless they say otherwise.
const SOURCES: [(&str, &[(&str, &str)]); 5] = [
    ("azureDisk", &[("cachingMode", "ReadWrite"), ("fsType", "ext4"), ("kind", "Shared")]),
    ("hostPath", &[("type", "")]),
    ("iscsi", &[("iscsiInterface", "default")]),
    ("rbd", &[("pool", "rbd"), ("user", "admin"), ("keyring", "/etc/ceph/keyring")]),
    ("scaleIO", &[("storageMode", "ThinProvisioned"), ("fsType", "xfs")]),
];

#[derive(Debug)]
pub(crate) struct PersistentVolume;

/// Fills in the sources of a spec, wherever it stands.
pub(crate) fn default_sources(spec: &mut Map) {
    resources::round(spec, "capacity");
    for (name, fields) in SOURCES {
        let Some(source) = edit::map(spec, name) else { continue };
        fields.iter().for_each(|(field, value)| edit::fill(source, *field, *value));
        if name == "azureDisk" {
            edit::fill(source, "readOnly", false);
        }
    }
}

impl Strategy for PersistentVolume {
    fn default(&self, object: &mut Object) {
        edit::fill(object.fields.map_entry("status"), "phase", "Pending");
        let spec = object.fields.map_entry("spec");
        edit::fill(spec, "persistentVolumeReclaimPolicy", "Retain");
        edit::fill(spec, "volumeMode", "Filesystem");
        default_sources(spec);
    }

    fn prepare_create(&self, context: &Context<'_>, object: &mut Object) {
        let now = context.now.format(Precision::Seconds);
        object.fields.insert("status", edit::structure([("phase", "Pending".into()), (CHANGED, now.into())]));
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        if context.part == Part::Main {
            return keep(object, old, "status");
        }
        keep_other_part(context.part, object, old);
        let before = Cursor::field(old, "status");
        let status = object.fields.map_entry("status");
        let is_same_phase = status.text("phase").unwrap_or_default() == before.get("phase").text();
        let (now, then) = (status.text(CHANGED), before.get(CHANGED));
        let changed = match (is_same_phase, now) {
            (true, None) if then.is_present() => then.text().to_owned(),
            (false, now) if now.is_none_or(|now| now == then.text()) => context.now.format(Precision::Seconds),
            _ => return,
        };
        status.insert(CHANGED, changed);
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        validation::volume(object)
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        match context.part {
            Part::Main => validation::changed(object, old),
            _ => Errors::new(),
        }
    }

    fn warnings(&self, object: &Object, _: Option<&Object>) -> Vec<String> {
        let (spec, mut warnings) = (Cursor::field(object, "spec"), Vec::new());
        for (old, said) in [
            (OLD_CLASS, r#"deprecated since v1.8; use "storageClassName" attribute instead"#),
            (MOUNT_OPTIONS, r#"deprecated since v1.31; use "mountOptions" attribute instead"#),
        ] {
            if object.annotations().any(|(name, _)| name == old) {
                warnings.push(format!("metadata.annotations[{old}]: {said}"));
            }
        }
        if spec.get("persistentVolumeReclaimPolicy").text() == "Recycle" {
            let said = "The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic provisioning.";
            warnings.push(format!("spec.persistentVolumeReclaimPolicy: {said}"));
        }
        for term in spec.get("nodeAffinity").get("required").get("nodeSelectorTerms").items() {
            node_selector::warnings(&term, false, &mut warnings);
        }
        for (source, called, deprecated, gone) in [
            ("cephfs", "cephfs", "1.28", "1.31"),
            ("photonPersistentDisk", "photonPersistentDisk", "1.11", "1.16"),
            ("scaleIO", "scaleIO", "1.16", "1.22"),
            ("storageos", "storageOS", "1.22", "1.25"),
            ("glusterfs", "glusterfs", "1.25", "1.26"),
            ("rbd", "rbd", "1.28", "1.31"),
        ] {
            if spec.has(source) {
                warnings.push(format!("spec.{called}: deprecated in v{deprecated}, non-functional in v{gone}+"));
            }
        }
        warnings
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let (claim, capacity) = (spec.get("claimRef"), spec.get("capacity"));
        let claim = match claim.is_present() {
            true => format!("{}/{}", claim.get("namespace").text(), claim.get("name").text()),
            false => String::new(),
        };
        vec![
            object.name().into(),
            amount(&capacity.get("storage")).into(),
            access_modes(&spec.get("accessModes")).into(),
            spec.get("persistentVolumeReclaimPolicy").text().into(),
            phase(object, &status).into(),
            claim.into(),
            class(object).into(),
            or_unset(&spec.get("volumeAttributesClassName")).into(),
            status.get("reason").text().into(),
            Cell::Age(object.creation_timestamp()),
            or_unset(&spec.get("volumeMode")).into(),
        ]
    }
}

/// An amount as tables show it: nothing is zero.
pub(super) fn amount(amount: &Cursor<'_>) -> String {
    if amount.is_absent() { "0".to_owned() } else { amount.text().to_owned() }
}

pub(super) fn or_unset(field: &Cursor<'_>) -> String {
    if field.is_absent() { "<unset>".to_owned() } else { field.text().to_owned() }
}

pub(super) fn phase(object: &Object, status: &Cursor<'_>) -> String {
    match object.deletion_timestamp() {
        Some(_) => "Terminating".to_owned(),
        None => status.get("phase").text().to_owned(),
    }
}

/// Ways to mount in short.
pub(super) fn access_modes(modes: &Cursor<'_>) -> String {
    const SHORT: [(&str, &str); 4] =
        [("ReadWriteOnce", "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), ("ReadWriteOncePod", "RWOP")];
    let has = |long: &str| modes.texts().any(|mode| mode == long);
    SHORT.iter().filter(|(long, _)| has(long)).map(|(_, short)| *short).collect::<Vec<_>>().join(",")
}

/// The class of a volume or a claim; an annotation was there before the field.
pub(super) fn class(object: &Object) -> String {
    let old = object.annotations().find(|(name, _)| *name == OLD_CLASS).map(|(_, class)| class.to_owned());
    old.unwrap_or_else(|| Cursor::field(object, "spec").get("storageClassName").text().to_owned())
}

#[cfg(test)]
mod persistent_volume_test;
