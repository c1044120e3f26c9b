//! FlowSchema: which requests belong to a priority level, and which of them are one flow.
//!
//! Source: k8s.io/kubernetes `pkg/apis/flowcontrol/{v1/defaults.go,validation/validation.go}`,
//! `pkg/registry/flowcontrol/flowschema/strategy.go`, apiserver `pkg/apis/flowcontrol/bootstrap/default.go`.

use fairlead_api::field::Error;
use fairlead_api::object::Object;

use crate::check::{Cursor, internal, names};
use crate::edit;
use crate::generic::{keep_other_part_whole, reset_fields_whole};
use crate::rule_table::{all_alone, has_all};
use crate::strategy::{Cell, Context, Errors, Generation, Part, Strategy};

const PRECEDENCE: i64 = 1_000;
const PRECEDENCE_MAX: i64 = 10_000;
const EXEMPT: &str = "exempt";
const VERBS: [&str; 9] = ["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];

/// Those without which a server could lock everybody out.
const FIXED: [(&str, &str); 2] = [
    (
        EXEMPT,
        r#"{"priorityLevelConfiguration":{"name":"exempt"},"matchingPrecedence":1,"rules":[{
            "subjects":[{"kind":"Group","group":{"name":"system:masters"}}],
            "resourceRules":[{"verbs":["*"],"apiGroups":["*"],"resources":["*"],"clusterScope":true,"namespaces":["*"]}],
            "nonResourceRules":[{"verbs":["*"],"nonResourceURLs":["*"]}]}]}"#,
    ),
    (
        "catch-all",
        r#"{"priorityLevelConfiguration":{"name":"catch-all"},"matchingPrecedence":10000,
            "distinguisherMethod":{"type":"ByUser"},"rules":[{
            "subjects":[{"kind":"Group","group":{"name":"system:unauthenticated"}},
                        {"kind":"Group","group":{"name":"system:authenticated"}}],
            "resourceRules":[{"verbs":["*"],"apiGroups":["*"],"resources":["*"],"clusterScope":true,"namespaces":["*"]}],
            "nonResourceRules":[{"verbs":["*"],"nonResourceURLs":["*"]}]}]}"#,
    ),
];

#[derive(Debug)]
pub(crate) struct FlowSchema;

impl Strategy for FlowSchema {
    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn default(&self, object: &mut Object) {
        edit::fill(object.fields.map_entry("spec"), "matchingPrecedence", PRECEDENCE);
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        keep_other_part_whole(context.part, object, old);
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
        judge(object.name(), &spec, &mut errors);
        if super::fixed(&FIXED, object.name()).is_some_and(|fixed| fixed != *spec.value()) {
            let shown = internal::shown("io.k8s.api.flowcontrol.v1.FlowSchemaSpec", &spec);
            errors.push(Error::invalid(
                spec.path(),
                shown,
                format!("spec of '{}' must equal the fixed value", object.name()),
            ));
        }
        super::conditions(&Cursor::field(object, "status"), &mut errors);
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, _: &Object) -> Errors {
        if context.part != Part::Status {
            return self.validate(context, object);
        }
        Errors::of(|errors| super::conditions(&Cursor::field(object, "status"), errors))
    }

    fn rows_by(&self) -> Option<[&'static str; 2]> {
        Some(["spec", "matchingPrecedence"])
    }

    fn reset_fields(&self, part: Part) -> &'static [&'static [&'static str]] {
        reset_fields_whole(part)
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let (level, method, conditions) =
            (spec.get("priorityLevelConfiguration"), spec.get("distinguisherMethod"), status.get("conditions"));
        let dangling = conditions.items().find(|each| each.get("type").text() == "Dangling");
        vec![
            object.name().into(),
            level.get("name").text().into(),
            spec.get("matchingPrecedence").int().into(),
            if method.is_present() { method.get("type").text().to_owned() } else { "<none>".to_owned() }.into(),
            Cell::Age(object.creation_timestamp()),
            dangling.map_or_else(|| "?".to_owned(), |each| each.get("status").text().to_owned()).into(),
        ]
    }
}

fn judge(name: &str, spec: &Cursor<'_>, errors: &mut Errors) {
    let [precedence, method, level] =
        ["matchingPrecedence", "distinguisherMethod", "priorityLevelConfiguration"].map(|name| spec.get(name));
    if precedence.int() <= 0 {
        precedence.invalid_number(errors, "must be a positive value");
    }
    if precedence.int() > PRECEDENCE_MAX {
        precedence.invalid(errors, format!("must not be greater than {PRECEDENCE_MAX}"));
    }
    if precedence.int() == 1 && name != EXEMPT {
        precedence.invalid(errors, "only the schema named 'exempt' may have matchingPrecedence 1");
    }
    let kind = method.get("type");
    if method.is_present() && !matches!(kind.text(), "ByNamespace" | "ByUser") {
        let shown = internal::shown("io.k8s.api.flowcontrol.v1.FlowDistinguisherMethod", &method);
        errors.push(Error::not_supported(kind.path(), shown, &["ByNamespace", "ByUser"]));
    }
    let level = level.get("name");
    match level.text() {
        "" => level.required(errors, "must reference a priority level"),
        text => level.invalid_each(errors, names::dns_subdomain(text, false)),
    }
    spec.get("rules").items().for_each(|each| rule(&each, errors));
}

fn rule(rule: &Cursor<'_>, errors: &mut Errors) {
    let [subjects, resources, urls] = ["subjects", "resourceRules", "nonResourceRules"].map(|name| rule.get(name));
    if subjects.is_empty() {
        subjects.required(errors, "subjects must contain at least one value");
    }
    subjects.items().for_each(|each| subject(&each, errors));
    if resources.is_empty() && urls.is_empty() {
        rule.required(errors, "at least one of resourceRules and nonResourceRules has to be non-empty");
    }
    resources.items().for_each(|each| resource_rule(&each, errors));
    urls.items().for_each(|each| url_rule(&each, errors));
}

/// Kinds of subjects and their fields, in the order in which upstream forbids the others.
const SUBJECTS: [(&str, &str); 3] = [("ServiceAccount", "serviceAccount"), ("User", "user"), ("Group", "group")];

fn subject(subject: &Cursor<'_>, errors: &mut Errors) {
    let kind = subject.get("kind");
    let Some((name, field)) = SUBJECTS.iter().find(|(name, _)| *name == kind.text()) else {
        return kind.one_of(errors, &["Group", "ServiceAccount", "User"]);
    };
    let own = subject.get(field);
    match own.is_present() {
        false => own.required(errors, format!("{field} is required when subject kind is '{name}'")),
        true => who(&own, *name == "ServiceAccount", errors),
    }
    for (other, field) in SUBJECTS.iter().filter(|(other, _)| other != name) {
        let stranger = subject.get(field);
        if stranger.is_present() {
            stranger.forbidden(errors, format!("{field} is forbidden when subject kind is not '{other}'"));
        }
    }
}

fn who(who: &Cursor<'_>, is_account: bool, errors: &mut Errors) {
    let (name, namespace) = (who.get("name"), who.get("namespace"));
    match name.text() {
        "" => name.required(errors, ""),
        "*" => {}
        text if is_account => name.invalid_each(errors, names::dns_subdomain(text, false)),
        _ => {}
    }
    match namespace.text() {
        _ if !is_account => {}
        "" => namespace.required(errors, "must specify namespace for service account"),
        text => namespace.invalid_each(errors, names::dns_label(text, false)),
    }
}

fn verbs(verbs: &Cursor<'_>, errors: &mut Errors) {
    all_alone(verbs, "verbs", errors);
    if verbs.is_empty() {
        verbs.required(errors, "verbs must contain at least one value");
    } else if !has_all(verbs) && !verbs.items().all(|verb| VERBS.contains(&verb.text())) {
        errors.push(Error::not_supported(verbs.path(), verbs.value().clone(), &VERBS));
    }
}

fn resource_rule(rule: &Cursor<'_>, errors: &mut Errors) {
    verbs(&rule.get("verbs"), errors);
    for (name, one, others) in [("apiGroups", "api group", "api groups"), ("resources", "resource", "resources")] {
        let list = rule.get(name);
        if list.is_empty() {
            list.required(errors, format!("resource rules must supply at least one {one}"));
        }
        all_alone(&list, others, errors);
    }
    let namespaces = rule.get("namespaces");
    if namespaces.is_empty() && !rule.get("clusterScope").truth() {
        let said = "resource rules that are not cluster scoped must supply at least one namespace";
        namespaces.required(errors, said);
    }
    all_alone(&namespaces, "namespaces", errors);
    if !has_all(&namespaces) {
        for namespace in namespaces.items() {
            let problems = names::dns_label(namespace.text(), false).into_iter();
            let said = problems.map(|said| format!("each member of this list must be '*' or a DNS-1123 label; {said}"));
            namespace.invalid_each(errors, said);
        }
    }
}

fn url_rule(rule: &Cursor<'_>, errors: &mut Errors) {
    verbs(&rule.get("verbs"), errors);
    let urls = rule.get("nonResourceURLs");
    if urls.is_empty() {
        urls.required(errors, "nonResourceURLs must contain at least one value");
    }
    all_alone(&urls, "non-resource URLs", errors);
    if !has_all(&urls) {
        urls.items().for_each(|url| url.invalid_each(errors, url_problem(url.text()).map(str::to_owned)));
    }
}

fn url_problem(url: &str) -> Option<&'static str> {
    let stars = url.matches('*').count();
    match url {
        "" => Some("must not be empty"),
        "/" => None,
        _ if !url.starts_with('/') => Some("must start with slash"),
        _ if url.contains(' ') => Some("must not contain white-space"),
        _ if url.contains("//") => Some("must not contain double slash"),
        _ if stars > 1 || stars == 1 && !url.ends_with("/*") => Some("wildcard can only do suffix matching"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::check::tables::{each_becomes, each_is_shown};
    use crate::check::testing::{each_change_is_refused, each_is_refused, each_is_updated_to};
    use crate::strategy::{Part, Strategy as _};

    const GOOD: &str = "{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, metadata: {name: a},
        spec: {priorityLevelConfiguration: {name: l}, rules: [{subjects: [{kind: User, user: {name: u}}],
               resourceRules: [{verbs: [get], apiGroups: [''], resources: [pods], namespaces: [ns]}],
               nonResourceRules: [{verbs: ['*'], nonResourceURLs: [/a/*]}]}]}}";

    #[test]
    fn precedence_is_filled_in() {
        each_becomes(
            "flowcontrol.apiserver.k8s.io",
            "flowschemas",
            &[
                (
                    "{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema}",
                    "{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, spec: {matchingPrecedence: 1000}}",
                ),
                (
                    "{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, spec: {matchingPrecedence: 7}}",
                    "{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, spec: {matchingPrecedence: 7}}",
                ),
            ],
        );
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let (rule, resources, urls) =
            ("spec.rules[0]", "spec.rules[0].resourceRules[0]", "spec.rules[0].nonResourceRules[0]");
        let (subject, url) = ("spec.rules[0].subjects[0]", "spec.rules[0].nonResourceRules[0].nonResourceURLs");
        let change = |at: &str, value: &str| format!("{at} = {value}");
        let verbs = "\"create\", \"delete\", \"deletecollection\", \"get\", \"list\", \"patch\", \"proxy\", \"update\", \"watch\"";
        let rows: Vec<(String, String)> = vec![
            (
                "spec.matchingPrecedence = -1".to_owned(),
                "spec.matchingPrecedence: Invalid value: -1: must be a positive value".to_owned(),
            ),
            (
                "spec.matchingPrecedence = 10001".to_owned(),
                "spec.matchingPrecedence: Invalid value: 10001: must not be greater than 10000".to_owned(),
            ),
            (
                "spec.matchingPrecedence = 1".to_owned(),
                "spec.matchingPrecedence: Invalid value: 1: only the schema named 'exempt' may have matchingPrecedence 1".to_owned(),
            ),
            (
                "spec.distinguisherMethod = {type: ByMood}".to_owned(),
                "spec.distinguisherMethod.type: Unsupported value: {\"Type\":\"ByMood\"}: supported values: \"ByNamespace\", \"ByUser\""
                    .to_owned(),
            ),
            (
                "spec.priorityLevelConfiguration -".to_owned(),
                "spec.priorityLevelConfiguration.name: Required value: must reference a priority level".to_owned(),
            ),
            (change(&format!("{rule}.subjects"), "[]"), format!("{rule}.subjects: Required value: subjects must contain at least one value")),
            (
                change(rule, "{subjects: [{kind: Group, group: {name: g}}]}"),
                format!("{rule}: Required value: at least one of resourceRules and nonResourceRules has to be non-empty"),
            ),
            (
                change(subject, "{kind: Robot}"),
                format!("{subject}.kind: Unsupported value: \"Robot\": supported values: \"Group\", \"ServiceAccount\", \"User\""),
            ),
            (change(subject, "{kind: User}"), format!("{subject}.user: Required value: user is required when subject kind is 'User'")),
            (change(subject, "{kind: User, user: {}}"), format!("{subject}.user.name: Required value")),
            (
                change(&format!("{subject}.group"), "{name: g}"),
                format!("{subject}.group: Forbidden: group is forbidden when subject kind is not 'Group'"),
            ),
            (
                change(subject, "{kind: ServiceAccount, serviceAccount: {name: '*'}}"),
                format!("{subject}.serviceAccount.namespace: Required value: must specify namespace for service account"),
            ),
            (change(&format!("{resources}.verbs"), "[]"), format!("{resources}.verbs: Required value: verbs must contain at least one value")),
            (
                change(&format!("{resources}.verbs"), "[get, look]"),
                format!("{resources}.verbs: Unsupported value: [\"get\",\"look\"]: supported values: {verbs}"),
            ),
            (
                change(&format!("{resources}.verbs"), "['*', get]"),
                format!("{resources}.verbs: Invalid value: [\"*\",\"get\"]: if '*' is present, must not specify other verbs"),
            ),
            (
                change(&format!("{resources}.apiGroups"), "['*', a]"),
                format!("{resources}.apiGroups: Invalid value: [\"*\",\"a\"]: if '*' is present, must not specify other api groups"),
            ),
            (
                format!("{resources}.resources -"),
                format!("{resources}.resources: Required value: resource rules must supply at least one resource"),
            ),
            (
                format!("{resources}.namespaces -"),
                format!(
                    "{resources}.namespaces: Required value: resource rules that are not cluster scoped must supply at least one \
                     namespace"
                ),
            ),
            (
                change(&format!("{resources}.namespaces"), "[a.b]"),
                format!(
                    "{resources}.namespaces[0]: Invalid value: \"a.b\": each member of this list must be '*' or a DNS-1123 label; must \
                     not contain dots"
                ),
            ),
            (format!("{urls}.nonResourceURLs -"), format!("{url}: Required value: nonResourceURLs must contain at least one value")),
            (change(url, "[a]"), format!("{url}[0]: Invalid value: \"a\": must start with slash")),
            (change(url, "['/a b']"), format!("{url}[0]: Invalid value: \"/a b\": must not contain white-space")),
            (change(url, "[//a]"), format!("{url}[0]: Invalid value: \"//a\": must not contain double slash")),
            (change(url, "[/a*]"), format!("{url}[0]: Invalid value: \"/a*\": wildcard can only do suffix matching")),
            (
                change(url, "['*', /a]"),
                format!("{url}: Invalid value: [\"*\",\"/a\"]: if '*' is present, must not specify other non-resource URLs"),
            ),
        ];
        let rows: Vec<(&str, &str)> = rows.iter().map(|(change, said)| (change.as_str(), said.as_str())).collect();
        each_is_refused("flowcontrol.apiserver.k8s.io", "flowschemas", GOOD, &rows);
    }

    #[test]
    fn those_that_every_server_needs_stay_as_they_are() {
        let exempt = format!(
            "{{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, metadata: {{name: exempt}}, spec: {}}}",
            super::FIXED[0].1
        );
        let shown = r#"{"PriorityLevelConfiguration":{"Name":"exempt"},"MatchingPrecedence":1,"DistinguisherMethod":null,"Rules":[]}"#;
        each_is_refused(
            "flowcontrol.apiserver.k8s.io",
            "flowschemas",
            &exempt,
            &[(
                "spec.rules = []",
                &format!("spec: Invalid value: {shown}: spec of 'exempt' must equal the fixed value"),
            )],
        );
    }

    #[test]
    fn conditions_have_one_type_each() {
        each_change_is_refused(
            "flowcontrol.apiserver.k8s.io",
            "flowschemas",
            Part::Status,
            GOOD,
            &[(
                "status.conditions = [{type: A}, {type: A}, {}]",
                "status.conditions[1].type: Duplicate value: \"A\"
                 status.conditions[2].type: Required value",
            )],
        );
    }

    #[test]
    fn a_write_of_status_leaves_metadata_and_need_not_say_which_state_it_replaces() {
        let (group, resource) = ("flowcontrol.apiserver.k8s.io", "flowschemas");
        let changed = "metadata.labels = {x: yy}\nstatus.conditions = [{type: A}]";
        each_is_updated_to(group, resource, Part::Status, GOOD, &[(changed, "metadata.labels -")]);
        assert!(super::FlowSchema.writes().unconditional_update);
    }

    #[test]
    fn rows_tell_the_level_and_whether_it_is_there() {
        each_is_shown(
            "flowcontrol.apiserver.k8s.io",
            "flowschemas",
            &[
                (GOOD, "a | l | 1000 | <none> | <age> | ?"),
                (
                    "{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, metadata: {name: a},
                      spec: {distinguisherMethod: {type: ByUser}}, status: {conditions: [{type: Dangling, status: 'False'}]}}",
                    "a |  | 1000 | ByUser | <age> | False",
                ),
            ],
        );
    }
}
