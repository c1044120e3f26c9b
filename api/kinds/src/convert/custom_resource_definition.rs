//! CustomResourceDefinition between v1, which clients speak, and v1beta1, in which it is stored and which the rules know.
//!
//! In v1beta1 what all versions have in common stands once, in the spec. Two versions have it in common when they say just
//! the same; then neither says it. Source: apiextensions-apiserver `pkg/apis/apiextensions/v1/conversion.go`.

use fairlead_api::object::{Map, Object, Value};

use crate::edit;

/// What versions can have in common: its name in a version of either form, and in the spec of v1beta1.
const SHARED: [(&str, &str); 4] = [
    ("subresources", "subresources"),
    ("schema", "validation"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

/// What v1 keeps in `conversion.webhook`, and its name in `conversion` of v1beta1.
const WEBHOOK: [(&str, &str); 2] =
    [("clientConfig", "webhookClientConfig"), ("conversionReviewVersions", "conversionReviewVersions")];

fn rename(map: &mut Map, from: &str, to: &'static str) {
    if let Some(value) = map.remove(from) {
        map.insert(to, value);
    }
}

pub(super) fn to_v1beta1(object: &mut Object) {
    let spec = object.fields.map_entry("spec");
    // Absence would mean true.
    edit::fill(spec, "preserveUnknownFields", false);
    if let Some(conversion) = edit::map(spec, "conversion")
        && let Some(Value::Map(mut webhook)) = conversion.remove("webhook")
    {
        for (name, called) in WEBHOOK {
            if let Some(value) = webhook.remove(name) {
                conversion.insert(called, value);
            }
        }
    }
    for version in spec.maps_mut("versions") {
        version.maps_mut("additionalPrinterColumns").for_each(|column| rename(column, "jsonPath", "JSONPath"));
    }
    let Some((first, others)) = edit::list(spec, "versions").split_first() else { return };
    let name = first.at(&["name"]).cloned();
    let shared = SHARED.map(|(field, _)| others.iter().all(|other| other.at(&[field]) == first.at(&[field])));
    for ((field, called), _) in SHARED.into_iter().zip(shared).filter(|(_, is_shared)| *is_shared) {
        let mut value = None;
        for version in spec.maps_mut("versions") {
            value = version.remove(field);
        }
        if let Some(value) = value {
            spec.insert(called, value);
        }
    }
    if let Some(name) = name {
        spec.insert("version", name);
    }
}

pub(super) fn to_v1(object: &mut Object) {
    let Some(spec) = edit::map(&mut object.fields, "spec") else { return };
    if spec.get("preserveUnknownFields") == Some(&Value::Bool(false)) {
        spec.remove("preserveUnknownFields");
    }
    if let Some(conversion) = edit::map(spec, "conversion") {
        let webhook: Map =
            WEBHOOK.into_iter().filter_map(|(name, called)| Some((name, conversion.remove(called)?))).collect();
        if !webhook.is_empty() {
            conversion.insert("webhook", Value::Map(webhook));
        }
    }
    let only = spec.remove("version");
    if let Some(name) = only.filter(|_| edit::list(spec, "versions").is_empty()) {
        let version = edit::structure([("name", name), ("served", true.into()), ("storage", true.into())]);
        spec.insert("versions", vec![version]);
    }
    for (field, called) in SHARED {
        let Some(shared) = spec.remove(called) else { continue };
        for version in spec.maps_mut("versions") {
            version.insert(field, shared.clone());
        }
    }
    for version in spec.maps_mut("versions") {
        version.maps_mut("additionalPrinterColumns").for_each(|column| rename(column, "JSONPath", "jsonPath"));
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::gvk::GroupVersion;

    use crate::check::tables::each_converts;

    const V1: GroupVersion = GroupVersion::of("apiextensions.k8s.io", "v1");
    const V1BETA1: GroupVersion = GroupVersion::of("apiextensions.k8s.io", "v1beta1");

    fn definition(version: &str, spec: &str) -> String {
        format!("{{apiVersion: apiextensions.k8s.io/{version}, kind: CustomResourceDefinition, spec: {{{spec}}}}}")
    }

    #[test]
    fn what_versions_have_in_common_stands_in_the_spec() {
        let rows = [
            (
                "versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}},
                    subresources: {status: {}}, additionalPrinterColumns: [{name: A, type: string, jsonPath: .spec.a}],
                    selectableFields: [{jsonPath: .spec.a}]}]",
                "preserveUnknownFields: false, version: v1, versions: [{name: v1, served: true, storage: true}],
                    validation: {openAPIV3Schema: {type: object}}, subresources: {status: {}},
                    additionalPrinterColumns: [{name: A, type: string, JSONPath: .spec.a}], selectableFields: [{jsonPath: .spec.a}]",
            ),
            (
                "versions: [{name: v2, schema: {openAPIV3Schema: {type: object}}, subresources: {status: {}}},
                    {name: v1, schema: {openAPIV3Schema: {type: object}}}]",
                "preserveUnknownFields: false, version: v2, versions: [{name: v2, subresources: {status: {}}}, {name: v1}],
                    validation: {openAPIV3Schema: {type: object}}",
            ),
            (
                "conversion: {strategy: Webhook, webhook: {clientConfig: {url: 'https://a'}, conversionReviewVersions: [v1]}},
                    versions: [{name: v1, additionalPrinterColumns: [{name: A, jsonPath: .a}]}, {name: v2}]",
                "conversion: {strategy: Webhook, webhookClientConfig: {url: 'https://a'}, conversionReviewVersions: [v1]},
                    preserveUnknownFields: false, version: v1,
                    versions: [{name: v1, additionalPrinterColumns: [{name: A, JSONPath: .a}]}, {name: v2}]",
            ),
            ("preserveUnknownFields: true, conversion: {strategy: None}", "preserveUnknownFields: true, conversion: {strategy: None}"),
        ];
        for (v1, v1beta1) in rows {
            let (v1, v1beta1) = (definition("v1", v1), definition("v1beta1", v1beta1));
            each_converts(&V1BETA1, &[(&v1, &v1beta1)]);
            each_converts(&V1, &[(&v1beta1, &v1)]);
        }
    }

    #[test]
    fn old_ones_may_have_one_version_that_stands_alone() {
        each_converts(
            &V1,
            &[(
                &definition("v1beta1", "version: v1"),
                &definition("v1", "versions: [{name: v1, served: true, storage: true}]"),
            )],
        );
    }
}
