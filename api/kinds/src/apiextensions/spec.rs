//! What a definition's spec may say, in the words and at the places of the form in which it is stored.
//!
//! Source: apiextensions-apiserver `pkg/apis/apiextensions/validation/validation.go`
//! (`validateCustomResourceDefinitionSpec`).

use fairlead_api::field::Error;
use fairlead_api::object::Value;
use fairlead_api::text::quote;

use super::demands::{Demands, REVIEWS};
use super::{parts, schema, structural, walk};
use crate::certificates;
use crate::check::{Cursor, internal, names, webhook};
use crate::strategy::Errors;

const VERSION: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1beta1.CustomResourceDefinitionVersion";
const SCHEMA: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1beta1.JSONSchemaProps";

const WARNING_BYTES_MAX: usize = 256;

/// What the root of a schema may hold when `status` is judged alone, as upstream prints it.
const AT_ROOT: &str = "Description Type Format Title Maximum ExclusiveMaximum Minimum ExclusiveMinimum MaxLength MinLength \
    Pattern MaxItems MinItems UniqueItems MultipleOf Required Items Properties ExternalDocs Example XPreserveUnknownFields \
    XValidations";
const NOT_AT_ROOT: [&str; 19] = [
    "nullable",
    "default",
    "enum",
    "maxProperties",
    "minProperties",
    "allOf",
    "oneOf",
    "anyOf",
    "not",
    "additionalProperties",
    "patternProperties",
    "dependencies",
    "additionalItems",
    "definitions",
    "x-kubernetes-embedded-resource",
    "x-kubernetes-int-or-string",
    "x-kubernetes-list-map-keys",
    "x-kubernetes-list-type",
    "x-kubernetes-map-type",
];

pub(super) fn judge(spec: &Cursor<'_>, demands: Demands, errors: &mut Errors) {
    let (group, scope, versions) = (spec.get("group"), spec.get("scope"), spec.get("versions"));
    let problems = names::dns_subdomain(group.text(), false);
    match group.text() {
        "" => group.required(errors, ""),
        _ if !problems.is_empty() => group.invalid(errors, problems.join(",")),
        text if !text.contains('.') => group.invalid(errors, "should be a domain with at least one dot"),
        _ => {}
    }
    scope.required_one_of(errors, &["Cluster", "Namespaced"]);
    let demands = Demands { structural: is_structural(spec, demands, errors), ..demands };
    let shared = spec.get("subresources");
    let own = versions.items().any(|version| version.has("subresources"));
    for version in versions.items() {
        let (name, subresources) = (version.get("name"), version.get("subresources"));
        label(&name, errors);
        deprecation(&version, errors);
        let has_status = if own { subresources.has("status") } else { shared.has("status") };
        validation(&version.get("schema"), has_status, demands, errors);
        parts::judge(&version, errors);
        let said = "may only be set when `version.schema.openAPIV3Schema` is not included";
        parts::selectable(&version, "schema", said, errors);
    }
    versions_together(spec, &versions, errors);
    let all = spec.get("names");
    for name in ["plural", "singular", "kind", "listKind"] {
        let name = all.get(name);
        if name.text().is_empty() {
            name.required(errors, "");
        }
    }
    names_of(&all, errors);
    let any_status = shared.has("status") || versions.items().any(|version| version.get("subresources").has("status"));
    validation(&spec.get("validation"), any_status, demands, errors);
    parts::judge(spec, errors);
    parts::selectable(spec, "validation", "may only be set when validations.schema is included", errors);
    conversion(spec, demands, errors);
}

/// Complains of schemas that are not there, and tells whether those that are must be structural.
fn is_structural(spec: &Cursor<'_>, demands: Demands, errors: &mut Errors) -> bool {
    let (preserve, validation) = (spec.get("preserveUnknownFields"), spec.get("validation"));
    let prunes = preserve.is_present() && !preserve.truth();
    if !validation.has("openAPIV3Schema") {
        for version in spec.get("versions").items() {
            let schema = version.get("schema");
            let schema = schema.get("openAPIV3Schema");
            match schema.is_absent() {
                true if demands.schemas => schema.required(errors, ""),
                true if prunes && version.get("served").truth() => {
                    schema.required(errors, "because otherwise all fields are pruned");
                }
                _ => {}
            }
        }
    }
    let has = |names: &[&str]| {
        let mut has = |schema: &Value| names.iter().any(|name| schema.at(&[*name]).is_some());
        walk::of_spec(spec.value()).any(|schema| walk::any(schema, &mut has))
    };
    let has_defaults = has(&["default"]);
    if has_defaults && !prunes {
        errors.push(Error::invalid(preserve.path(), true, "must be false in order to use defaults in the schema"));
    }
    let extensions = [
        "x-kubernetes-embedded-resource",
        "x-kubernetes-preserve-unknown-fields",
        "x-kubernetes-int-or-string",
        "x-kubernetes-list-map-keys",
        "x-kubernetes-list-type",
        "x-kubernetes-validations",
    ];
    demands.structural || prunes || has_defaults || has(&extensions)
}

/// Complains unless it can be the name of a service.
fn label(name: &Cursor<'_>, errors: &mut Errors) {
    let problems = names::dns_1035_label(name.text(), false);
    if !problems.is_empty() {
        name.invalid(errors, problems.join(","));
    }
}

/// The same of names that may have capital letters.
fn mixed_label(name: &Cursor<'_>, errors: &mut Errors) {
    let problems = names::dns_1035_label(&name.text().to_lowercase(), false);
    if !problems.is_empty() {
        name.invalid(errors, format!("may have mixed case, but should otherwise match: {}", problems.join(",")));
    }
}

fn deprecation(version: &Cursor<'_>, errors: &mut Errors) {
    let warning = version.get("deprecationWarning");
    if warning.is_absent() {
        return;
    }
    if !version.get("deprecated").truth() {
        return warning.invalid(errors, "can only be set for deprecated versions");
    }
    let text = warning.text();
    if text.len() > WARNING_BYTES_MAX {
        warning.invalid(errors, format!("must be <= {WARNING_BYTES_MAX} characters long"));
    }
    if text.is_empty() {
        warning.invalid(errors, "must not be an empty string");
    }
    // What Go's quotes escape is what it does not print.
    let is_printed =
        |letter: char| matches!(letter, '"' | '\\') || quote(letter.encode_utf8(&mut [0; 4])).contains(letter);
    if let Some((at, _)) = text.char_indices().find(|(_, letter)| !is_printed(*letter)) {
        let said = "must only contain printable UTF-8 characters; non-printable character found at index";
        warning.invalid(errors, format!("{said} {at}"));
    }
}

fn versions_together(spec: &Cursor<'_>, versions: &Cursor<'_>, errors: &mut Errors) {
    let texts: Vec<&str> = versions.items_by("name").map(|(name, _)| name).collect();
    let is_repeated = (1..texts.len()).any(|at| texts[..at].contains(&texts[at]));
    let stored = versions.items().filter(|version| version.get("storage").truth()).count();
    for (is_wrong, said) in [
        (is_repeated, "must contain unique version names"),
        (stored != 1, "must have exactly one version marked as storage version"),
    ] {
        if is_wrong {
            errors.push(Error::invalid(versions.path(), internal::shown(VERSION, versions), said));
        }
    }
    let first = spec.get("version");
    if !first.text().is_empty() {
        label(&first, errors);
    }
}

/// Complains of names that clients could not use.
pub(super) fn names_of(all: &Cursor<'_>, errors: &mut Errors) {
    for (name, rule) in [
        ("plural", label as fn(&Cursor<'_>, &mut Errors)),
        ("singular", label),
        ("kind", mixed_label),
        ("listKind", mixed_label),
    ] {
        let name = all.get(name);
        if !name.text().is_empty() {
            rule(&name, errors);
        }
    }
    all.get("shortNames").items().for_each(|name| label(&name, errors));
    let (kind, list) = (all.get("kind"), all.get("listKind"));
    if !kind.text().is_empty() && kind.text() == list.text() {
        list.invalid(errors, "kind and listKind may not be the same");
    }
    all.get("categories").items().for_each(|name| label(&name, errors));
}

fn validation(validation: &Cursor<'_>, has_status: bool, demands: Demands, errors: &mut Errors) {
    let schema = validation.get("openAPIV3Schema");
    if schema.is_absent() {
        return;
    }
    let before = errors.len();
    if has_status {
        root_with_status(&schema, errors);
    }
    let nullable = schema.get("nullable");
    if nullable.truth() {
        nullable.forbidden(errors, "nullable cannot be true at the root");
    }
    let refusal = structural::refusal(schema.value()).filter(|_| demands.structural);
    if demands.structural && refusal.is_none() {
        structural::judge(&schema, errors);
    }
    schema::judge(&schema, demands.within, errors);
    if let Some(refusal) = refusal.filter(|_| errors.len() == before) {
        errors.push(Error::invalid(schema.path(), "", refusal));
    }
}

/// What the root says is lost when `status` is judged alone, so it may not say much.
fn root_with_status(schema: &Cursor<'_>, errors: &mut Errors) {
    let kind = schema.get("type");
    let is_named = ["id", "$schema", "$ref"].iter().any(|name| schema.has(name));
    if !is_named && !matches!(kind.text(), "" | "object") {
        let said =
            "only \"object\" is allowed as the type at the root of the schema if the status subresource is enabled";
        kind.invalid(errors, said);
    } else if is_named || NOT_AT_ROOT.iter().any(|name| schema.has(name)) {
        let said = format!(
            "only [{AT_ROOT}] fields are allowed at the root of the schema if the status subresource is enabled"
        );
        errors.push(Error::invalid(schema.path(), internal::shown(SCHEMA, schema), said));
    }
}

fn conversion(spec: &Cursor<'_>, demands: Demands, errors: &mut Errors) {
    let (conversion, preserve) = (spec.get("conversion"), spec.get("preserveUnknownFields"));
    let [strategy, client, reviews] =
        ["strategy", "webhookClientConfig", "conversionReviewVersions"].map(|name| conversion.get(name));
    if conversion.is_absent() {
        return;
    }
    if strategy.text() != "None" && preserve.truth() {
        strategy.invalid(errors, "must be None if spec.preserveUnknownFields is true");
    }
    strategy.required_one_of(errors, &["None", "Webhook"]);
    if strategy.text() != "Webhook" {
        for (is_there, field) in [(client.is_present(), &client), (!reviews.is_empty(), &reviews)] {
            if is_there {
                field.forbidden(errors, "should not be set when strategy is not set to Webhook");
            }
        }
        return;
    }
    if client.is_absent() {
        client.required(errors, "required when strategy is set to Webhook");
    } else {
        webhook::client(&client, errors);
        let bundle = client.get("caBundle");
        if let Some(problem) = certificates::root_problem(bundle.text()).filter(|_| demands.certificates) {
            bundle.invalid(errors, problem);
        }
    }
    if reviews.is_empty() {
        return reviews.required(errors, "");
    }
    let mut seen = Vec::new();
    for version in reviews.items() {
        if seen.iter().any(|each| each == version.text()) {
            version.invalid(errors, "duplicate version");
            continue;
        }
        seen.push(version.text().to_owned());
        version.invalid_each(errors, names::dns_1035_label(version.text(), false));
    }
    if demands.reviews && !seen.iter().any(|version| REVIEWS.contains(&version.as_str())) {
        reviews.invalid(errors, format!("must include at least one of {}", REVIEWS.join(", ")));
    }
}
