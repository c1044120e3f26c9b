//! ValidatingAdmissionPolicy and MutatingAdmissionPolicy: rules in CEL for what is written.
//!
//! Does not: read the CEL, see `super::expressions`.
//! Source: k8s.io/kubernetes `pkg/apis/admissionregistration/{v1/defaults.go,validation/validation.go}`,
//! `pkg/registry/admissionregistration/{validating,mutating}admissionpolicy/strategy.go`,
//! `pkg/printers/internalversion/printers.go`.

use std::collections::BTreeSet;

use fairlead_api::field::Error;
use fairlead_api::gvk::GroupVersion;
use fairlead_api::object::Object;

use super::rules;
use crate::check::{Cursor, conditions, domains, internal, names};
use crate::edit;
use crate::generic::{keep_other_part_whole, reset_fields_whole};
use crate::strategy::{Cell, Context, Errors, Finalizers, Generation, Part, Strategy, Writes};

const AUDIT_ANNOTATIONS_MAX: usize = 20;
pub(super) const AUDIT_EXPRESSION_BYTES_MAX: usize = 5 << 10;

/// Words that CEL keeps for itself.
const RESERVED: &str = "true false null in as break const continue else for function if import let loop package namespace return var void while";

#[derive(Debug)]
pub(crate) struct Policy {
    pub(crate) mutates: bool,
}

impl Strategy for Policy {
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
        let spec = object.fields.map_entry("spec");
        edit::fill(spec, "failurePolicy", "Fail");
        if let Some(matches) = edit::map(spec, "matchConstraints") {
            rules::default_matches(matches);
        }
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        keep_other_part_whole(context.part, object, old);
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        self.judge(object, false)
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        if context.part == Part::Status {
            return status(&Cursor::field(object, "status"));
        }
        let (spec, old) = (Cursor::field(object, "spec"), Cursor::field(old, "spec"));
        let same = |name: &str| spec.get(name).value() == old.get(name).value();
        self.judge(object, same("paramKind") && same("matchConditions"))
    }

    fn reset_fields(&self, part: Part) -> &'static [&'static [&'static str]] {
        reset_fields_whole(part)
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let spec = Cursor::field(object, "spec");
        let (of, rules) = (spec.get("paramKind"), spec.get(if self.mutates { "mutations" } else { "validations" }));
        let parameters = match of.is_present() {
            true => format!("{}/{}", of.get("apiVersion").text(), of.get("kind").text()),
            false => "<unset>".to_owned(),
        };
        vec![
            object.name().into(),
            Cell::from(rules.len() as i64),
            parameters.into(),
            Cell::Age(object.creation_timestamp()),
        ]
    }
}

impl Policy {
    fn judge(&self, object: &Object, keep_conditions: bool) -> Errors {
        let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
        let [failure, parameters, matches] =
            ["failurePolicy", "paramKind", "matchConstraints"].map(|name| spec.get(name));
        failure.present_one_of(&mut errors, &["Fail", "Ignore"]);
        if parameters.is_present() {
            parameter_kind(&parameters, &mut errors);
        }
        match matches.is_present() {
            false => matches.required(&mut errors, ""),
            true => {
                rules::matches(&matches, &mut errors);
                let resources = matches.get("resourceRules");
                if resources.is_empty() {
                    resources.required(&mut errors, "");
                }
                if self.mutates {
                    rules::changeable(&matches, &mut errors);
                }
            }
        }
        if !keep_conditions {
            rules::conditions(&spec.get("matchConditions"), &mut errors);
        }
        spec.get("variables").items().for_each(|each| variable(&each, &mut errors));
        match self.mutates {
            true => mutations(&spec, &mut errors),
            false => validations(&spec, object.name(), &mut errors),
        }
        errors
    }
}

fn parameter_kind(of: &Cursor<'_>, errors: &mut Errors) {
    let (version, kind) = (of.get("apiVersion"), of.get("kind"));
    let mut bad = |part: &str, problems: Vec<String>| {
        if !problems.is_empty() {
            errors.push(Error::invalid(version.path(), part, problems.join(",")));
        }
    };
    match GroupVersion::parse(version.text()) {
        _ if version.text().is_empty() => errors.push(Error::required(version.path(), "")),
        Err(problem) => bad(version.text(), vec![problem.to_string()]),
        Ok(parsed) => {
            if !parsed.group.is_empty() {
                bad(&parsed.group, names::dns_subdomain(&parsed.group, false));
            }
            match parsed.version.is_empty() {
                true => bad(version.text(), vec!["version must be specified".to_owned()]),
                false => bad(&parsed.version, names::dns_1035_label(&parsed.version, false)),
            }
        }
    }
    let problems = names::dns_1035_label(&kind.text().to_lowercase(), false);
    match (kind.text(), problems.is_empty()) {
        ("", _) => kind.required(errors, ""),
        (_, true) => {}
        _ => kind.invalid(errors, format!("may have mixed case, but should otherwise match: {}", problems.join(","))),
    }
}

fn variable(variable: &Cursor<'_>, errors: &mut Errors) {
    let (name, expression) = (variable.get("name"), variable.get("expression"));
    if name.text().trim().is_empty() {
        name.required(errors, "name is not specified");
    } else if !domains::identifier_problems(name.text()).is_empty()
        || RESERVED.split(' ').any(|word| word == name.text())
    {
        name.invalid(errors, "must be a valid CEL identifier");
    }
    if expression.text().trim().is_empty() {
        expression.required(errors, "expression is not specified");
    }
}

fn validations(spec: &Cursor<'_>, name: &str, errors: &mut Errors) {
    let (validations, annotations) = (spec.get("validations"), spec.get("auditAnnotations"));
    if validations.is_empty() && annotations.is_empty() {
        for field in [&validations, &annotations] {
            field.required(errors, "validations or auditAnnotations must contain at least one item");
        }
    }
    validations.items().for_each(|each| validation(&each, errors));
    if annotations.len() > AUDIT_ANNOTATIONS_MAX {
        let shown = internal::shown("io.k8s.api.admissionregistration.v1.AuditAnnotation", &annotations);
        let said = format!("must not have more than {AUDIT_ANNOTATIONS_MAX} auditAnnotations");
        errors.push(Error::invalid(annotations.path(), shown, said));
    }
    let mut seen = BTreeSet::new();
    for annotation in annotations.items() {
        let (key, value) = (annotation.get("key"), annotation.get("valueExpression"));
        match name {
            "" => key.invalid(errors, "requires metadata.name be non-empty"),
            name => {
                let whole = format!("{name}/{}", key.text());
                let problems = names::qualified(&whole).into_iter();
                errors.extend(problems.map(|said| Error::invalid(key.path(), whole.as_str(), said)));
            }
        }
        match value.text().trim().len() {
            0 => value.required(errors, "valueExpression is not specified"),
            1..=AUDIT_EXPRESSION_BYTES_MAX => {}
            _ => value.required(errors, format!("must not exceed {AUDIT_EXPRESSION_BYTES_MAX} bytes in length")),
        }
        if !seen.insert(key.text().to_owned()) {
            key.duplicate(errors);
        }
    }
}

fn validation(validation: &Cursor<'_>, errors: &mut Errors) {
    let [expression, teller, message, reason] =
        ["expression", "messageExpression", "message", "reason"].map(|name| validation.get(name));
    let is_blank = |field: &Cursor<'_>| field.text().trim().is_empty();
    if is_blank(&expression) {
        expression.required(errors, "expression is not specified");
    }
    if !teller.text().is_empty() && is_blank(&teller) {
        teller.invalid(errors, "must be non-empty if specified");
    }
    if !message.text().is_empty() && is_blank(&message) {
        message.invalid(errors, "must be non-empty if specified");
    } else if message.text().trim().contains(['\n', '\r']) {
        message.invalid(errors, "must not contain line breaks");
    }
    if reason.is_present() {
        reason.one_of(errors, &["Forbidden", "Invalid", "RequestEntityTooLarge"]);
    }
}

fn mutations(spec: &Cursor<'_>, errors: &mut Errors) {
    let (mutations, again) = (spec.get("mutations"), spec.get("reinvocationPolicy"));
    if mutations.is_empty() {
        mutations.required(errors, "mutations must contain at least one item");
    }
    for mutation in mutations.items() {
        let kind = mutation.get("patchType");
        let (own, other) = match kind.text() {
            "JSONPatch" => ("jsonPatch", "applyConfiguration"),
            "ApplyConfiguration" => ("applyConfiguration", "jsonPatch"),
            _ => {
                kind.required_one_of(errors, &["ApplyConfiguration", "JSONPatch"]);
                continue;
            }
        };
        let (own, stranger) = (mutation.get(own), mutation.get(other));
        let expression = own.get("expression");
        if own.is_absent() {
            own.required(errors, format!("must be specified when patchType is {}", kind.text()));
        } else if expression.text().trim().is_empty() {
            expression.required(errors, "");
        }
        if stranger.is_present() {
            let said = format!("must not be specified when patchType is {}", kind.text());
            errors.push(Error::invalid(stranger.path(), format!("{{{other}}}"), said));
        }
    }
    again.required_one_of(errors, &["IfNeeded", "Never"]);
}

fn status(status: &Cursor<'_>) -> Errors {
    let (checking, mut errors) = (status.get("typeChecking"), Errors::new());
    for warning in checking.get("expressionWarnings").items() {
        let (text, about) = (warning.get("warning"), warning.get("fieldRef"));
        if text.text().is_empty() {
            text.required(&mut errors, "");
        }
        if about.text().trim().is_empty() {
            about.required(&mut errors, "");
        }
    }
    conditions::all(&status.get("conditions"), &mut errors);
    errors
}

#[cfg(test)]
mod tests {
    use crate::check::tables::{each_becomes, each_is_shown};
    use crate::check::testing::{each_change_is_refused, each_is_refused, each_is_updated_to};
    use crate::strategy::Part;

    const GROUP: &str = "admissionregistration.k8s.io";
    const VALIDATING: &str = "{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: a},
        spec: {matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [apps], apiVersions: [v1], resources: [deployments]}]},
               paramKind: {apiVersion: v1, kind: ConfigMap}, validations: [{expression: 'true'}],
               variables: [{name: v, expression: '1'}]}}";
    const MUTATING: &str = "{apiVersion: admissionregistration.k8s.io/v1beta1, kind: MutatingAdmissionPolicy, metadata: {name: a},
        spec: {matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [apps], apiVersions: [v1], resources: [deployments]}]},
               reinvocationPolicy: Never, mutations: [{patchType: JSONPatch, jsonPatch: {expression: '[JSONPatch{op: \"remove\", path: \"/a\"}]'}}]}}";

    #[test]
    fn they_are_strict_and_match_equivalents_unless_they_say_otherwise() {
        let policy = |spec: &str| {
            format!("{{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, spec: {spec}}}")
        };
        let matches = "matchPolicy: Equivalent, namespaceSelector: {}, objectSelector: {}";
        for (given, expected) in [
            ("{}".to_owned(), "{failurePolicy: Fail}".to_owned()),
            (
                "{failurePolicy: Ignore, matchConstraints: {resourceRules: [{}], excludeResourceRules: [{scope: Cluster}]}}".to_owned(),
                format!(
                    "{{failurePolicy: Ignore,
                       matchConstraints: {{resourceRules: [{{scope: '*'}}], excludeResourceRules: [{{scope: Cluster}}], {matches}}}}}"
                ),
            ),
        ] {
            each_becomes(GROUP, "validatingadmissionpolicies", &[(&policy(&given), &policy(&expected))]);
        }
    }

    #[test]
    fn bad_validating_ones_are_refused_with_upstreams_words() {
        let either = "validations or auditAnnotations must contain at least one item";
        let rows: Vec<(&str, String)> = vec![
            (
                "spec.failurePolicy = Try",
                "spec.failurePolicy: Unsupported value: \"Try\": supported values: \"Fail\", \"Ignore\"".to_owned(),
            ),
            ("spec.paramKind.apiVersion -", "spec.paramKind.apiVersion: Required value".to_owned()),
            (
                "spec.paramKind.apiVersion = a/b/c",
                "spec.paramKind.apiVersion: Invalid value: \"a/b/c\": unexpected GroupVersion string: a/b/c".to_owned(),
            ),
            (
                "spec.paramKind.apiVersion = a/",
                "spec.paramKind.apiVersion: Invalid value: \"a/\": version must be specified".to_owned(),
            ),
            ("spec.paramKind.kind -", "spec.paramKind.kind: Required value".to_owned()),
            ("spec.matchConstraints -", "spec.matchConstraints: Required value".to_owned()),
            ("spec.matchConstraints.resourceRules -", "spec.matchConstraints.resourceRules: Required value".to_owned()),
            (
                "spec.matchConstraints.matchPolicy = Fuzzy",
                "spec.matchConstraints.matchPolicy: Unsupported value: \"Fuzzy\": supported values: \"Equivalent\", \"Exact\"".to_owned(),
            ),
            (
                "spec.matchConstraints.resourceRules[0].resourceNames = [a, a, b/c]",
                "spec.matchConstraints.resourceRules[0].resourceNames[1]: Duplicate value: \"a\"
                 spec.matchConstraints.resourceRules[0].resourceNames[2]: Invalid value: \"b/c\": may not contain '/'"
                    .to_owned(),
            ),
            ("spec.variables[0].name = ' '", "spec.variables[0].name: Required value: name is not specified".to_owned()),
            (
                "spec.variables[0].name = in",
                "spec.variables[0].name: Invalid value: \"in\": must be a valid CEL identifier".to_owned(),
            ),
            (
                "spec.variables[0].name = a-b",
                "spec.variables[0].name: Invalid value: \"a-b\": must be a valid CEL identifier".to_owned(),
            ),
            (
                "spec.variables[0].expression -",
                "spec.variables[0].expression: Required value: expression is not specified".to_owned(),
            ),
            (
                "spec.validations = []",
                format!("spec.validations: Required value: {either}\nspec.auditAnnotations: Required value: {either}"),
            ),
            (
                "spec.validations[0].expression -",
                "spec.validations[0].expression: Required value: expression is not specified".to_owned(),
            ),
            (
                "spec.validations[0].message = ' '",
                "spec.validations[0].message: Invalid value: \" \": must be non-empty if specified".to_owned(),
            ),
            (
                "spec.validations[0].message = \"a\\nb\"",
                "spec.validations[0].message: Invalid value: \"a\\nb\": must not contain line breaks".to_owned(),
            ),
            (
                "spec.validations[0].messageExpression = ' '",
                "spec.validations[0].messageExpression: Invalid value: \" \": must be non-empty if specified".to_owned(),
            ),
            (
                "spec.validations[0].reason = Because",
                "spec.validations[0].reason: Unsupported value: \"Because\": supported values: \"Forbidden\", \"Invalid\", \
                 \"RequestEntityTooLarge\""
                    .to_owned(),
            ),
            (
                "spec.auditAnnotations = [{key: k, valueExpression: a}, {key: k}]",
                "spec.auditAnnotations[1].valueExpression: Required value: valueExpression is not specified
                 spec.auditAnnotations[1].key: Duplicate value: \"k\""
                    .to_owned(),
            ),
        ];
        let rows: Vec<(&str, &str)> = rows.iter().map(|(change, said)| (*change, said.as_str())).collect();
        each_is_refused(GROUP, "validatingadmissionpolicies", VALIDATING, &rows);
    }

    #[test]
    fn bad_mutating_ones_are_refused_with_upstreams_words() {
        let patch = "spec.mutations[0]";
        each_is_refused(
            GROUP,
            "mutatingadmissionpolicies",
            MUTATING,
            &[
                ("spec.mutations -", "spec.mutations: Required value: mutations must contain at least one item"),
                (&format!("{patch}.patchType -"), &format!("{patch}.patchType: Required value")),
                (
                    &format!("{patch}.patchType = Merge"),
                    &format!("{patch}.patchType: Unsupported value: \"Merge\": supported values: \"ApplyConfiguration\", \"JSONPatch\""),
                ),
                (
                    &format!("{patch}.patchType = ApplyConfiguration"),
                    &format!(
                        "{patch}.applyConfiguration: Required value: must be specified when patchType is ApplyConfiguration
                         {patch}.jsonPatch: Invalid value: \"{{jsonPatch}}\": must not be specified when patchType is ApplyConfiguration"
                    ),
                ),
                (&format!("{patch}.jsonPatch = {{}}"), &format!("{patch}.jsonPatch.expression: Required value")),
                ("spec.reinvocationPolicy -", "spec.reinvocationPolicy: Required value"),
                (
                    "spec.matchConstraints.resourceRules[0].operations = [DELETE]",
                    "spec.matchConstraints.resourceRules.operations: Unsupported value: \"DELETE\": supported values: \"*\", \
                     \"CONNECT\", \"CREATE\", \"UPDATE\"",
                ),
                (
                    "spec -",
                    "spec.matchConstraints: Required value
                     spec.mutations: Required value: mutations must contain at least one item
                     spec.reinvocationPolicy: Required value",
                ),
                (
                    "spec.failurePolicy = ''",
                    "spec.failurePolicy: Unsupported value: \"\": supported values: \"Fail\", \"Ignore\"",
                ),
                (
                    "spec.paramKind = {}",
                    "spec.paramKind.apiVersion: Required value
                     spec.paramKind.kind: Required value",
                ),
                (
                    "spec.paramKind = {apiVersion: v1/, kind: 'a b'}",
                    "spec.paramKind.apiVersion: Invalid value: \"v1/\": version must be specified
                     spec.paramKind.kind: Invalid value: \"a b\": may have mixed case, but should otherwise match: \
                     <1035 label>",
                ),
                (
                    "spec.paramKind = {apiVersion: A/V, kind: K}",
                    "spec.paramKind.apiVersion: Invalid value: \"A\": <subdomain>
                     spec.paramKind.apiVersion: Invalid value: \"V\": <1035 label>",
                ),
                (
                    "spec.paramKind = {apiVersion: a/b/c, kind: K}",
                    "spec.paramKind.apiVersion: Invalid value: \"a/b/c\": unexpected GroupVersion string: a/b/c",
                ),
                ("spec.matchConstraints = {}", "spec.matchConstraints.resourceRules: Required value"),
                (
                    "spec.matchConstraints.matchPolicy = Fuzzy",
                    "spec.matchConstraints.matchPolicy: Unsupported value: \"Fuzzy\": supported values: \
                     \"Equivalent\", \"Exact\"",
                ),
                (
                    "spec.matchConstraints.resourceRules[0].operations = [PATCH]",
                    "spec.matchConstraints.resourceRules[0].operations[0]: Unsupported value: \"PATCH\": supported \
                     values: \"*\", \"CONNECT\", \"CREATE\", \"DELETE\", \"UPDATE\"
                     spec.matchConstraints.resourceRules.operations: Unsupported value: \"PATCH\": supported \
                     values: \"*\", \"CONNECT\", \"CREATE\", \"UPDATE\"",
                ),
                (
                    "spec.matchConstraints.resourceRules[0].resources = [a, '*/*']",
                    "spec.matchConstraints.resourceRules[0].resources: Invalid value: [\"a\",\"*/*\"]: if '*/*' is \
                     present, must not specify other resources",
                ),
                (
                    "spec.matchConstraints.resourceRules[0].resourceNames = [a, a]",
                    "spec.matchConstraints.resourceRules[0].resourceNames[1]: Duplicate value: \"a\"",
                ),
                (
                    "spec.matchConditions = [{name: a, expression: 'true'}, {name: a, expression: 'true'}]",
                    "spec.matchConditions[1].name: Duplicate value: \"a\"",
                ),
                (
                    "spec.matchConditions = [{name: a b, expression: ' '}]",
                    "spec.matchConditions[0].expression: Required value
                     spec.matchConditions[0].name: Invalid value: \"a b\": <name part>",
                ),
                (
                    "spec.matchConditions = [{}]",
                    "spec.matchConditions[0].expression: Required value
                     spec.matchConditions[0].name: Required value",
                ),
                (
                    "spec.variables = [{name: 1a, expression: ' '}]",
                    "spec.variables[0].name: Invalid value: \"1a\": must be a valid CEL identifier
                     spec.variables[0].expression: Required value: expression is not specified",
                ),
                (
                    "spec.variables = [{name: while, expression: '1'}]",
                    "spec.variables[0].name: Invalid value: \"while\": must be a valid CEL identifier",
                ),
                (
                    "spec.mutations[0] = {patchType: JSONPatch}",
                    "spec.mutations[0].jsonPatch: Required value: must be specified when patchType is JSONPatch",
                ),
                (
                    "spec.mutations[0] = {patchType: ApplyConfiguration, applyConfiguration: {expression: ' '}}",
                    "spec.mutations[0].applyConfiguration.expression: Required value",
                ),
                (
                    "spec.mutations[0].applyConfiguration = {expression: 'Object{}'}",
                    "spec.mutations[0].applyConfiguration: Invalid value: \"{applyConfiguration}\": must not be \
                     specified when patchType is JSONPatch",
                ),
                (
                    "spec.reinvocationPolicy = Always",
                    "spec.reinvocationPolicy: Unsupported value: \"Always\": supported values: \"IfNeeded\", \
                     \"Never\"",
                ),
            ],
        );
    }

    #[test]
    fn their_status_tells_what_type_checks_found() {
        each_change_is_refused(
            GROUP,
            "validatingadmissionpolicies",
            Part::Status,
            VALIDATING,
            &[(
                "status.typeChecking.expressionWarnings = [{fieldRef: a}, {warning: w}]",
                "status.typeChecking.expressionWarnings[0].warning: Required value
                 status.typeChecking.expressionWarnings[1].fieldRef: Required value",
            )],
        );
    }

    #[test]
    fn rows_tell_rules_and_parameters() {
        each_is_shown(GROUP, "validatingadmissionpolicies", &[(VALIDATING, "a | 1 | v1/ConfigMap | <age>")]);
        each_is_shown(GROUP, "mutatingadmissionpolicies", &[(MUTATING, "a | 1 | <unset> | <age>")]);
    }

    #[test]
    fn a_write_of_status_leaves_metadata() {
        each_is_updated_to(
            GROUP,
            "validatingadmissionpolicies",
            Part::Status,
            VALIDATING,
            &[("metadata.labels = {x: yy}", "metadata.labels -")],
        );
    }
}
