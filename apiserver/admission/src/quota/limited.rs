//! What must not be used where no quota counts it, by a file of settings.
//!
//! Source: apiserver `pkg/admission/plugin/resourcequota/{controller.go,apis/resourcequota}`.

use std::sync::Arc;

use fairlead_api::object::Object;
use fairlead_api::status::Status;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{ResourceQuota, ScopedResourceSelectorRequirement as Requirement};
use fairlead_typed::quota::scopes;
use serde::Deserialize;

use super::{amounts, counts, usage};
use crate::Review;

/// The settings' versions and kinds.
pub(crate) const KINDS: [(&str, &str); 3] = [
    ("apiserver.config.k8s.io/v1", "ResourceQuotaConfiguration"),
    ("resourcequota.admission.k8s.io/v1beta1", "Configuration"),
    ("resourcequota.admission.k8s.io/v1alpha1", "Configuration"),
];

/// What the settings say.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Settings {
    limited_resources: Vec<Limited>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Limited {
    api_group: String,
    resource: String,
    /// Parts of names, as in `requests.storage`.
    match_contains: Vec<String>,
    match_scopes: Vec<Scope>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Scope {
    scope_name: String,
    operator: String,
    values: Vec<String>,
}

impl Scope {
    fn requirement(&self) -> Requirement {
        Requirement::default().with_operator(self.operator.as_str()).with_values(&self.values)
    }
}

impl Settings {
    /// Whether nothing is limited.
    pub(super) fn is_empty(&self) -> bool {
        self.limited_resources.is_empty()
    }

    /// Refuses what is limited and counted by none of a namespace's quotas.
    pub(super) fn check(&self, review: &Review, object: &Object, quotas: &[Arc<Object>]) -> Result<(), Status> {
        let resource = review.group_resource();
        let limits = self.limited_resources.iter();
        let own = limits.filter(|each| each.api_group == resource.group && each.resource == resource.resource);
        let contained: Vec<&String> = own.flat_map(|limited| &limited.match_contains).collect();
        let counted = |name: &String| {
            quotas.iter().any(|quota| counts(quota, &resource, object) && amounts(quota, "hard").contains_key(name))
        };
        let used = usage::of(&resource, object);
        let used = used
            .iter()
            .filter(|(name, amount)| amount.sign() > 0 && contained.iter().any(|part| name.contains(part.as_str())));
        let missing: Vec<&str> = used.map(|(name, _)| name).filter(|name| !counted(name)).map(String::as_str).collect();
        if !missing.is_empty() {
            return Err(review.forbidden(&format!("insufficient quota to consume: {}", missing.join(","))));
        }

        let is_covered = |name: &str| {
            let mut all = quotas.iter().flat_map(|quota| scopes(ResourceQuota::from_ref(quota).spec()));
            all.any(|scope| scope.0 == name && usage::is_in(scope, &resource, object))
        };
        let wanted = self.limited_resources.iter().flat_map(|limited| &limited.match_scopes);
        let uncovered = wanted.filter(|scope| {
            usage::is_in((&scope.scope_name, Some(&scope.requirement())), &resource, object)
                && !is_covered(&scope.scope_name)
        });
        let uncovered: Vec<String> = uncovered
            .map(|scope| format!("{{{} {} [{}]}}", scope.scope_name, scope.operator, scope.values.join(" ")))
            .collect();
        match uncovered.is_empty() {
            true => Ok(()),
            false => {
                Err(Status::unknown(format!("insufficient quota to match these scopes: [{}]", uncovered.join(" "))))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::ResourceQuota;
    use crate::testing::{objects, review, said};

    #[tokio::test]
    async fn what_is_limited_needs_a_quota() {
        const SETTINGS: &str = r#"{"limitedResources":[{"resource":"pods","matchContains":["requests.cpu"],
            "matchScopes":[{"scopeName":"PriorityClass","operator":"In","values":["high"]}]}]}"#;
        let quota = |hard: &str, spec: &str| {
            format!(
                "{{apiVersion: v1, kind: ResourceQuota, metadata: {{name: q, namespace: a}}, spec: {{{spec}}}, status: {{hard: {{{hard}: 9}}, \
                 used: {{{hard}: 0}}}}}}"
            )
        };
        let uses = "containers: [{name: c, resources: {requests: {cpu: 1}}}]";
        const SCOPES: &str =
            "scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [high]}]}";
        for (quota, spec, expected) in [
            (quota("pods", ""), "containers: [{name: c}]", ""),
            (quota("pods", ""), uses, r#"pods "p" is forbidden: insufficient quota to consume: requests.cpu"#),
            (quota("requests.cpu", ""), uses, ""),
            (
                quota("pods", ""),
                "priorityClassName: high",
                "insufficient quota to match these scopes: [{PriorityClass In [high]}]",
            ),
            (quota("pods", SCOPES), "priorityClassName: high", ""),
        ] {
            let plugin = ResourceQuota::new(objects(&quota).await, serde_json::from_str(SETTINGS).unwrap());
            let pod = format!("{{apiVersion: v1, kind: Pod, metadata: {{name: p, namespace: a}}, spec: {{{spec}}}}}");
            assert_eq!(said(&plugin, &mut review(&pod, None)).await, expected, "{quota} {spec}");
        }
    }
}
