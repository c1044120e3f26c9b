//! ResourceClaimTemplate: what the claims of pods ask for, that are made for them.
//!
//! Source: k8s.io/kubernetes `pkg/apis/resource/validation/validation.go`,
//! `pkg/registry/resource/resourceclaimtemplate/strategy.go`, `pkg/printers/internalversion/printers.go`.

use fairlead_api::object::Object;

use super::claim_spec;
use crate::check::{Cursor, internal, metadata};
use crate::edit;
use crate::strategy::{Cell, Context, Errors, Strategy};

#[derive(Debug)]
pub(crate) struct ResourceClaimTemplate;

impl Strategy for ResourceClaimTemplate {
    fn default(&self, object: &mut Object) {
        if let Some(spec) = edit::map(&mut object.fields, "spec").and_then(|spec| edit::map(spec, "spec")) {
            claim_spec::default(spec);
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
        metadata::template(&spec.get("metadata"), &mut errors);
        claim_spec::judge(&spec.get("spec"), &mut errors);
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let (spec, old) = (Cursor::field(object, "spec"), Cursor::field(old, "spec"));
        let mut errors = self.validate(context, object);
        internal::immutable_value("io.k8s.api.resource.v1.ResourceClaimTemplateSpec", &spec, &old, &mut errors);
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        vec![object.name().into(), Cell::Age(object.creation_timestamp())]
    }
}

#[cfg(test)]
mod tests {
    use crate::check::tables::each_is_shown;
    use crate::check::testing::{each_change_is_refused, each_is_refused};
    use crate::strategy::Part;

    const GOOD: &str =
        "{apiVersion: resource.k8s.io/v1, kind: ResourceClaimTemplate, metadata: {name: a, namespace: b},
        spec: {spec: {devices: {constraints: [{matchAttribute: a/b}]}}}}";

    #[test]
    fn bad_templates_are_refused_where_the_claim_stands() {
        each_is_refused(
            "resource.k8s.io",
            "resourceclaimtemplates",
            GOOD,
            &[
                (
                    "spec.spec.devices.requests = [{name: a}]",
                    "spec.spec.devices.requests[0]: Required value: exactly one of `exactly` or `firstAvailable` is required",
                ),
                (
                    "spec.metadata.labels = {a: '-'}",
                    "spec.metadata.labels: Invalid value: \"-\": a valid label must be an empty string or consist of alphanumeric \
                     characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or \
                     'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')",
                ),
            ],
        );
    }

    #[test]
    fn metadata_is_labels_and_annotations_and_the_claim_is_judged_as_one() {
        let good =
            GOOD.replace("devices: {", "devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu.a.io}}], ");
        each_is_refused(
            "resource.k8s.io",
            "resourceclaimtemplates",
            &good,
            &[
                ("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
                ("spec.metadata.annotations = {-: a}", "spec.metadata.annotations: Invalid value: \"-\": <name part>"),
                (
                    &format!("spec.metadata.annotations.a = {}", "n".repeat(262144)),
                    "spec.metadata.annotations: Too long: may not be more than 262144 bytes",
                ),
                ("spec.metadata.labels = {a/b/c: d}", "spec.metadata.labels: Invalid value: \"a/b/c\": <label key>"),
                ("spec.metadata.name = a", "spec.metadata.name: Forbidden: cannot be set"),
                ("spec.metadata.ownerReferences = [{}]", "spec.metadata.ownerReferences: Forbidden: cannot be set"),
                (
                    "spec.spec.devices.requests[0].name = A",
                    "spec.spec.devices.requests[0].name: Invalid value: \"A\": <label>",
                ),
                (
                    "spec.spec.devices.requests[0].exactly.deviceClassName -",
                    "spec.spec.devices.requests[0].exactly.deviceClassName: Required value",
                ),
                (
                    "spec.spec.devices.requests[0].exactly.count = -1",
                    "spec.spec.devices.requests[0].exactly.count: Invalid value: -1: must be greater than zero",
                ),
                (
                    "spec.spec.devices.requests[0].exactly.allocationMode = Any",
                    "spec.spec.devices.requests[0].exactly.allocationMode: Unsupported value: \"Any\": supported \
                     values: \"All\", \"ExactCount\"",
                ),
                (
                    "spec.spec.devices.requests[0].exactly = {deviceClassName: a, allocationMode: All, count: 1}",
                    "spec.spec.devices.requests[0].exactly.count: Invalid value: 1: must not be specified when \
                     allocationMode is 'All'",
                ),
                (
                    "spec.spec.devices.requests[0].exactly.selectors = [{}]",
                    "spec.spec.devices.requests[0].exactly.selectors[0].cel: Required value",
                ),
                (
                    "spec.spec.devices.requests[1] = {name: gpu, exactly: {deviceClassName: a}}",
                    "spec.spec.devices.requests[1]: Duplicate value: \"gpu\"",
                ),
                (
                    "spec.spec.devices.requests[0] = {name: a, firstAvailable: [{deviceClassName: b}, {name: c}]}",
                    "spec.spec.devices.requests[0].firstAvailable[0].name: Invalid value: \"\": <label>
                     spec.spec.devices.requests[0].firstAvailable[1].deviceClassName: Required value",
                ),
                (
                    "spec.spec.devices.requests[0].exactly.tolerations = [{operator: In}]",
                    "spec.spec.devices.requests[0].exactly.tolerations[0].operator: Unsupported value: \"In\": \
                     supported values: \"Equal\", \"Exists\"",
                ),
                (
                    "spec.spec.devices.constraints = [{}]",
                    "spec.spec.devices.constraints[0]: Required value: exactly one of \"matchAttribute\" or \
                     \"distinctAttribute\" is required, but multiple fields are set",
                ),
                (
                    "spec.spec.devices.constraints = [{distinctAttribute: b}]",
                    "spec.spec.devices.constraints[0].distinctAttribute: Invalid value: \"b\": a fully qualified \
                     name must be a domain and a name separated by a slash",
                ),
                (
                    "spec.spec.devices.constraints[0].requests = [other]",
                    "spec.spec.devices.constraints[0].requests[0]: Invalid value: \"other\": must be the name of a \
                     request in the claim or the name of a request and a subrequest separated by '/'",
                ),
                (
                    "spec.spec.devices.config = [{requests: [gpu/a], opaque: {driver: a.io, parameters: a}}]",
                    "spec.spec.devices.config[0].requests[0]: Invalid value: \"gpu/a\": must be the name of a \
                     request in the claim or the name of a request and a subrequest separated by '/'
                     spec.spec.devices.config[0].opaque.parameters: Invalid value: \"<value omitted>\": must be a \
                     valid JSON object",
                ),
                (
                    "spec.metadata.labels = {a: b c}\nspec.spec.devices.constraints = [{}]",
                    "spec.metadata.labels: Invalid value: \"b c\": <label value>
                     spec.spec.devices.constraints[0]: Required value: exactly one of \"matchAttribute\" or \
                     \"distinctAttribute\" is required, but multiple fields are set",
                ),
            ],
        );
    }

    #[test]
    fn they_stay_as_they_are() {
        each_change_is_refused(
            "resource.k8s.io",
            "resourceclaimtemplates",
            Part::Main,
            GOOD,
            &[
                ("metadata.labels = {a: b}", ""),
                ("spec.spec.devices.constraints[0] = {distinctAttribute: a/b}", REFUSED),
            ],
        );
    }

    const REFUSED: &str = r#"spec: Invalid value: {"Spec":{"Devices":{"Requests":null,"Constraints":[{"Requests":null,"MatchAttribute":null,"DistinctAttribute":"a/b"}],"Config":null}}}: field is immutable"#;

    #[test]
    fn rows_tell_their_age() {
        each_is_shown("resource.k8s.io", "resourceclaimtemplates", &[(GOOD, "a | <age>")]);
    }
}
