//! Node selectors: of pods, persistent volumes and whatever else belongs to some nodes only.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidateNodeSelector`), `pkg/api/node/util.go`.

use fairlead_api::object::Value;

use crate::check::{Cursor, names, selector};
use crate::strategy::Errors;

/// Complains about a selector that is there. `takes_bad_values`: values need not be those of a label.
pub(crate) fn valid(selector: &Cursor<'_>, takes_bad_values: bool, errors: &mut Errors) {
    let terms = selector.get("nodeSelectorTerms");
    if terms.is_empty() {
        terms.required(errors, "must have at least one node selector term");
    }
    terms.items().for_each(|each| term(&each, takes_bad_values, errors));
}

/// Whether a selector has values that are none of a label, as old objects may.
pub(crate) fn has_bad_value(selector: &Value) -> bool {
    let terms = selector.at(&["nodeSelectorTerms"]).and_then(Value::as_list).unwrap_or_default();
    terms.iter().any(|term| selector::has_bad_value(Some(term)))
}

/// Complains about one term.
pub(crate) fn term(term: &Cursor<'_>, takes_bad_values: bool, errors: &mut Errors) {
    for requirement in term.get("matchExpressions").items() {
        expression(&requirement, takes_bad_values, errors);
    }
    for requirement in term.get("matchFields").items() {
        field(&requirement, errors);
    }
}

fn expression(requirement: &Cursor<'_>, takes_bad_values: bool, errors: &mut Errors) {
    let (operator, values) = (requirement.get("operator"), requirement.get("values"));
    match (operator.text(), values.len()) {
        ("In" | "NotIn", 0) => values.required(errors, "must be specified when `operator` is 'In' or 'NotIn'"),
        ("Exists" | "DoesNotExist", 1..) => {
            values.forbidden(errors, "may not be specified when `operator` is 'Exists' or 'DoesNotExist'");
        }
        ("Gt" | "Lt", 0 | 2..) => {
            values.required(errors, "must be specified single value when `operator` is 'Lt' or 'Gt'");
        }
        ("In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt", _) => {}
        _ => operator.invalid(errors, "not a valid selector operator"),
    }
    selector::label_name(&requirement.get("key"), errors);
    if !takes_bad_values {
        values.items().for_each(|value| value.invalid_each(errors, names::label_value(value.text())));
    }
}

fn field(requirement: &Cursor<'_>, errors: &mut Errors) {
    let (operator, key, values) = (requirement.get("operator"), requirement.get("key"), requirement.get("values"));
    match operator.text() {
        "In" | "NotIn" if values.len() == 1 => {}
        "In" | "NotIn" => {
            let said = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
            values.required(errors, said);
        }
        _ => operator.invalid(errors, "not a valid selector operator"),
    }
    match key.text() {
        "metadata.name" => {
            values.items().for_each(|value| value.invalid_each(errors, names::dns_subdomain(value.text(), false)));
        }
        _ => key.invalid(errors, "not a valid field selector key"),
    }
}

/// What to tell who uses a label of nodes that is on its way out.
pub(crate) fn deprecated_label(key: &str) -> Option<&'static str> {
    Some(match key {
        "beta.kubernetes.io/arch" => r#"deprecated since v1.14; use "kubernetes.io/arch" instead"#,
        "beta.kubernetes.io/os" => r#"deprecated since v1.14; use "kubernetes.io/os" instead"#,
        "failure-domain.beta.kubernetes.io/region" => {
            r#"deprecated since v1.17; use "topology.kubernetes.io/region" instead"#
        }
        "failure-domain.beta.kubernetes.io/zone" => {
            r#"deprecated since v1.17; use "topology.kubernetes.io/zone" instead"#
        }
        "beta.kubernetes.io/instance-type" => {
            r#"deprecated since v1.17; use "node.kubernetes.io/instance-type" instead"#
        }
        "app.kubernetes.io/created-by" => "deprecated since v1.19",
        "scheduler.alpha.kubernetes.io/preferAvoidPods" => "deprecated since v1.22; use Taints and Tolerations instead",
        "node-role.kubernetes.io/master" => r#"use "node-role.kubernetes.io/control-plane" instead"#,
        _ => return None,
    })
}

/// Warnings about one term; `judges_values` where bad ones are taken and only warned of.
pub(crate) fn warnings(term: &Cursor<'_>, judges_values: bool, warnings: &mut Vec<String>) {
    for requirement in term.get("matchExpressions").items() {
        let (key, values) = (requirement.get("key"), requirement.get("values"));
        if let Some(said) = deprecated_label(key.text()) {
            warnings.push(format!("{}: {} is {said}", key.path(), key.text()));
        }
        for value in values.items().filter(|_| judges_values) {
            let said = names::label_value(value.text());
            warnings.extend(said.iter().map(|said| format!("{}: {} is invalid, {said}", value.path(), value.text())));
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::json;

    use super::*;

    #[test]
    fn terms_are_judged_in_upstreams_words() {
        for (term, said) in [
            (r#"{"matchExpressions":[{"key":"a","operator":"Gt","values":["1"]}]}"#, ""),
            (r#"{"matchFields":[{"key":"metadata.name","operator":"In","values":["n"]}]}"#, ""),
            (
                r#"{"matchExpressions":[{"key":"a","operator":"Lt"}]}"#,
                "s.nodeSelectorTerms[0].matchExpressions[0].values: Required value: must be specified single value when \
                 `operator` is 'Lt' or 'Gt'",
            ),
            (
                r#"{"matchFields":[{"key":"spec.x","operator":"Exists"}]}"#,
                "s.nodeSelectorTerms[0].matchFields[0].operator: Invalid value: \"Exists\": not a valid selector operator\n\
                 s.nodeSelectorTerms[0].matchFields[0].key: Invalid value: \"spec.x\": not a valid field selector key",
            ),
        ] {
            let selector = format!(r#"{{"nodeSelectorTerms":[{term}]}}"#);
            let (mut errors, value) = (Errors::new(), json::decode_value(selector.as_bytes()).unwrap());
            valid(&Cursor::new("s", value), false, &mut errors);
            assert_eq!(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"), said);
        }
    }
}
