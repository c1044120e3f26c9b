//! Which kinds a policy is checked for, and its status. Pure.

use std::collections::BTreeSet;

use fairlead_api::gvk::{GroupVersion, GroupVersionKind};
use fairlead_api::object::{Map, Object, Value};
use fairlead_client::rest::discovery::Offer;

use super::Warning;

/// Kinds of one rule that are looked at.
const KINDS_MAX: usize = 10;

/// Whether the status is about an older policy.
pub(super) fn is_due(policy: &Object) -> bool {
    let seen = policy.fields.get("status").and_then(|status| status.at(&["observedGeneration"])?.as_int());
    policy.generation() > seen.unwrap_or_default()
}

fn spec(policy: &Object) -> Option<&Map> {
    policy.fields.map("spec")
}

/// A list of words in order; empty if one of them stands for many.
fn words<'m>(rule: &'m Map, field: &str) -> Vec<&'m str> {
    let mut words: Vec<&str> = rule.texts(field).collect();
    if words.iter().any(|word| word.contains('*')) {
        return Vec::new();
    }
    words.sort_unstable();
    words
}

/// The kinds that a policy names, in order. What it leaves open cannot be checked.
pub(super) fn kinds(policy: &Object, offers: &[Offer]) -> Vec<GroupVersionKind> {
    let rules = spec(policy).and_then(|spec| spec.map("matchConstraints")?.get("resourceRules")?.as_list());
    let mut kinds = BTreeSet::new();
    for rule in rules.unwrap_or_default().iter().filter_map(Value::as_map) {
        let (groups, versions) = (words(rule, "apiGroups"), words(rule, "apiVersions"));
        let mut resources: Vec<&str> = rule.texts("resources").filter(|name| !name.contains(['*', '/'])).collect();
        resources.sort_unstable();
        let mut count = 0;
        for (group, version) in groups.iter().flat_map(|group| versions.iter().map(move |version| (group, version))) {
            for resource in &resources {
                // The legacy group is taken for any.
                let found = offers.iter().map(|offer| &offer.resource).filter(|each| {
                    (group.is_empty() || each.group_version.group == *group)
                        && each.group_version.version == *version
                        && each.name == *resource
                });
                for resource in found {
                    kinds.insert(resource.gvk());
                    count += 1;
                    if count == KINDS_MAX {
                        return kinds.into_iter().collect();
                    }
                }
            }
        }
    }
    kinds.into_iter().collect()
}

/// The kind of a policy's parameters, if it has any.
pub(super) fn parameters(policy: &Object) -> Option<GroupVersionKind> {
    let kind = spec(policy)?.map("paramKind")?;
    let version = GroupVersion::parse(kind.text("apiVersion")?).ok()?;
    Some(version.kind(kind.text("kind")?.to_owned()))
}

/// The part of the status that is ours, to be applied.
pub(super) fn status(policy: &Object, warnings: Vec<Warning>) -> Object {
    let mut types = Map::new();
    if !warnings.is_empty() {
        let warnings = warnings.into_iter().map(|(field, warning)| {
            let fields = [("fieldRef", Value::String(field)), ("warning", Value::String(warning))];
            Value::Map(fields.into_iter().collect())
        });
        types.insert("expressionWarnings", warnings.collect::<Vec<_>>());
    }
    let mut status = Object { kind: policy.kind.clone(), fields: Map::new() };
    status.set_name(policy.name());
    status.set_uid(policy.uid());
    let said = status.fields.map_entry("status");
    said.insert("observedGeneration", policy.generation());
    said.insert("typeChecking", types);
    status
}

#[cfg(test)]
mod tests {
    use fairlead_api::body::{self, Form};
    use fairlead_api::json::Unknown;
    use fairlead_client::rest::Resource;

    use super::*;

    fn policy(spec: &str, status: &str) -> Object {
        let text = format!(
            "{{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, \
             metadata: {{name: p, generation: 3}}, spec: {{{spec}}}, status: {{{status}}}}}"
        );
        body::decode(text.as_bytes(), Form::Yaml, None, Unknown::Report).unwrap().object
    }

    fn rules(rules: &str) -> Object {
        policy(&format!("matchConstraints: {{resourceRules: [{rules}]}}"), "")
    }

    #[test]
    fn a_policy_is_checked_for_the_kinds_that_it_names_and_not_for_those_that_it_leaves_open() {
        let resources = [
            Resource::namespaced("", "v1", "pods", "Pod"),
            Resource::namespaced("apps", "v1", "deployments", "Deployment"),
            Resource::namespaced("apps", "v1", "replicasets", "ReplicaSet"),
            Resource::namespaced("apps", "v1beta1", "deployments", "Deployment"),
        ];
        let offers = resources.map(|resource| Offer { resource, verbs: Vec::new() });
        for (rule, expected) in [
            ("{apiGroups: [apps], apiVersions: [v1], resources: [replicasets, deployments]}", "Deployment ReplicaSet"),
            // Upstream takes the legacy group for any.
            ("{apiGroups: [''], apiVersions: [v1], resources: [deployments, pods]}", "Pod Deployment"),
            ("{apiGroups: [''], apiVersions: [v1], resources: ['*', pods/status, nothing, pods]}", "Pod"),
            ("{apiGroups: ['*'], apiVersions: [v1], resources: [pods]}", ""),
            ("{apiGroups: [''], apiVersions: ['*'], resources: [pods]}", ""),
        ] {
            let kinds: Vec<_> = kinds(&rules(rule), &offers).into_iter().map(|kind| kind.kind).collect();
            assert_eq!(kinds.join(" "), expected, "{rule}");
        }
        let many = (0..20).map(|at| Offer {
            resource: Resource {
                name: format!("r{at}").into(),
                kind: format!("K{at}").into(),
                ..Resource::namespaced("", "v1", "", "")
            },
            verbs: Vec::new(),
        });
        let names: Vec<_> = (0..20).map(|at| format!("r{at}")).collect();
        let rule = format!("{{apiGroups: [''], apiVersions: [v1], resources: [{}]}}", names.join(", "));
        assert_eq!(kinds(&rules(&rule), &many.collect::<Vec<_>>()).len(), KINDS_MAX);
    }

    #[test]
    fn a_status_tells_of_the_generation_that_was_looked_at() {
        assert!(is_due(&policy("", "")) && is_due(&policy("", "observedGeneration: 2")));
        assert!(!is_due(&policy("", "observedGeneration: 3")));
        let told = status(&policy("", ""), vec![("spec.validations[0].expression".into(), "bad".into())]);
        let json = String::from_utf8(body::encode(&told, Form::Json).unwrap()).unwrap();
        assert!(json.contains(
            r#""status":{"observedGeneration":3,"typeChecking":{"expressionWarnings":[{"fieldRef":"spec.validations[0].expression","warning":"bad"}]}}"#
        ), "{json}");
    }

    #[test]
    fn parameters_have_a_kind_if_a_policy_has_some() {
        let kind = parameters(&policy("paramKind: {apiVersion: example.com/v1, kind: Limit}", "")).unwrap();
        assert_eq!(kind, GroupVersionKind::of("example.com", "v1", "Limit"));
        assert_eq!(parameters(&policy("", "")), None);
    }
}
