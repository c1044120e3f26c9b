//! References from a pod to itself: its fields and its containers' resources, as environment variables and files.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`validateObjectFieldSelector`,
//! `validateContainerResourceFieldSelector`), `pkg/apis/core/pods/helpers.go`, `pkg/fieldpath/fieldpath.go`.

use fairlead_api::field::Error;

use crate::check::{Cursor, names, resources};
use crate::strategy::Errors;

/// Fields that variables can show.
pub(super) const IN_VARIABLES: [&str; 9] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];

/// Fields that files can show.
pub(super) const IN_FILES: [&str; 5] =
    ["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];

/// Fields that have a name, be they shown or not.
const KNOWN: [&str; 14] = [
    "metadata.annotations",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.restartPolicy",
    "spec.schedulerName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.phase",
    "status.podIP",
    "status.podIPs",
];

/// Complains unless a pod's field is among those that can be shown there.
pub(super) fn field(reference: &Cursor<'_>, shown: &[&str], errors: &mut Errors) {
    let (version, field) = (reference.get("apiVersion"), reference.get("fieldPath"));
    for each in [&version, &field] {
        if each.text().is_empty() {
            return each.required(errors, "");
        }
    }
    let complain =
        |said: &str, errors: &mut Errors| field.invalid(errors, format!("error converting fieldPath: {said}"));
    if version.text() != "v1" {
        return complain(&format!("unsupported pod version: {}", version.text()), errors);
    }
    match subscripted(field.text()) {
        Some(("metadata.annotations", key)) => qualified(reference, &key.to_lowercase(), errors),
        Some(("metadata.labels", key)) => qualified(reference, key, errors),
        Some(_) => complain(&format!("field label does not support subscript: {}", field.text()), errors),
        // Old clients say `spec.host`.
        None if field.text() == "spec.host" && shown.contains(&"spec.nodeName") => {}
        None if !KNOWN.contains(&field.text()) => {
            complain(&format!("field label not supported: {}", field.text()), errors);
        }
        None => field.one_of(errors, shown),
    }
}

fn qualified(reference: &Cursor<'_>, key: &str, errors: &mut Errors) {
    errors.extend(names::qualified(key).into_iter().map(|said| Error::invalid(reference.path(), key, said)));
}

/// The parts of `metadata.labels['key']`.
fn subscripted(path: &str) -> Option<(&str, &str)> {
    path.strip_suffix("']")?.split_once("['").filter(|(field, _)| !field.is_empty())
}

/// Resources that can be shown, beside huge pages.
const RESOURCES: [&str; 6] = [
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];

const BYTE_UNITS: [&str; 13] = ["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];

/// Complains unless a container's resource can be shown, in a unit that suits it. Files must say whose.
pub(super) fn resource(reference: &Cursor<'_>, is_file: bool, errors: &mut Errors) {
    let (container, resource) = (reference.get("containerName"), reference.get("resource"));
    let name = resource.text();
    let pages = ["requests.hugepages-", "limits.hugepages-"].iter().any(|prefix| name.starts_with(prefix));
    if is_file && container.text().is_empty() {
        container.required(errors, "");
    } else if name.is_empty() {
        resource.required(errors, "");
    } else if !pages {
        resource.one_of(errors, &RESOURCES);
    }
    let divisor = reference.get("divisor");
    if resources::quantity(divisor.value()).is_none_or(|divisor| divisor.is_zero()) {
        return;
    }
    let (units, kind): (&[&str], _) = match name {
        "limits.cpu" | "requests.cpu" => (&["1m", "1"], "cpu"),
        "limits.memory" | "requests.memory" => (&BYTE_UNITS, "memory"),
        "limits.ephemeral-storage" | "requests.ephemeral-storage" => (&BYTE_UNITS, "local ephemeral storage"),
        _ if pages => (&BYTE_UNITS, "hugepages"),
        _ => return,
    };
    if !units.contains(&divisor.text()) {
        let listed = if kind == "cpu" { "1m and 1".to_owned() } else { units.join(", ") };
        let said = format!("only divisor's values {listed} are supported with the {kind} resource");
        errors.push(Error::invalid(divisor.path(), name, said));
    }
}
