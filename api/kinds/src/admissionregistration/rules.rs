//! Rules that say which requests a webhook or policy is about.
//!
//! Source: k8s.io/kubernetes `pkg/apis/admissionregistration/{v1/defaults.go,validation/validation.go}`.

use std::collections::BTreeSet;

use fairlead_api::object::{Map, Value};

use crate::check::{Cursor, names, selector};
use crate::edit;
use crate::rule_table::Problem::{Invalid, Required};
use crate::rule_table::{all_alone, report};
use crate::strategy::Errors;

const OPERATIONS: [&str; 5] = ["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
const MATCH_CONDITIONS_MAX: usize = 64;

/// Rules speak of everything, wherever it lives, unless they say otherwise.
pub(super) fn default_scopes(of: &mut Map, rules: &str) {
    of.maps_mut(rules).for_each(|rule| edit::fill(rule, "scope", "*"));
}

/// What a webhook or a policy matches unless it says otherwise.
pub(super) fn default_selection(of: &mut Map) {
    edit::fill(of, "matchPolicy", "Equivalent");
    edit::fill(of, "namespaceSelector", Map::new());
    edit::fill(of, "objectSelector", Map::new());
}

/// The same for `matchConstraints` and `matchResources`.
pub(super) fn default_matches(of: &mut Map) {
    default_selection(of);
    default_scopes(of, "resourceRules");
    default_scopes(of, "excludeResourceRules");
}

pub(super) fn rule(rule: &Cursor<'_>, errors: &mut Errors) {
    let [operations, groups, versions, resources, scope] =
        ["operations", "apiGroups", "apiVersions", "resources", "scope"].map(|name| rule.get(name));
    if operations.is_empty() {
        operations.required(errors, "");
    }
    all_alone(&operations, "operations", errors);
    operations.items().for_each(|operation| operation.one_of(errors, &OPERATIONS));
    if groups.is_empty() {
        groups.required(errors, "");
    }
    all_alone(&groups, "API groups", errors);
    if versions.is_empty() {
        versions.required(errors, "");
    }
    all_alone(&versions, "API versions", errors);
    versions.items().filter(|version| version.text().is_empty()).for_each(|version| version.required(errors, ""));
    of_resources(&resources, errors);
    if scope.is_present() {
        scope.one_of(errors, &["*", "Cluster", "Namespaced"]);
    }
}

/// An entry must not be covered by a wildcard in the same list.
fn of_resources(resources: &Cursor<'_>, errors: &mut Errors) {
    let entries: Vec<&str> = resources.texts().collect();
    let mut earlier = BTreeSet::new();
    for (entry, text) in resources.items().zip(&entries) {
        let wildcards = text.split_once('/').map(|(resource, sub)| [format!("{resource}/*"), format!("*/{sub}")]);
        let covering = wildcards.iter().flatten().filter(|wildcard| earlier.contains(wildcard.as_str()));
        entry.invalid_each(
            errors,
            covering.map(|wildcard| format!("if '{wildcard}' is present, must not specify {text}")),
        );
        report(errors, &[(text.is_empty(), &entry, Required(""))]);
        earlier.insert(*text);
    }
    // kube-apiserver accepts `[pods, *]` and rejects `[*, pods]`: only the last entry without a subresource counts.
    let last_plain = entries.iter().rfind(|text| !text.is_empty() && !text.contains('/'));
    let rules = [
        (entries.is_empty(), resources, Required("")),
        (
            entries.len() > 1 && entries.contains(&"*/*"),
            resources,
            Invalid("if '*/*' is present, must not specify other resources"),
        ),
        (
            entries.contains(&"*") && last_plain != Some(&"*"),
            resources,
            Invalid("if '*' is present, must not specify other resources without subresources"),
        ),
    ];
    report(errors, &rules);
}

/// `matchConstraints` of a policy, `matchResources` of a binding.
pub(super) fn matches(matches: &Cursor<'_>, errors: &mut Errors) {
    let policy = matches.get("matchPolicy");
    policy.present_one_of(errors, &["Equivalent", "Exact"]);
    for name in ["namespaceSelector", "objectSelector"] {
        let labels = matches.get(name);
        match labels.is_present() {
            true => selector::valid(&labels, false, errors),
            false => labels.required(errors, ""),
        }
    }
    for name in ["resourceRules", "excludeResourceRules"] {
        for each in matches.get(name).items() {
            let mut seen = BTreeSet::new();
            for object in each.get("resourceNames").items() {
                object.invalid_each(errors, names::path_segment(object.text(), false));
                if !seen.insert(object.text().to_owned()) {
                    object.duplicate(errors);
                }
            }
            rule(&each, errors);
        }
    }
}

/// Only what comes in can be changed. The complaint names the list and never the rule.
pub(super) fn changeable(matches: &Cursor<'_>, errors: &mut Errors) {
    for each in matches.get("resourceRules").items() {
        for operation in each.get("operations").items() {
            if !matches!(operation.text(), "*" | "CREATE" | "UPDATE" | "CONNECT") {
                let path = matches.path().child("resourceRules").child("operations");
                let supported = ["*", "CONNECT", "CREATE", "UPDATE"];
                errors.push(fairlead_api::field::Error::not_supported(&path, operation.text(), &supported));
            }
        }
    }
}

/// Conditions in CEL that a request must meet; what they say is compiled elsewhere (`super::expressions`).
pub(super) fn conditions(conditions: &Cursor<'_>, errors: &mut Errors) {
    if conditions.len() > MATCH_CONDITIONS_MAX {
        errors.push(fairlead_api::field::Error::too_many(conditions.path(), conditions.len(), MATCH_CONDITIONS_MAX));
    }
    let mut seen = BTreeSet::new();
    for condition in conditions.items() {
        let (expression, name) = (condition.get("expression"), condition.get("name"));
        if expression.text().trim().is_empty() {
            expression.required(errors, "");
        }
        match name.text() {
            "" => name.required(errors, ""),
            text => {
                name.invalid_each(errors, names::qualified(text));
                if !seen.insert(text.to_owned()) {
                    name.duplicate(errors);
                }
            }
        }
    }
}

/// How tables show which objects parameterise a policy.
pub(super) fn parameters(reference: &Cursor<'_>) -> String {
    let [name, namespace, selector] = ["name", "namespace", "selector"].map(|field| reference.get(field));
    match (name.text(), namespace.text()) {
        ("", _) if selector.is_present() => as_go(&selector),
        ("", _) => "<unset>".to_owned(),
        // Whether the parameter lives in a namespace is not known here.
        (name, "") => format!("*/{name}"),
        (name, namespace) => format!("{namespace}/{name}"),
    }
}

/// A label selector as its Go struct prints itself.
fn as_go(selector: &Cursor<'_>) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let labels: String =
        selector.get("matchLabels").entries().map(|(key, value)| format!("{key}: {},", value.text())).collect();
    let requirements: String = selector
        .get("matchExpressions")
        .items()
        .map(|each| {
            let values: Vec<String> = each.get("values").items().map(|value| text(value.value())).collect();
            let (key, operator) = (each.get("key"), each.get("operator"));
            format!(
                "LabelSelectorRequirement{{Key:{},Operator:{},Values:[{}],}},",
                key.text(),
                operator.text(),
                values.join(" ")
            )
        })
        .collect();
    format!(
        "&LabelSelector{{MatchLabels:map[string]string{{{labels}}},MatchExpressions:[]LabelSelectorRequirement{{{requirements}}},}}"
    )
}
