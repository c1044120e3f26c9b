//! PersistentVolumeClaim: a pod's wish for storage, and the volume that fulfils it.
//!
//! Source: k8s.io/kubernetes `pkg/registry/core/persistentvolumeclaim/strategy.go`, `pkg/api/persistentvolumeclaim/util.go`,
//! `pkg/apis/core/v1/defaults.go`, `pkg/printers/internalversion/printers.go`.

mod validation;

use fairlead_api::object::{Map, Object, Value};

use super::claim_spec;
use super::persistent_volume::{OLD_CLASS, access_modes, amount, class, or_unset, phase};
use crate::check::{Cursor, resources};
use crate::edit;
use crate::generic::{keep, keep_other_part};
use crate::strategy::{Cell, Context, Errors, Part, Strategy};

#[derive(Debug)]
pub(crate) struct PersistentVolumeClaim;

impl Strategy for PersistentVolumeClaim {
    fn default(&self, object: &mut Object) {
        let status = object.fields.map_entry("status");
        edit::fill(status, "phase", "Pending");
        ["capacity", "allocatedResources"].iter().for_each(|list| resources::round(status, list));
        claim_spec::default(object.fields.map_entry("spec"));
    }

    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        object.fields.insert("status", edit::structure([("phase", "Pending".into())]));
        settle_sources(object.fields.map_entry("spec"), None);
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        match context.part {
            Part::Main => {
                keep(object, old, "status");
                let before = old.fields.get("spec").and_then(Value::as_map);
                settle_sources(object.fields.map_entry("spec"), before);
            }
            part => keep_other_part(part, object, old),
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        validation::claim(object, None)
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        match context.part {
            Part::Main => validation::changed(object, old),
            _ => validation::status(object),
        }
    }

    fn warnings(&self, object: &Object, _: Option<&Object>) -> Vec<String> {
        let mut warnings = Vec::new();
        if object.annotations().any(|(name, _)| name == OLD_CLASS) {
            let said = r#"deprecated since v1.8; use "storageClassName" attribute instead"#;
            warnings.push(format!("metadata.annotations[{OLD_CLASS}]: {said}"));
        }
        claim_spec::warnings(&Cursor::field(object, "spec"), &mut warnings);
        warnings
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let volume = spec.get("volumeName");
        let (capacity, modes) = match volume.text() {
            "" => (String::new(), String::new()),
            _ => (amount(&status.get("capacity").get("storage")), access_modes(&status.get("accessModes"))),
        };
        vec![
            object.name().into(),
            phase(object, &status).into(),
            volume.text().into(),
            capacity.into(),
            modes.into(),
            class(object).into(),
            or_unset(&spec.get("volumeAttributesClassName")).into(),
            Cell::Age(object.creation_timestamp()),
            or_unset(&spec.get("volumeMode")).into(),
        ]
    }
}

/// Drops sources that belong to a feature that is off or that the older field cannot have, and makes both fields say the same.
fn settle_sources(spec: &mut Map, old: Option<&Map>) {
    let had = |name: &str| old.is_some_and(|old| old.get(name).is_some());
    let has_namespace =
        |source: &Value| source.at(&["namespace"]).and_then(Value::as_str).is_some_and(|name| !name.is_empty());
    if !had("dataSourceRef") && spec.get("dataSourceRef").is_some_and(has_namespace) {
        spec.remove("dataSourceRef");
    }
    let is_known = |source: &Value| {
        let text = |name: &str| source.at(&[name]).and_then(Value::as_str).unwrap_or_default();
        matches!(
            (text("apiGroup"), text("kind")),
            ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot")
        )
    };
    if !had("dataSource")
        && !had("dataSourceRef")
        && spec.get("dataSourceRef").is_none()
        && !spec.get("dataSource").is_some_and(is_known)
    {
        spec.remove("dataSource");
    }
    same_sources(spec);
}

/// Copies one of the two fields into the other where that is missing.
fn same_sources(spec: &mut Map) {
    let (source, reference) = (spec.get("dataSource").cloned(), spec.get("dataSourceRef").cloned());
    match (source, reference) {
        (Some(source), None) => {
            spec.insert("dataSourceRef", source);
        }
        (None, Some(Value::Map(mut reference))) if reference.text("namespace").unwrap_or_default().is_empty() => {
            reference.remove("namespace");
            spec.insert("dataSource", reference);
        }
        _ => {}
    }
}

#[cfg(test)]
mod persistent_volume_claim_test;
