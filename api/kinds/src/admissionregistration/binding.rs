//! Bindings of admission policies: where a policy holds, with what parameters, and what a violation leads to.
//!
//! Source: k8s.io/kubernetes `pkg/apis/admissionregistration/{v1/defaults.go,validation/validation.go}`,
//! `pkg/registry/admissionregistration/{validating,mutating}admissionpolicybinding/strategy.go`,
//! `pkg/printers/internalversion/printers.go`.

use std::collections::BTreeSet;

use fairlead_api::object::Object;

use super::rules;
use crate::check::{Cursor, names, selector};
use crate::edit;
use crate::strategy::{Cell, Context, Errors, Finalizers, Generation, Strategy, Writes};

#[derive(Debug)]
pub(crate) struct Binding {
    pub(crate) mutates: bool,
}

impl Strategy for Binding {
    fn writes(&self) -> Writes {
        Writes::CONDITIONAL
    }

    fn finalizers(&self) -> Finalizers {
        Finalizers::Any
    }

    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn default(&self, object: &mut Object) {
        let spec = edit::map(&mut object.fields, "spec");
        if let Some(matches) = spec.and_then(|spec| edit::map(spec, "matchResources")) {
            rules::default_matches(matches);
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
        let [policy, parameters, matches] = ["policyName", "paramRef", "matchResources"].map(|name| spec.get(name));
        match policy.text() {
            "" => policy.required(&mut errors, ""),
            text => policy.invalid_each(&mut errors, names::dns_subdomain(text, false)),
        }
        if parameters.is_present() {
            parameter(&parameters, &mut errors);
        }
        if matches.is_present() {
            rules::matches(&matches, &mut errors);
        }
        match self.mutates {
            true => rules::changeable(&matches, &mut errors),
            false => actions(&spec.get("validationActions"), &mut errors),
        }
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let spec = Cursor::field(object, "spec");
        vec![
            object.name().into(),
            spec.get("policyName").text().into(),
            rules::parameters(&spec.get("paramRef")).into(),
            Cell::Age(object.creation_timestamp()),
        ]
    }
}

fn parameter(reference: &Cursor<'_>, errors: &mut Errors) {
    let [name, labels, missing] = ["name", "selector", "parameterNotFoundAction"].map(|field| reference.get(field));
    let (has_name, has_labels) = (!name.text().is_empty(), labels.is_present());
    if has_name {
        name.invalid_each(errors, names::path_segment(name.text(), false));
    }
    if has_name && has_labels {
        name.forbidden(errors, "name and selector are mutually exclusive");
    }
    selector::valid(&labels, false, errors);
    if has_name && has_labels {
        labels.forbidden(errors, "name and selector are mutually exclusive");
    }
    if !has_name && !has_labels {
        reference.required(errors, "one of name or selector must be specified");
    }
    missing.required_one_of(errors, &["Deny", "Allow"]);
}

fn actions(actions: &Cursor<'_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for action in actions.items() {
        action.one_of(errors, &["Audit", "Deny", "Warn"]);
        if !seen.insert(action.text().to_owned()) {
            action.duplicate(errors);
        }
    }
    if seen.contains("Deny") && seen.contains("Warn") {
        let said = "must not contain both Deny and Warn (repeating the same validation failure information in the API response and \
            headers serves no purpose)";
        actions.invalid(errors, said);
    }
    if seen.is_empty() {
        actions.required(errors, "at least one validation action is required");
    }
}

#[cfg(test)]
mod tests {
    use crate::check::tables::{each_becomes, each_is_shown};
    use crate::check::testing::each_is_refused;

    const GROUP: &str = "admissionregistration.k8s.io";
    const GOOD: &str =
        "{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: a},
        spec: {policyName: p, paramRef: {name: na, parameterNotFoundAction: Deny}, validationActions: [Deny]}}";

    #[test]
    fn what_they_match_is_filled_in() {
        let binding = |spec: &str| {
            format!(
                "{{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, spec: {spec}}}"
            )
        };
        let matches = "{matchPolicy: Equivalent, namespaceSelector: {}, objectSelector: {}}";
        each_becomes(
            GROUP,
            "validatingadmissionpolicybindings",
            &[
                (&binding("{matchResources: {}}"), &binding(&format!("{{matchResources: {matches}}}"))),
                (&binding("{policyName: p}"), &binding("{policyName: p}")),
            ],
        );
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let shared = [
            ("spec.policyName -", "spec.policyName: Required value"),
            (
                "spec.paramRef.selector = {}",
                "spec.paramRef.name: Forbidden: name and selector are mutually exclusive
                 spec.paramRef.selector: Forbidden: name and selector are mutually exclusive",
            ),
            ("spec.paramRef.name -", "spec.paramRef: Required value: one of name or selector must be specified"),
            ("spec.paramRef.name = a/b", "spec.paramRef.name: Invalid value: \"a/b\": may not contain '/'"),
            ("spec.paramRef.parameterNotFoundAction -", "spec.paramRef.parameterNotFoundAction: Required value"),
            (
                "spec.paramRef.parameterNotFoundAction = Ask",
                "spec.paramRef.parameterNotFoundAction: Unsupported value: \"Ask\": supported values: \"Deny\", \"Allow\"",
            ),
            (
                "spec.matchResources = {resourceRules: [{apiGroups: ['*'], apiVersions: ['*'], resources: ['*']}]}",
                "spec.matchResources.resourceRules[0].operations: Required value",
            ),
            ("spec.policyName = A", "spec.policyName: Invalid value: \"A\": <subdomain>"),
            (
                "spec.paramRef = {}",
                "spec.paramRef: Required value: one of name or selector must be specified
                 spec.paramRef.parameterNotFoundAction: Required value",
            ),
            ("spec.paramRef.name = ..", "spec.paramRef.name: Invalid value: \"..\": may not be '..'"),
            (
                "spec.paramRef = {selector: {matchExpressions: [{key: a, operator: In}]}, parameterNotFoundAction: \
                 Allow}",
                "spec.paramRef.selector.matchExpressions[0].values: Required value: must be specified when \
                 `operator` is 'In' or 'NotIn'",
            ),
            (
                "spec.matchResources = {matchPolicy: ''}",
                "spec.matchResources.matchPolicy: Unsupported value: \"\": supported values: \"Equivalent\", \
                 \"Exact\"",
            ),
            (
                "spec.matchResources = {namespaceSelector: {matchLabels: {a: '-'}}, objectSelector: \
                 {matchExpressions: [{key: b, operator: Is}]}}",
                "spec.matchResources.namespaceSelector.matchLabels: Invalid value: \"-\": <label value>
                 spec.matchResources.objectSelector.matchExpressions[0].operator: Invalid value: \"Is\": not a \
                 valid selector operator",
            ),
            (
                "spec.matchResources.resourceRules = [{}]",
                "spec.matchResources.resourceRules[0].operations: Required value
                 spec.matchResources.resourceRules[0].apiGroups: Required value
                 spec.matchResources.resourceRules[0].apiVersions: Required value
                 spec.matchResources.resourceRules[0].resources: Required value",
            ),
            (
                "spec.matchResources.resourceRules = [{operations: [CREATE], apiGroups: [a], apiVersions: [v1], \
                 resources: [a], scope: Global}]",
                "spec.matchResources.resourceRules[0].scope: Unsupported value: \"Global\": supported values: \
                 \"*\", \"Cluster\", \"Namespaced\"",
            ),
            (
                "spec.matchResources.resourceRules = [{operations: [CREATE], apiGroups: [a], apiVersions: [''], \
                 resources: ['']}]",
                "spec.matchResources.resourceRules[0].apiVersions[0]: Required value
                 spec.matchResources.resourceRules[0].resources[0]: Required value",
            ),
            (
                "spec.matchResources.resourceRules = [{operations: ['*', CREATE], apiGroups: ['*', a], apiVersions: \
                 ['*', v1], resources: ['*', pods]}]",
                "spec.matchResources.resourceRules[0].operations: Invalid value: [\"*\",\"CREATE\"]: if '*' is \
                 present, must not specify other operations
                 spec.matchResources.resourceRules[0].apiGroups: Invalid value: [\"*\",\"a\"]: if '*' is present, \
                 must not specify other API groups
                 spec.matchResources.resourceRules[0].apiVersions: Invalid value: [\"*\",\"v1\"]: if '*' is \
                 present, must not specify other API versions
                 spec.matchResources.resourceRules[0].resources: Invalid value: [\"*\",\"pods\"]: if '*' is \
                 present, must not specify other resources without subresources",
            ),
            (
                "spec.matchResources.resourceRules = [{operations: ['*'], apiGroups: ['*'], apiVersions: ['*'], \
                 resources: ['*/*', pods]}]",
                "spec.matchResources.resourceRules[0].resources: Invalid value: [\"*/*\",\"pods\"]: if '*/*' is \
                 present, must not specify other resources",
            ),
            (
                "spec.matchResources.resourceRules = [{operations: ['*'], apiGroups: ['*'], apiVersions: ['*'], \
                 resources: ['pods/*', pods/status]}]",
                "spec.matchResources.resourceRules[0].resources[1]: Invalid value: \"pods/status\": if 'pods/*' is \
                 present, must not specify pods/status",
            ),
            (
                "spec.matchResources.resourceRules = [{operations: ['*'], apiGroups: ['*'], apiVersions: ['*'], \
                 resources: ['*/status', pods/status]}]",
                "spec.matchResources.resourceRules[0].resources[1]: Invalid value: \"pods/status\": if '*/status' \
                 is present, must not specify pods/status",
            ),
            (
                "spec.matchResources.excludeResourceRules = [{operations: [CREATE], apiGroups: [a], apiVersions: \
                 [v1], resources: [a], resourceNames: [b, b, c/d]}]",
                "spec.matchResources.excludeResourceRules[0].resourceNames[1]: Duplicate value: \"b\"
                 spec.matchResources.excludeResourceRules[0].resourceNames[2]: Invalid value: \"c/d\": may not \
                 contain '/'",
            ),
            ("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
        ];
        let mutating = GOOD.replace("Validating", "Mutating").replace(", validationActions: [Deny]", "");
        each_is_refused(GROUP, "mutatingadmissionpolicybindings", &mutating, &shared);
        each_is_refused(GROUP, "validatingadmissionpolicybindings", GOOD, &shared);
        each_is_refused(
            GROUP,
            "validatingadmissionpolicybindings",
            GOOD,
            &[
                (
                    "spec.validationActions = []",
                    "spec.validationActions: Required value: at least one validation action is required",
                ),
                (
                    "spec.validationActions = [Deny, Shout]",
                    "spec.validationActions[1]: Unsupported value: \"Shout\": supported values: \"Audit\", \"Deny\", \"Warn\"",
                ),
                ("spec.validationActions = [Deny, Deny]", "spec.validationActions[1]: Duplicate value: \"Deny\""),
                (
                    "spec.validationActions = [Deny, Warn]",
                    "spec.validationActions: Invalid value: [\"Deny\",\"Warn\"]: must not contain both Deny and Warn (repeating the same \
                     validation failure information in the API response and headers serves no purpose)",
                ),
                (
                    "spec -",
                    "spec.policyName: Required value
                     spec.validationActions: Required value: at least one validation action is required",
                ),
                (
                    "spec.validationActions = [Warn, Audit, Warn, Deny]",
                    "spec.validationActions[2]: Duplicate value: \"Warn\"
                     spec.validationActions: Invalid value: [\"Warn\",\"Audit\",\"Warn\",\"Deny\"]: must not \
                     contain both Deny and Warn (repeating the same validation failure information in the API \
                     response and headers serves no purpose)",
                ),
            ],
        );
    }

    #[test]
    fn rows_tell_policy_and_parameters() {
        let with = |reference: &str| GOOD.replace("name: na,", reference);
        each_is_shown(
            GROUP,
            "validatingadmissionpolicybindings",
            &[
                (GOOD, "a | p | */na | <age>"),
                (&with("name: na, namespace: ns,"), "a | p | ns/na | <age>"),
                (
                    &with(
                        "selector: {matchLabels: {a: b}, matchExpressions: [{key: k, operator: In, values: [c, d]}]},",
                    ),
                    "a | p | &LabelSelector{MatchLabels:map[string]string{a: b,},MatchExpressions:[]LabelSelectorRequirement{\
                     LabelSelectorRequirement{Key:k,Operator:In,Values:[c d],},},} | <age>",
                ),
                (
                    "{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: a}}",
                    "a |  | <unset> | <age>",
                ),
            ],
        );
    }
}
