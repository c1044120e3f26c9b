//! MutatingWebhookConfiguration and ValidatingWebhookConfiguration: servers that are asked about requests.
//!
//! What was stored before a rule was made may stay as it is.
//! Source: k8s.io/kubernetes `pkg/apis/admissionregistration/{v1/defaults.go,validation/validation.go}`,
//! `pkg/registry/admissionregistration/{mutating,validating}webhookconfiguration/strategy.go`.

use std::collections::BTreeSet;

use fairlead_api::object::Object;

use super::rules;
use crate::check::{Cursor, domains, names, selector, webhook};
use crate::edit;
use crate::strategy::{Cell, Context, Errors, Finalizers, Generation, Strategy, Writes};

const SECONDS: i64 = 10;
const PORT: i64 = 443;
/// Versions of AdmissionReview that this server speaks.
const REVIEWS: [&str; 2] = ["v1", "v1beta1"];
const NO_SIDE_EFFECTS: [&str; 2] = ["None", "NoneOnDryRun"];
const SIDE_EFFECTS: [&str; 4] = ["None", "NoneOnDryRun", "Some", "Unknown"];

#[derive(Debug)]
pub(crate) struct Webhooks {
    pub(crate) mutate: bool,
}

/// What a change may leave as it is.
#[derive(Clone, Copy, Default)]
struct Kept {
    conditions: bool,
    side_effects: bool,
    reviews: bool,
    names: bool,
    labels: bool,
}

impl Strategy for Webhooks {
    fn writes(&self) -> Writes {
        Writes::CONDITIONAL
    }

    fn finalizers(&self) -> Finalizers {
        Finalizers::Any
    }

    fn generation(&self) -> Generation {
        Generation::Content
    }

    fn default(&self, object: &mut Object) {
        for hook in object.fields.maps_mut("webhooks") {
            edit::fill(hook, "failurePolicy", "Fail");
            edit::fill(hook, "timeoutSeconds", SECONDS);
            if self.mutate {
                edit::fill(hook, "reinvocationPolicy", "Never");
            }
            rules::default_selection(hook);
            rules::default_scopes(hook, "rules");
            let client = edit::map(hook, "clientConfig");
            if let Some(service) = client.and_then(|client| edit::map(client, "service")) {
                edit::fill(service, "port", PORT);
            }
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        self.judge(object, Kept::default())
    }

    fn validate_update(&self, _: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let (hooks, old) = (Cursor::field(object, "webhooks"), Cursor::field(old, "webhooks"));
        let mut seen = BTreeSet::new();
        let same_conditions = |(new, old): (Cursor<'_>, Cursor<'_>)| {
            new.get("matchConditions").value() == old.get("matchConditions").value()
        };
        let unknown_review = |hook: &Cursor<'_>| {
            let versions = hook.get("admissionReviewVersions");
            !versions.is_empty() && !versions.items().any(|version| REVIEWS.contains(&version.text()))
        };
        let bad_labels = |hook: &Cursor<'_>| {
            let mut errors = Errors::new();
            selector::valid(&hook.get("namespaceSelector"), false, &mut errors);
            selector::valid(&hook.get("objectSelector"), false, &mut errors);
            !errors.is_empty()
        };
        let kept = Kept {
            conditions: hooks.len() == old.len() && hooks.items().zip(old.items()).all(same_conditions),
            side_effects: old.items().any(|hook| !NO_SIDE_EFFECTS.contains(&hook.get("sideEffects").text())),
            reviews: old.items().any(|hook| unknown_review(&hook)),
            names: old.items().any(|hook| !seen.insert(hook.get("name").text().to_owned())),
            labels: old.items().any(|hook| bad_labels(&hook)),
        };
        self.judge(object, kept)
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let count = Cursor::field(object, "webhooks").len();
        vec![object.name().into(), Cell::from(count as i64), Cell::Age(object.creation_timestamp())]
    }
}

impl Webhooks {
    fn judge(&self, object: &Object, kept: Kept) -> Errors {
        let (mut errors, mut seen) = (Errors::new(), BTreeSet::new());
        for hook in Cursor::field(object, "webhooks").items() {
            self.hook(&hook, kept, &mut errors);
            reviews(&hook.get("admissionReviewVersions"), kept.reviews, &mut errors);
            let name = hook.get("name");
            if !kept.names && !name.text().is_empty() && !seen.insert(name.text().to_owned()) {
                name.duplicate(&mut errors);
            }
        }
        errors
    }

    fn hook(&self, hook: &Cursor<'_>, kept: Kept, errors: &mut Errors) {
        let [effects, seconds, reinvocation] =
            ["sideEffects", "timeoutSeconds", "reinvocationPolicy"].map(|name| hook.get(name));
        domains::of_three(&hook.get("name"), errors);
        hook.get("rules").items().for_each(|rule| rules::rule(&rule, errors));
        for (name, supported) in [("failurePolicy", ["Fail", "Ignore"]), ("matchPolicy", ["Equivalent", "Exact"])] {
            let policy = hook.get(name);
            if policy.is_present() {
                policy.one_of(errors, &supported);
            }
        }
        let supported = if kept.side_effects { &SIDE_EFFECTS[..] } else { &NO_SIDE_EFFECTS };
        match effects.is_present() {
            true => effects.one_of(errors, supported),
            false => effects.required(errors, format!("must specify one of {}", supported.join(", "))),
        }
        if seconds.is_present() && !(1..=30).contains(&seconds.int()) {
            seconds.invalid(errors, "the timeout value must be between 1 and 30 seconds");
        }
        selector::valid(&hook.get("namespaceSelector"), kept.labels, errors);
        selector::valid(&hook.get("objectSelector"), kept.labels, errors);
        if self.mutate && reinvocation.is_present() {
            reinvocation.one_of(errors, &["IfNeeded", "Never"]);
        }
        webhook::client(&hook.get("clientConfig"), errors);
        if !kept.conditions {
            rules::conditions(&hook.get("matchConditions"), errors);
        }
    }
}

fn reviews(versions: &Cursor<'_>, kept: bool, errors: &mut Errors) {
    let known = REVIEWS.join(", ");
    if versions.is_empty() {
        return versions.required(errors, format!("must specify one of {known}"));
    }
    let mut seen = BTreeSet::new();
    for version in versions.items() {
        match seen.insert(version.text().to_owned()) {
            true => version.invalid_each(errors, names::dns_1035_label(version.text(), false)),
            false => version.invalid(errors, "duplicate version"),
        }
    }
    if !kept && !REVIEWS.iter().any(|version| seen.contains(*version)) {
        versions.invalid(errors, format!("must include at least one of {known}"));
    }
}

#[cfg(test)]
mod tests {
    use crate::check::tables::{each_becomes, each_is_shown};
    use crate::check::testing::{each_change_is_refused, each_is_refused};
    use crate::strategy::Part;

    const GROUP: &str = "admissionregistration.k8s.io";
    const GOOD: &str = "{apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration, metadata: {name: a},
        webhooks: [{name: a.b.c, clientConfig: {service: {name: s, namespace: ns}}, sideEffects: None, admissionReviewVersions: [v1],
                    rules: [{operations: [CREATE], apiGroups: [''], apiVersions: [v1], resources: [pods]}],
                    matchConditions: [{name: m, expression: 'true'}]}]}";

    #[test]
    fn hooks_are_strict_quick_and_asked_once_unless_they_say_otherwise() {
        let selection = "matchPolicy: Equivalent, namespaceSelector: {}, objectSelector: {}";
        for (kind, resource, own) in [
            ("MutatingWebhookConfiguration", "mutatingwebhookconfigurations", "reinvocationPolicy: Never, "),
            ("ValidatingWebhookConfiguration", "validatingwebhookconfigurations", ""),
        ] {
            let config = |hook: &str| {
                format!(
                    "{{apiVersion: admissionregistration.k8s.io/v1, kind: {kind}, webhooks: [{{name: a, {hook}}}]}}"
                )
            };
            each_becomes(
                GROUP,
                resource,
                &[
                    (
                        &config("clientConfig: {service: {name: s}}, rules: [{operations: ['*']}]"),
                        &config(&format!(
                            "{own}clientConfig: {{service: {{name: s, port: 443}}}}, rules: [{{operations: ['*'], scope: '*'}}],
                             failurePolicy: Fail, timeoutSeconds: 10, {selection}"
                        )),
                    ),
                    (
                        &config("timeoutSeconds: 1, failurePolicy: Ignore"),
                        &config(&format!("{own}timeoutSeconds: 1, failurePolicy: Ignore, {selection}")),
                    ),
                ],
            );
        }
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let rule = "webhooks[0].rules[0]";
        let set = |field: &str, value: &str| format!("webhooks[0].{field} = {value}");
        let said = |field: &str, said: &str| format!("webhooks[0].{field}: {said}");
        let invalid = |field: &str, value: &str, why: &str| format!("{rule}.{field}: Invalid value: {value}: {why}");
        let rows: Vec<(String, String)> = vec![
            ("webhooks[0].name -".to_owned(), said("name", "Required value")),
            (
                set("name", "a.b"),
                said(
                    "name",
                    "Invalid value: \"a.b\": should be a domain with at least three segments separated by dots",
                ),
            ),
            (format!("{rule}.operations -"), format!("{rule}.operations: Required value")),
            (
                format!("{rule}.operations = [PATCH]"),
                format!(
                    "{rule}.operations[0]: Unsupported value: \"PATCH\": supported values: \"*\", \"CONNECT\", \"CREATE\", \"DELETE\", \
                     \"UPDATE\""
                ),
            ),
            (
                format!("{rule}.operations = ['*', CREATE]"),
                invalid("operations", "[\"*\",\"CREATE\"]", "if '*' is present, must not specify other operations"),
            ),
            (format!("{rule}.apiGroups -"), format!("{rule}.apiGroups: Required value")),
            (
                format!("{rule}.apiGroups = ['*', a]"),
                invalid("apiGroups", "[\"*\",\"a\"]", "if '*' is present, must not specify other API groups"),
            ),
            (format!("{rule}.apiVersions = ['']"), format!("{rule}.apiVersions[0]: Required value")),
            (format!("{rule}.resources = []"), format!("{rule}.resources: Required value")),
            (
                format!("{rule}.resources = [a/*, a/b]"),
                invalid("resources[1]", "\"a/b\"", "if 'a/*' is present, must not specify a/b"),
            ),
            (
                format!("{rule}.resources = ['*/b', a/b]"),
                invalid("resources[1]", "\"a/b\"", "if '*/b' is present, must not specify a/b"),
            ),
            (
                format!("{rule}.resources = ['*/*', a]"),
                invalid("resources", "[\"*/*\",\"a\"]", "if '*/*' is present, must not specify other resources"),
            ),
            (
                format!("{rule}.resources = ['*', a]"),
                invalid(
                    "resources",
                    "[\"*\",\"a\"]",
                    "if '*' is present, must not specify other resources without subresources",
                ),
            ),
            (
                format!("{rule}.scope = World"),
                format!(
                    "{rule}.scope: Unsupported value: \"World\": supported values: \"*\", \"Cluster\", \"Namespaced\""
                ),
            ),
            (
                set("failurePolicy", "Try"),
                said("failurePolicy", "Unsupported value: \"Try\": supported values: \"Fail\", \"Ignore\""),
            ),
            (
                set("matchPolicy", "Fuzzy"),
                said("matchPolicy", "Unsupported value: \"Fuzzy\": supported values: \"Equivalent\", \"Exact\""),
            ),
            (
                "webhooks[0].sideEffects -".to_owned(),
                said("sideEffects", "Required value: must specify one of None, NoneOnDryRun"),
            ),
            (
                set("sideEffects", "Some"),
                said("sideEffects", "Unsupported value: \"Some\": supported values: \"None\", \"NoneOnDryRun\""),
            ),
            (
                set("timeoutSeconds", "31"),
                said("timeoutSeconds", "Invalid value: 31: the timeout value must be between 1 and 30 seconds"),
            ),
            (
                set("reinvocationPolicy", "Always"),
                said("reinvocationPolicy", "Unsupported value: \"Always\": supported values: \"IfNeeded\", \"Never\""),
            ),
            (
                set("clientConfig", "{}"),
                said("clientConfig", "Required value: exactly one of url or service is required"),
            ),
            (
                set("admissionReviewVersions", "[]"),
                said("admissionReviewVersions", "Required value: must specify one of v1, v1beta1"),
            ),
            (
                set("admissionReviewVersions", "[v2, v2]"),
                format!(
                    "{}\n{}",
                    said("admissionReviewVersions[1]", "Invalid value: \"v2\": duplicate version"),
                    said(
                        "admissionReviewVersions",
                        "Invalid value: [\"v2\",\"v2\"]: must include at least one of v1, v1beta1"
                    )
                ),
            ),
            (set("matchConditions[0].expression", "' '"), said("matchConditions[0].expression", "Required value")),
            (set("matchConditions[0].name", "''"), said("matchConditions[0].name", "Required value")),
            (
                set("matchConditions", "[{name: a, expression: a}, {name: a, expression: a}]"),
                said("matchConditions[1].name", "Duplicate value: \"a\""),
            ),
        ];
        let rows: Vec<(&str, &str)> = rows.iter().map(|(change, said)| (change.as_str(), said.as_str())).collect();
        each_is_refused(GROUP, "mutatingwebhookconfigurations", GOOD, &rows);
        let shared: Vec<(&str, &str)> =
            rows.into_iter().filter(|(change, _)| !change.contains("reinvocation")).collect();
        each_is_refused(GROUP, "validatingwebhookconfigurations", &GOOD.replace("Mutating", "Validating"), &shared);
    }

    #[test]
    fn names_are_distinct_and_what_was_stored_may_stay() {
        let hook = "{name: a.b.c, clientConfig: {url: 'https://a'}, sideEffects: Some, admissionReviewVersions: [v0]}";
        let config = "{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: a}, webhooks: [";
        each_is_refused(
            GROUP,
            "validatingwebhookconfigurations",
            &format!("{config}]}}"),
            &[(
                &format!("webhooks = [{0}, {0}]", hook.replace("Some", "None").replace("v0", "v1")),
                "webhooks[1].name: Duplicate value: \"a.b.c\"",
            )],
        );
        each_change_is_refused(
            GROUP,
            "validatingwebhookconfigurations",
            Part::Main,
            &format!("{config}{hook}, {hook}]}}"),
            &[("webhooks[0].timeoutSeconds = 3", "")],
        );
    }

    #[test]
    fn rows_tell_how_many() {
        each_is_shown(GROUP, "mutatingwebhookconfigurations", &[(GOOD, "a | 1 | <age>")]);
    }
}
