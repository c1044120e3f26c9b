//! Role and ClusterRole: verbs on resources, and on paths in the cluster's; a cluster's may gather the rules of others.
//!
//! Source: k8s.io/kubernetes `pkg/apis/rbac/validation/validation.go`, `pkg/registry/rbac/{role,clusterrole}/strategy.go`.

use fairlead_api::field::Error;
use fairlead_api::object::{Object, Value};
use fairlead_api::selector::Labels;

use crate::check::{Cursor, names, selector};
use crate::strategy::{Context, Errors, Strategy, Writes};

#[derive(Debug)]
pub(crate) struct Role {
    pub(crate) of_cluster: bool,
}

impl Role {
    fn judge(&self, object: &Object, old: Option<&Object>) -> Errors {
        let mut errors = Errors::new();
        for rule in Cursor::field(object, "rules").items() {
            policy_rule(&rule, self.of_cluster, &mut errors);
        }
        let aggregation = Cursor::field(object, "aggregationRule");
        if self.of_cluster && aggregation.is_present() {
            aggregated(&aggregation, old, &mut errors);
        }
        errors
    }
}

impl Strategy for Role {
    fn writes(&self) -> Writes {
        super::WRITES
    }

    fn name_problems(&self, name: &str, _: bool) -> Vec<String> {
        names::path_segment(name, false)
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        self.judge(object, None)
    }

    fn validate_update(&self, _: &Context<'_>, object: &Object, old: &Object) -> Errors {
        // Upstream judges it twice.
        self.judge(object, Some(old)).doubled()
    }
}

fn policy_rule(rule: &Cursor<'_>, of_cluster: bool, errors: &mut Errors) {
    let [verbs, groups, resources, resource_names, urls] =
        ["verbs", "apiGroups", "resources", "resourceNames", "nonResourceURLs"].map(|name| rule.get(name));
    if verbs.is_empty() {
        verbs.required(errors, "verbs must contain at least one value");
    }
    if !urls.is_empty() {
        if !of_cluster {
            urls.invalid(errors, "namespaced rules cannot apply to non-resource URLs");
        }
        if !(groups.is_empty() && resources.is_empty() && resource_names.is_empty()) {
            urls.invalid(errors, "rules cannot apply to both regular resources and non-resource URLs");
        }
        return;
    }
    if groups.is_empty() {
        groups.required(errors, "resource rules must supply at least one api group");
    }
    if resources.is_empty() {
        resources.required(errors, "resource rules must supply at least one resource");
    }
}

fn aggregated(rule: &Cursor<'_>, old: Option<&Object>, errors: &mut Errors) {
    let selectors = rule.get("clusterRoleSelectors");
    if selectors.is_empty() {
        selectors.required(errors, "at least one clusterRoleSelector required if aggregationRule is non-nil");
    }
    let stored = old.map(|old| Cursor::field(old, "aggregationRule"));
    let stored = stored.as_ref().map(|stored| stored.get("clusterRoleSelectors"));
    let keep = stored.is_some_and(|stored| stored.items().any(|each| selector::has_bad_value(Some(each.value()))));
    for each in selectors.items() {
        selector::valid(&each, keep, errors);
        if Labels::from_object(Some(each.value())).is_err() {
            errors.push(Error::invalid(each.path(), Value::Null, "invalid label selector."));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{EMPTY_FINALIZER, each_change_is_refused, each_is_refused};
    use crate::strategy::Part;

    const GOOD: &str = "{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: 'a:b', namespace: c},
        rules: [{verbs: [get], apiGroups: [''], resources: [pods]}]}";
    const GOOD_OF_CLUSTER: &str = "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: 'a:b'},
        rules: [{verbs: [get], nonResourceURLs: [/healthz]}], aggregationRule: {clusterRoleSelectors: [{matchLabels: {a: b}}]}}";

    #[test]
    fn bad_roles_are_refused_with_upstreams_words() {
        let urls = "rules[0].nonResourceURLs: Invalid value: [\"/a\"]";
        each_is_refused(
            "rbac.authorization.k8s.io",
            "roles",
            GOOD,
            &[
                ("metadata.name = a/b", "metadata.name: Invalid value: \"a/b\": may not contain '/'"),
                ("metadata.name = 'a%'", "metadata.name: Invalid value: \"a%\": may not contain '%'"),
                ("metadata.name = '..'", "metadata.name: Invalid value: \"..\": may not be '..'"),
                ("metadata.name = '.'", "metadata.name: Invalid value: \".\": may not be '.'"),
                ("rules[0].verbs -", "rules[0].verbs: Required value: verbs must contain at least one value"),
                (
                    "rules[0].apiGroups = []",
                    "rules[0].apiGroups: Required value: resource rules must supply at least one api group",
                ),
                (
                    "rules[0].resources -",
                    "rules[0].resources: Required value: resource rules must supply at least one resource",
                ),
                (
                    "rules[0] = {}",
                    "rules[0].verbs: Required value: verbs must contain at least one value
                     rules[0].apiGroups: Required value: resource rules must supply at least one api group
                     rules[0].resources: Required value: resource rules must supply at least one resource",
                ),
                ("rules[0].resources = [a, b]\nrules[0].resourceNames = [c]", ""),
                (
                    "rules[0] = {verbs: [get], nonResourceURLs: [/a]}",
                    &format!("{urls}: namespaced rules cannot apply to non-resource URLs"),
                ),
                (
                    "rules[0].nonResourceURLs = [/a]",
                    &format!(
                        "{urls}: namespaced rules cannot apply to non-resource URLs
                         {urls}: rules cannot apply to both regular resources and non-resource URLs"
                    ),
                ),
                (
                    "rules[0] = {verbs: [get], nonResourceURLs: [/a], resourceNames: [a]}",
                    "rules[0].nonResourceURLs: Invalid value: [\"/a\"]: namespaced rules cannot apply to \
                     non-resource URLs
                     rules[0].nonResourceURLs: Invalid value: [\"/a\"]: rules cannot apply to both regular \
                     resources and non-resource URLs",
                ),
                (
                    "rules[0].verbs = []
                     rules[0].resourceNames = [a, b]",
                    "rules[0].verbs: Required value: verbs must contain at least one value",
                ),
                (
                    "rules[0].resources = []
                     rules[0].resourceNames = [a]",
                    "rules[0].resources: Required value: resource rules must supply at least one resource",
                ),
                (
                    "rules = [{}, {verbs: [get], apiGroups: [''], resources: [pods]}, {verbs: [get]}]",
                    "rules[0].verbs: Required value: verbs must contain at least one value
                     rules[0].apiGroups: Required value: resource rules must supply at least one api group
                     rules[0].resources: Required value: resource rules must supply at least one resource
                     rules[2].apiGroups: Required value: resource rules must supply at least one api group
                     rules[2].resources: Required value: resource rules must supply at least one resource",
                ),
                (
                    "rules[0] = {nonResourceURLs: ['*']}",
                    "rules[0].verbs: Required value: verbs must contain at least one value
                     rules[0].nonResourceURLs: Invalid value: [\"*\"]: namespaced rules cannot apply to \
                     non-resource URLs",
                ),
                (
                    "metadata.name = \"a/b%c\"",
                    "metadata.name: Invalid value: \"a/b%c\": may not contain '/'
                     metadata.name: Invalid value: \"a/b%c\": may not contain '%'",
                ),
                ("metadata.generateName = \"..\"", "metadata.generateName: Invalid value: \"..\": may not be '..'"),
                ("metadata.labels = {A.b/c: d}", "metadata.labels: Invalid value: \"A.b/c\": prefix part <subdomain>"),
                EMPTY_FINALIZER,
                (
                    "metadata.ownerReferences = [{apiVersion: a/b/c, kind: Pod, name: a, uid: u}]",
                    "metadata.ownerReferences.apiVersion: Invalid value: \"a/b/c\": version must not be empty",
                ),
            ],
        );
    }

    #[test]
    fn changed_roles_are_judged_twice() {
        let verbs = "rules[0].verbs: Required value: verbs must contain at least one value";
        let selectors = "aggregationRule.clusterRoleSelectors: Required value: at least one clusterRoleSelector \
                         required if aggregationRule is non-nil";
        let twice = |said: &str| format!("{said}\n{said}");
        let (verbs, selectors) =
            (("rules[0].verbs = []", &*twice(verbs)), ("aggregationRule = {}", &*twice(selectors)));
        each_change_is_refused("rbac.authorization.k8s.io", "roles", Part::Main, GOOD, &[verbs]);
        let (resource, base) = ("clusterroles", GOOD_OF_CLUSTER);
        each_change_is_refused("rbac.authorization.k8s.io", resource, Part::Main, base, &[verbs, selectors]);
    }

    #[test]
    fn bad_roles_of_the_cluster_are_refused_with_upstreams_words() {
        let selectors = "aggregationRule.clusterRoleSelectors";
        each_is_refused(
            "rbac.authorization.k8s.io",
            "clusterroles",
            GOOD_OF_CLUSTER,
            &[
                ("metadata.namespace = c", "metadata.namespace: Forbidden: not allowed on this type"),
                ("metadata.name = a/b", "metadata.name: Invalid value: \"a/b\": may not contain '/'"),
                ("rules[0].verbs = []", "rules[0].verbs: Required value: verbs must contain at least one value"),
                (
                    "rules[0] = {verbs: [get], apiGroups: ['']}",
                    "rules[0].resources: Required value: resource rules must supply at least one resource",
                ),
                (
                    "rules[0].resources = [a]",
                    "rules[0].nonResourceURLs: Invalid value: [\"/healthz\"]: rules cannot apply to both regular resources \
                     and non-resource URLs",
                ),
                (
                    "aggregationRule = {}",
                    &format!("{selectors}: Required value: at least one clusterRoleSelector required if aggregationRule is non-nil"),
                ),
                (
                    "aggregationRule.clusterRoleSelectors[0] = {matchExpressions: [{key: a, operator: Is}]}",
                    &format!(
                        "{selectors}[0].matchExpressions[0].operator: Invalid value: \"Is\": not a valid selector operator
                         {selectors}[0]: Invalid value: null: invalid label selector."
                    ),
                ),
                (
                    "aggregationRule.clusterRoleSelectors[0] = {matchExpressions: [{key: a, operator: In}]}",
                    &format!(
                        "{selectors}[0].matchExpressions[0].values: Required value: must be specified when `operator` is 'In' or 'NotIn'
                         {selectors}[0]: Invalid value: null: invalid label selector."
                    ),
                ),
                (
                    "rules[0] = {}",
                    "rules[0].verbs: Required value: verbs must contain at least one value
                     rules[0].apiGroups: Required value: resource rules must supply at least one api group
                     rules[0].resources: Required value: resource rules must supply at least one resource",
                ),
                (
                    "rules[0] = {nonResourceURLs: [/a]}",
                    "rules[0].verbs: Required value: verbs must contain at least one value",
                ),
                (
                    "rules[0] = {verbs: [get], resources: [pods]}",
                    "rules[0].apiGroups: Required value: resource rules must supply at least one api group",
                ),
                (
                    "rules = [{verbs: [get], nonResourceURLs: [/a]}, {verbs: [], apiGroups: ['']}, {resources: [a]}]",
                    "rules[1].verbs: Required value: verbs must contain at least one value
                     rules[1].resources: Required value: resource rules must supply at least one resource
                     rules[2].verbs: Required value: verbs must contain at least one value
                     rules[2].apiGroups: Required value: resource rules must supply at least one api group",
                ),
                (
                    "aggregationRule = {clusterRoleSelectors: [{matchLabels: {'a b': c}}]}",
                    "aggregationRule.clusterRoleSelectors[0].matchLabels: Invalid value: \"a b\": <name part>
                     aggregationRule.clusterRoleSelectors[0]: Invalid value: null: invalid label selector.",
                ),
                (
                    "aggregationRule = {clusterRoleSelectors: [{matchLabels: {a: '-'}}]}",
                    "aggregationRule.clusterRoleSelectors[0].matchLabels: Invalid value: \"-\": <label value>
                     aggregationRule.clusterRoleSelectors[0]: Invalid value: null: invalid label selector.",
                ),
                (
                    "aggregationRule = {clusterRoleSelectors: [{matchExpressions: [{key: a, operator: Exists, \
                     values: [b]}]}]}",
                    "aggregationRule.clusterRoleSelectors[0].matchExpressions[0].values: Forbidden: may not be \
                     specified when `operator` is 'Exists' or 'DoesNotExist'
                     aggregationRule.clusterRoleSelectors[0]: Invalid value: null: invalid label selector.",
                ),
                (
                    "aggregationRule = {clusterRoleSelectors: [{matchExpressions: [{key: a, operator: In, values: \
                     ['-']}]}]}",
                    "aggregationRule.clusterRoleSelectors[0].matchExpressions[0].values[0]: Invalid value: \"-\": \
                     <label value>
                     aggregationRule.clusterRoleSelectors[0]: Invalid value: null: invalid label selector.",
                ),
                (
                    "aggregationRule = {clusterRoleSelectors: [{matchExpressions: [{operator: DoesNotExist}]}]}",
                    "aggregationRule.clusterRoleSelectors[0].matchExpressions[0].key: Invalid value: \"\": name \
                     part must be non-empty
                     aggregationRule.clusterRoleSelectors[0].matchExpressions[0].key: Invalid value: \"\": <name part>
                     aggregationRule.clusterRoleSelectors[0]: Invalid value: null: invalid label selector.",
                ),
                (
                    "aggregationRule = {clusterRoleSelectors: [{matchLabels: {a: b}}, {matchExpressions: [{key: \
                     a/b/c, operator: ''}]}]}",
                    "aggregationRule.clusterRoleSelectors[1].matchExpressions[0].operator: Invalid value: \"\": not \
                     a valid selector operator
                     aggregationRule.clusterRoleSelectors[1].matchExpressions[0].key: Invalid value: \"a/b/c\": \
                     <label key>
                     aggregationRule.clusterRoleSelectors[1]: Invalid value: null: invalid label selector.",
                ),
                (
                    "metadata.name = \"a/b%c\"",
                    "metadata.name: Invalid value: \"a/b%c\": may not contain '/'
                     metadata.name: Invalid value: \"a/b%c\": may not contain '%'",
                ),
                ("metadata.generateName = \"..\"", "metadata.generateName: Invalid value: \"..\": may not be '..'"),
            ],
        );
    }
}
