//! ResourceClaim: devices that somebody asks for, and those that were given.
//!
//! Source: k8s.io/kubernetes `pkg/apis/resource/validation/validation.go`, `pkg/registry/resource/resourceclaim/strategy.go`,
//! `pkg/printers/internalversion/printers.go`.

use fairlead_api::object::{Object, Value};

use super::allocation;
use super::claim_spec::{self, Requests};
use crate::check::{Cursor, internal};
use crate::edit;
use crate::generic;
use crate::strategy::{Cell, Context, Errors, Part, Strategy};

#[derive(Debug)]
pub(crate) struct ResourceClaim;

impl Strategy for ResourceClaim {
    fn default(&self, object: &mut Object) {
        if let Some(spec) = edit::map(&mut object.fields, "spec") {
            claim_spec::default(spec);
        }
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        generic::keep_other_part_whole(context.part, object, old);
        if context.part == Part::Status {
            forget_taken_back(object, old);
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        Errors::of(|errors| claim_spec::judge(&Cursor::field(object, "spec"), errors))
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let (spec, old_spec, mut errors) = (Cursor::field(object, "spec"), Cursor::field(old, "spec"), Errors::new());
        if context.part != Part::Status {
            internal::immutable_value("io.k8s.api.resource.v1.ResourceClaimSpec", &spec, &old_spec, &mut errors);
            return errors;
        }
        let requests = Requests::of(&spec.get("devices"));
        let (status, old_status) = (Cursor::field(object, "status"), Cursor::field(old, "status"));
        allocation::judge(&status, &old_status, object.deletion_timestamp().is_some(), &requests, &mut errors);
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (status, is_deleted) = (Cursor::field(object, "status"), object.deletion_timestamp().is_some());
        let is_allocated = status.has("allocation");
        let states = [
            (is_deleted, "deleted"),
            (!is_allocated && !is_deleted, "pending"),
            (is_allocated, "allocated"),
            (is_allocated && !status.get("reservedFor").is_empty(), "reserved"),
        ];
        let states: Vec<&str> = states.into_iter().filter_map(|(is_so, state)| is_so.then_some(state)).collect();
        vec![object.name().into(), states.join(",").into(), Cell::Age(object.creation_timestamp())]
    }
}

/// Drivers may not know yet that their devices were taken back: what they told of them goes with the devices.
fn forget_taken_back(object: &mut Object, old: &Object) {
    let given = |object: &Object| {
        let status = Cursor::field(object, "status");
        let allocation = status.get("allocation");
        let devices = allocation.get("devices");
        devices.get("results").items().map(|result| allocation::identity(&result)).collect::<Vec<_>>()
    };
    let (now, before) = (given(object), given(old));
    let Some(status) = edit::map(&mut object.fields, "status") else { return };
    let Some(Value::List(devices)) = status.get_mut("devices") else { return };
    devices.retain(|device| {
        let id = allocation::identity(&Cursor::new("", device.clone()));
        now.contains(&id) || !before.contains(&id)
    });
    if devices.is_empty() {
        status.remove("devices");
    }
}

#[cfg(test)]
mod tests {
    use crate::check::tables::{each_becomes, each_is_shown, updated, yaml};
    use crate::check::testing::{each_change_is_refused, each_is_refused, each_is_updated_to};
    use crate::strategy::Part;

    const GROUP: &str = "resource.k8s.io";
    const RESOURCE: &str = "resourceclaims";
    const GOOD: &str = "{apiVersion: resource.k8s.io/v1, kind: ResourceClaim, metadata: {name: a, namespace: b},
        spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu.a.io}},
          {name: any, firstAvailable: [{name: big, deviceClassName: big}, {name: small, deviceClassName: small}]}]}}}";
    const LABEL: &str = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and \
        end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is \
        '[a-z0-9]([-a-z0-9]*[a-z0-9])?')";

    #[test]
    fn one_device_is_asked_for_unless_it_says_otherwise() {
        let claim = |request: &str| {
            format!(
                "{{apiVersion: resource.k8s.io/v1, kind: ResourceClaim, spec: {{devices: {{requests: [{{{request}}}]}}}}}}"
            )
        };
        each_becomes(
            GROUP,
            RESOURCE,
            &[
                (
                    &claim("exactly: {deviceClassName: a, tolerations: [{key: b}]}"),
                    &claim(
                        "exactly: {deviceClassName: a, allocationMode: ExactCount, count: 1, tolerations: [{key: b, operator: Equal}]}",
                    ),
                ),
                (&claim("exactly: {allocationMode: All}"), &claim("exactly: {allocationMode: All}")),
                (
                    &claim("firstAvailable: [{count: 2}]"),
                    &claim("firstAvailable: [{allocationMode: ExactCount, count: 2}]"),
                ),
            ],
        );
    }

    #[test]
    fn bad_claims_are_refused_with_upstreams_words() {
        let at = |path: &str, said: &str| format!("spec.devices.{path}: {said}");
        let one = "exactly one of `exactly` or `firstAvailable` is required";
        let none_such =
            "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";
        let rows = [
            ("requests[0].name = A", at("requests[0].name", &format!("Invalid value: \"A\": {LABEL}"))),
            ("requests[1].name = gpu", at("requests[1]", "Duplicate value: \"gpu\"")),
            ("requests[0].exactly -", at("requests[0]", &format!("Required value: {one}"))),
            (
                "requests[0].firstAvailable = [{name: a, deviceClassName: a}]",
                at("requests[0]", &format!("Invalid value: null: {one}, but multiple fields are set")),
            ),
            (
                "requests[1].firstAvailable[1].name = big",
                at("requests[1].firstAvailable[1]", "Duplicate value: \"big\""),
            ),
            ("requests[0].exactly.deviceClassName -", at("requests[0].exactly.deviceClassName", "Required value")),
            (
                "requests[0].exactly.count = -1",
                at("requests[0].exactly.count", "Invalid value: -1: must be greater than zero"),
            ),
            (
                "requests[0].exactly = {deviceClassName: a, allocationMode: All, count: 2}",
                at("requests[0].exactly.count", "Invalid value: 2: must not be specified when allocationMode is 'All'"),
            ),
            (
                "requests[0].exactly.allocationMode = Some",
                at(
                    "requests[0].exactly.allocationMode",
                    "Unsupported value: \"Some\": supported values: \"All\", \"ExactCount\"",
                ),
            ),
            ("requests[0].exactly.selectors = [{}]", at("requests[0].exactly.selectors[0].cel", "Required value")),
            (
                "requests[0].exactly.tolerations = [{key: a, operator: Exists, value: b}, {operator: Lt, effect: 'No'}]",
                format!(
                    "{}\n{}\n{}",
                    at(
                        "requests[0].exactly.tolerations[0].value",
                        "Invalid value: \"b\": must be empty for operator `Exists`",
                    ),
                    at(
                        "requests[0].exactly.tolerations[1].operator",
                        "Unsupported value: \"Lt\": supported values: \"Equal\", \"Exists\"",
                    ),
                    at(
                        "requests[0].exactly.tolerations[1].effect",
                        "Unsupported value: \"No\": supported values: \"NoExecute\", \"NoSchedule\", \"None\"",
                    )
                ),
            ),
            (
                "constraints = [{}]",
                at(
                    "constraints[0]",
                    "Required value: exactly one of \"matchAttribute\" or \"distinctAttribute\" is required, but multiple fields are set",
                ),
            ),
            (
                "constraints = [{matchAttribute: numa, requests: [gpu, other]}]",
                format!(
                    "{}\n{}",
                    at("constraints[0].requests[1]", &format!("Invalid value: \"other\": {none_such}")),
                    at(
                        "constraints[0].matchAttribute",
                        "Invalid value: \"numa\": a fully qualified name must be a domain and a name separated by a slash",
                    )
                ),
            ),
            (
                "constraints = [{distinctAttribute: /a/b}, {distinctAttribute: /}]",
                format!(
                    "{}\n{}",
                    at("constraints[1].distinctAttribute", "Invalid value: \"\": the domain must not be empty"),
                    at("constraints[1].distinctAttribute", "Invalid value: \"\": the name must not be empty")
                ),
            ),
            ("config = [{requests: [any/big]}]", at("config[0].opaque", "Required value")),
            (
                "config = [{requests: [any/huge], opaque: {driver: a.io, parameters: {}}}]",
                at("config[0].requests[0]", &format!("Invalid value: \"any/huge\": {none_such}")),
            ),
            (
                "config = [{opaque: {parameters: [1]}}]",
                format!(
                    "{}\n{}",
                    at("config[0].opaque.driver", "Required value"),
                    at(
                        "config[0].opaque.parameters",
                        "Invalid value: \"<value omitted>\": must be a valid JSON object"
                    )
                ),
            ),
        ];
        let rows = rows.map(|(change, said)| (format!("spec.devices.{change}"), said));
        let rows: Vec<(&str, &str)> = rows.iter().map(|(change, said)| (change.as_str(), said.as_str())).collect();
        each_is_refused(GROUP, RESOURCE, GOOD, &rows);
    }

    #[test]
    fn bad_names_and_references_are_refused() {
        each_is_refused(
            GROUP,
            RESOURCE,
            GOOD,
            &[
                (
                    "spec.devices.requests[0].name = a.b",
                    "spec.devices.requests[0].name: Invalid value: \"a.b\": must not contain dots",
                ),
                (
                    "spec.devices.requests[0].exactly.tolerations = [{key: '-', effect: NoSchedule}, {operator: \
                     Equal, value: '-'}]",
                    "spec.devices.requests[0].exactly.tolerations[0].key: Invalid value: \"-\": <name part>
                     spec.devices.requests[0].exactly.tolerations[1].value: Invalid value: \"-\": <label value>",
                ),
                (
                    "spec.devices.requests[1].firstAvailable[0].name -",
                    "spec.devices.requests[1].firstAvailable[0].name: Invalid value: \"\": <label>",
                ),
                (
                    "spec.devices.requests[1].firstAvailable[0].count = -1",
                    "spec.devices.requests[1].firstAvailable[0].count: Invalid value: -1: must be greater than zero",
                ),
                (
                    "spec.devices.requests[1].firstAvailable = []",
                    "spec.devices.requests[1]: Required value: exactly one of `exactly` or `firstAvailable` is \
                     required",
                ),
                (
                    "spec.devices.constraints = [{matchAttribute: a_b/c}]",
                    "spec.devices.constraints[0].matchAttribute: Invalid value: \"a_b\": <subdomain>",
                ),
                (
                    "spec.devices.constraints = [{matchAttribute: a.io/b-c}]",
                    "spec.devices.constraints[0].matchAttribute: Invalid value: \"b-c\": a valid C identifier must \
                     start with alphabetic character or '_', followed by a string of alphanumeric characters or '_' \
                     (e.g. 'my_name',  or 'MY_NAME',  or 'MyName', regex used for validation is \
                     '[A-Za-z_][A-Za-z0-9_]*')",
                ),
                (
                    "spec.devices.constraints = [{matchAttribute: a.io/iiiiiiiiiiiiiiiiiiiiiiiiiiiiiiiii}]",
                    "spec.devices.constraints[0].matchAttribute: Too long: may not be more than 32 bytes",
                ),
                (
                    "spec.devices.constraints = [{matchAttribute: a.io/b, requests: [gpu, gpu]}]",
                    "spec.devices.constraints[0].requests[1]: Duplicate value: \"gpu\"",
                ),
                (
                    "spec.devices.constraints = [{matchAttribute: a.io/b, requests: ['']}]",
                    "spec.devices.constraints[0].requests[0]: Invalid value: \"\": <label>
                     spec.devices.constraints[0].requests[0]: Invalid value: \"\": must be the name of a request in \
                     the claim or the name of a request and a subrequest separated by '/'",
                ),
                (
                    "spec.devices.constraints = [{matchAttribute: a.io/b, requests: [any/big/x]}]",
                    "spec.devices.constraints[0].requests[0]: Invalid value: \"any/big/x\": must be the name of a \
                     request in the claim or the name of a request and a subrequest separated by '/'",
                ),
                (
                    &format!(
                        "spec.devices.config = [{{requests: [gpu], opaque: {{driver: a.io, parameters: {{a: {}}}}}}}]",
                        "p".repeat(10240)
                    ),
                    "spec.devices.config[0].opaque.parameters: Too long: may not be more than 10240 bytes",
                ),
            ],
        );
    }

    const GIVEN: &str = "status.allocation = {devices: {results: [{request: gpu, driver: a.io, pool: p, device: d}]}}";

    #[test]
    fn devices_are_given_once() {
        let given = GOOD.replacen(
            "spec:",
            "status: {allocation: {devices: {results: [{request: gpu, driver: a.io, pool: p, device: d}]}}}, spec:",
            1,
        );
        let reserved = "status.reservedFor = [{resource: pods, name: a, uid: u}]";
        each_change_is_refused(
            GROUP,
            RESOURCE,
            Part::Status,
            GOOD,
            &[
                (GIVEN, ""),
                (reserved, "status.reservedFor: Forbidden: may not be specified when `allocated` is not set"),
                (
                    &format!("{GIVEN}\nstatus.reservedFor = [{{name: a, uid: u}}, {{resource: pods, name: a, uid: u}}]"),
                    "status.reservedFor[0].resource: Required value\nstatus.reservedFor[1]: Duplicate value: \"u\"",
                ),
                (
                    &format!("{GIVEN}\nstatus.devices = [{{driver: a.io, pool: p, device: other}}]"),
                    "status.devices[0]: Invalid value: \"a.io/p/other\": must be an allocated device in the claim",
                ),
                (
                    &format!(
                        "{GIVEN}\nstatus.devices = [{{driver: a.io, pool: p, device: d, networkData: {{ips: [10.0.0.1, 010.0.0.1/8]}}}}]"
                    ),
                    "status.devices[0].networkData.ips[0]: Invalid value: \"10.0.0.1\": must be a valid address in CIDR form, (e.g. \
                     10.9.8.7/24 or 2001:db8::1/64)
                     status.devices[0].networkData.ips[1]: Invalid value: \"010.0.0.1/8\": must be in canonical form (\"10.0.0.1/8\")",
                ),
                (
                    &format!("{GIVEN}\nstatus.allocation.devices.results[0].shareID = x"),
                    "status.allocation.devices.results[0].shareID: Invalid value: \"x\": error validating uid: invalid UUID length: 1",
                ),
                (
                    &format!("{GIVEN}\nstatus.allocation.devices.results[0].bindingConditions = [a, a]"),
                    "status.allocation.devices.results[0].bindingConditions[1]: Duplicate value: \"a\"
                     status.allocation.devices.results[0].bindingFailureConditions: Invalid value: null: bindingFailureConditions are \
                     required to use bindingConditions",
                ),
            ],
        );
        each_change_is_refused(GROUP, RESOURCE, Part::Status, &given, &[(reserved, ""), ("status.allocation -", "")]);
    }

    #[test]
    fn what_is_asked_for_stays() {
        let small = "{apiVersion: resource.k8s.io/v1, kind: ResourceClaim, metadata: {name: a, namespace: b}, spec: {devices: {}}}";
        each_change_is_refused(
            GROUP,
            RESOURCE,
            Part::Main,
            small,
            &[
                (
                    "spec.devices.constraints = [{matchAttribute: a/b}]",
                    r#"spec: Invalid value: {"Devices":{"Requests":null,"Constraints":[{"Requests":null,"MatchAttribute":"a/b","DistinctAttribute":null}],"Config":null}}: field is immutable"#,
                ),
                ("spec -", ""),
            ],
        );
    }

    #[test]
    fn what_was_told_of_devices_goes_with_them() {
        let with = |results: &str, devices: &str| {
            GOOD.replacen(
                "spec:",
                &format!("status: {{allocation: {{devices: {{results: [{results}]}}}}, devices: [{devices}]}}, spec:"),
                1,
            )
        };
        let device = "{driver: a.io, pool: p, device: d}";
        let after = updated(GROUP, RESOURCE, Part::Status, &with(device, device), &with("", device));
        assert!(!yaml(&after).contains("device: d"), "{}", yaml(&after));
        let after = updated(GROUP, RESOURCE, Part::Status, &with("", ""), &with(device, device));
        assert_eq!(yaml(&after).matches("device: d").count(), 2);
    }

    #[test]
    fn rows_tell_how_far_they_are() {
        let with = |status: &str| GOOD.replacen("spec:", &format!("status: {status}, spec:"), 1);
        each_is_shown(
            GROUP,
            RESOURCE,
            &[
                (GOOD, "a | pending | <age>"),
                (&with("{allocation: {}}"), "a | allocated | <age>"),
                (&with("{allocation: {}, reservedFor: [{uid: a}]}"), "a | allocated,reserved | <age>"),
            ],
        );
    }

    #[test]
    fn a_write_of_status_leaves_metadata() {
        each_is_updated_to(GROUP, RESOURCE, Part::Status, GOOD, &[("metadata.labels = {x: yy}", "metadata.labels -")]);
    }
}
