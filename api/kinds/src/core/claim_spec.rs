//! The spec of persistent volume claims, wherever it stands: in a claim, a pod's ephemeral volume or a stateful set.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidatePersistentVolumeClaimSpec`),
//! `pkg/apis/core/v1/defaults.go`, `pkg/api/persistentvolumeclaim/util.go`.

use fairlead_api::field::Error;
use fairlead_api::object::Map;

use crate::check::{Cursor, names, resources, selector};
use crate::strategy::Errors;

/// What an older claim had and may keep.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lenient {
    /// Its selector has values that are none of a label.
    pub(crate) bad_values: bool,
    /// Its data source is of a group that is none.
    pub(crate) bad_groups: bool,
}

/// Fills in what is absent.
pub(crate) fn default(spec: &mut Map) {
    if spec.get("volumeMode").is_none() {
        spec.insert("volumeMode", "Filesystem");
    }
    resources::round_requirements(spec);
}

/// Complains about a spec.
pub(crate) fn valid(spec: &Cursor<'_>, lenient: Lenient, errors: &mut Errors) {
    access_modes(&spec.get("accessModes"), "at least 1 access mode is required", errors);
    selector::valid(&spec.get("selector"), lenient.bad_values, errors);
    let resources = spec.get("resources");
    let storage = resources.value().at(&["requests", "storage"]);
    let place = resources.key("storage");
    let asked = place.with(storage);
    match storage {
        None => asked.required(errors, ""),
        Some(_) => resources::positive(&asked, errors),
    }
    class_name(&spec.get("storageClassName"), errors);
    if spec.has("volumeMode") {
        spec.get("volumeMode").one_of(errors, &["Block", "Filesystem"]);
    }
    sources(spec, lenient, errors);
    class_name(&spec.get("volumeAttributesClassName"), errors);
}

fn class_name(name: &Cursor<'_>, errors: &mut Errors) {
    if !name.text().is_empty() {
        name.invalid_each(errors, names::dns_subdomain(name.text(), false));
    }
}

/// How volumes may be mounted, sorted.
pub(crate) const ACCESS_MODES: [&str; 4] = ["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];

/// Complains about ways to mount; `none` is said when there are none.
pub(crate) fn access_modes(modes: &Cursor<'_>, none: &str, errors: &mut Errors) {
    if modes.is_empty() {
        modes.required(errors, none);
    }
    for mode in modes.texts().filter(|mode| !ACCESS_MODES.contains(mode)) {
        errors.push(Error::not_supported(modes.path(), mode, &ACCESS_MODES));
    }
    let is_alone = |mode: &str| mode == "ReadWriteOncePod";
    let has_others = modes.texts().any(|mode| !is_alone(mode) && ACCESS_MODES.contains(&mode));
    if has_others && modes.texts().any(is_alone) {
        modes.forbidden(errors, "may not use ReadWriteOncePod with other access modes");
    }
}

fn sources(spec: &Cursor<'_>, lenient: Lenient, errors: &mut Errors) {
    let (source, reference) = (spec.get("dataSource"), spec.get("dataSourceRef"));
    for each in [&source, &reference].into_iter().filter(|each| each.is_present()) {
        data_source(each, lenient, errors);
    }
    if source.is_absent() || reference.is_absent() {
        return;
    }
    let same = ["apiGroup", "kind", "name"].iter().all(|name| source.get(name).value() == reference.get(name).value());
    let said = match reference.get("namespace").text() {
        "" if same => return,
        "" => "must match dataSourceRef",
        _ => "may not be specified when dataSourceRef.namespace is specified",
    };
    // Upstream shows the path, which prints as an empty struct.
    errors.push(Error::invalid(spec.path(), Map::new(), said));
}

fn data_source(source: &Cursor<'_>, lenient: Lenient, errors: &mut Errors) {
    let (group, kind, namespace) = (source.get("apiGroup"), source.get("kind"), source.get("namespace"));
    for field in [source.get("name"), source.get("kind")].iter().filter(|field| field.text().is_empty()) {
        field.required(errors, "");
    }
    if group.text().is_empty() {
        if kind.text() != "PersistentVolumeClaim" {
            let said = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
            errors.push(Error::invalid(source.path(), kind.text(), said));
        }
    } else if !lenient.bad_groups {
        group.invalid_each(errors, names::dns_subdomain(group.text(), false));
    }
    if !namespace.text().is_empty() {
        namespace.invalid_each(errors, names::dns_label(namespace.text(), false));
    }
}

/// Warnings about a spec: nobody stores a part of a byte.
pub(crate) fn warnings(spec: &Cursor<'_>, warnings: &mut Vec<String>) {
    let resources = spec.get("resources");
    for list in ["requests", "limits"] {
        fractional_bytes(&resources.get(list).key("storage"), warnings);
    }
}

/// Warns of an amount of bytes that is not whole.
pub(crate) fn fractional_bytes(amount: &Cursor<'_>, warnings: &mut Vec<String>) {
    let quantity = amount.value().as_str().filter(|text| text.ends_with(['m', 'u', 'n']) || text.contains("e-"));
    if quantity.is_some_and(|_| resources::quantity(amount.value()).is_some_and(|each| each.milli_value() % 1000 != 0))
    {
        let (path, shown) = (amount.path(), fairlead_api::field::shown(amount.value()));
        warnings.push(format!("{path}: fractional byte value {shown} is invalid, must be an integer"));
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::json;

    use super::*;

    #[test]
    fn specs_are_judged_in_upstreams_words() {
        for (spec, said) in [
            (r#"{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Gi"}}}"#, ""),
            (
                "{}",
                "spec.accessModes: Required value: at least 1 access mode is required\nspec.resources[storage]: Required value",
            ),
            (
                r#"{"accessModes":["ReadWriteOncePod","ReadOnlyMany","X"],"resources":{"requests":{"storage":"0"}}}"#,
                "spec.accessModes: Unsupported value: \"X\": supported values: \"ReadOnlyMany\", \"ReadWriteMany\", \
                 \"ReadWriteOnce\", \"ReadWriteOncePod\"\n\
                 spec.accessModes: Forbidden: may not use ReadWriteOncePod with other access modes\n\
                 spec.resources[storage]: Invalid value: \"0\": must be greater than zero",
            ),
            (
                r#"{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1"}},"dataSource":{"kind":"X","name":"a"},
                    "dataSourceRef":{"kind":"PersistentVolumeClaim","name":"a"}}"#,
                "spec.dataSource: Invalid value: \"X\": must be 'PersistentVolumeClaim' when referencing the default apiGroup\n\
                 spec: Invalid value: {}: must match dataSourceRef",
            ),
        ] {
            let (mut errors, value) = (Errors::new(), json::decode_value(spec.as_bytes()).unwrap());
            valid(&Cursor::new("spec", value), Lenient::default(), &mut errors);
            assert_eq!(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"), said);
        }
    }

    #[test]
    fn parts_of_bytes_are_warned_of() {
        let spec =
            json::decode_value(br#"{"resources":{"requests":{"storage":"100m"},"limits":{"storage":"1k"}}}"#).unwrap();
        let mut said = Vec::new();
        warnings(&Cursor::new("spec", spec), &mut said);
        assert_eq!(
            said,
            ["spec.resources.requests[storage]: fractional byte value \"100m\" is invalid, must be an integer"]
        );
    }
}
