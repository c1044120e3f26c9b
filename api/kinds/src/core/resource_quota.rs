//! ResourceQuota: how much the objects of a namespace may have together, all of them or those of a scope.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidateResourceQuota` and its neighbours),
//! `pkg/apis/core/helper/helpers.go`, `pkg/registry/core/resourcequota/strategy.go`.

use std::collections::BTreeSet;

use fairlead_api::field::Error;
use fairlead_api::object::{Object, Value};

use crate::check::{Cursor, internal, resources};
use crate::strategy::{Cell, Context, Errors, Part, Strategy};

const EXISTS_ONLY: &str = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, ResourceQuotaScopeNotTerminating, \
    ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity";

#[derive(Debug)]
pub(crate) struct ResourceQuota;

impl Strategy for ResourceQuota {
    fn default(&self, object: &mut Object) {
        for (part, list) in [("spec", "hard"), ("status", "hard"), ("status", "used")] {
            if let Some(Value::Map(part)) = object.fields.get_mut(part) {
                resources::round(part, list);
            }
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let mut errors = spec(object);
        status(object, &mut errors);
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let mut errors = Errors::new();
        if context.part == Part::Status {
            status(object, &mut errors);
            return errors;
        }
        errors = spec(object);
        let (now, old) = (Cursor::field(object, "spec"), Cursor::field(old, "spec"));
        let (now, old) = (now.get("scopes"), old.get("scopes"));
        if now.texts().collect::<BTreeSet<_>>() != old.texts().collect() {
            now.invalid_whole(&mut errors, "field is immutable");
        }
        errors
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        let spec = Cursor::field(object, "spec");
        let (hard, mut warnings) = (spec.get("hard"), Vec::new());
        let amount = |name: &str| resources::quantity(hard.key(name).value());
        for resource in ["cpu", "memory", "storage", "ephemeral-storage"].iter().filter(|_| old.is_none()) {
            let (request, limit) = (format!("requests.{resource}"), format!("limits.{resource}"));
            let bare = amount(resource).filter(|_| matches!(*resource, "cpu" | "memory"));
            let asked =
                amount(&request).map(|asked| (request, asked)).or(bare.map(|bare| ((*resource).to_owned(), bare)));
            if let (Some((request, asked)), Some(most)) = (asked, amount(&limit))
                && asked > most
            {
                warnings.push(format!("ResourceQuota {request} ({asked}) should be less than {limit} ({most})"));
            }
        }
        warnings
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let status = Cursor::field(object, "status");
        let (hard, used) = (status.get("hard"), status.get("used"));
        let (mut requests, mut limits) = (Vec::new(), Vec::new());
        for (resource, amount) in hard.entries() {
            let used = used.key(resource);
            let used = if used.is_absent() { "0" } else { used.text() };
            let text = format!("{resource}: {used}/{}", amount.text());
            if resource.starts_with("limits.") { limits.push(text) } else { requests.push(text) }
        }
        let age = Cell::Age(object.creation_timestamp());
        vec![object.name().into(), requests.join(", ").into(), limits.join(", ").into(), age]
    }
}

fn amounts(list: &Cursor<'_>, errors: &mut Errors) {
    for (resource, amount) in list.entries() {
        resources::quota_name(resource, &amount, errors);
        resources::amount(resource, &amount, errors);
    }
}

fn status(object: &Object, errors: &mut Errors) {
    let status = Cursor::field(object, "status");
    amounts(&status.get("hard"), errors);
    amounts(&status.get("used"), errors);
}

fn is_scope(scope: &str) -> bool {
    matches!(
        scope,
        "Terminating"
            | "NotTerminating"
            | "BestEffort"
            | "NotBestEffort"
            | "PriorityClass"
            | "VolumeAttributesClass"
            | "CrossNamespacePodAffinity"
    )
}

/// Whether objects of a scope have the resource.
fn has(scope: &str, resource: &str) -> bool {
    let is_compute =
        matches!(resource, "cpu" | "memory" | "limits.cpu" | "limits.memory" | "requests.cpu" | "requests.memory");
    match scope {
        "BestEffort" => resource == "pods",
        "VolumeAttributesClass" => matches!(resource, "persistentvolumeclaims" | "requests.storage"),
        scope if is_scope(scope) => resource == "pods" || is_compute,
        _ => true,
    }
}

/// How often a scope is wrong for a resource that the quota limits.
fn misfits(scope: &str, hard: &Cursor<'_>) -> usize {
    let is_known = |resource: &str, amount: &Cursor<'_>| {
        let mut problems = Errors::new();
        resources::quota_name(resource, amount, &mut problems);
        problems.is_empty() && !resource.contains('/')
    };
    hard.entries().filter(|(resource, amount)| !has(scope, resource) && is_known(resource, amount)).count()
}

fn conflicts(scopes: &BTreeSet<&str>) -> usize {
    let pairs = [["BestEffort", "NotBestEffort"], ["Terminating", "NotTerminating"]];
    pairs.iter().filter(|pair| pair.iter().all(|scope| scopes.contains(scope))).count()
}

fn spec(object: &Object) -> Errors {
    let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
    let (hard, scopes) = (spec.get("hard"), spec.get("scopes"));
    amounts(&hard, &mut errors);
    for scope in scopes.texts() {
        if !is_scope(scope) {
            scopes.invalid_whole(&mut errors, "unsupported scope");
        }
        for _ in 0..misfits(scope, &hard) {
            scopes.invalid_whole(&mut errors, "unsupported scope applied to resource");
        }
    }
    for _ in 0..conflicts(&scopes.texts().collect()) {
        scopes.invalid_whole(&mut errors, "conflicting scopes");
    }
    selector(&spec, &hard, &mut errors);
    errors
}

/// Upstream names the list of expressions, and never which of them.
fn selector(spec: &Cursor<'_>, hard: &Cursor<'_>, errors: &mut Errors) {
    let selector = spec.get("scopeSelector");
    let all = selector.get("matchExpressions");
    for expression in all.items() {
        let place = all.with(Some(expression.value()));
        let (scope, operator, values) = (place.get("scopeName"), place.get("operator"), place.get("values"));
        if !is_scope(scope.text()) {
            scope.invalid(errors, "unsupported scope");
        }
        for _ in 0..misfits(scope.text(), hard) {
            let shown = internal::shown("io.k8s.api.core.v1.ScopeSelector", &selector);
            errors.push(Error::invalid(all.path(), shown, "unsupported scope applied to resource"));
        }
        let has_values = matches!(scope.text(), "PriorityClass" | "VolumeAttributesClass") || !is_scope(scope.text());
        if !has_values && operator.text() != "Exists" {
            operator.invalid(errors, EXISTS_ONLY);
        }
        match operator.text() {
            "In" | "NotIn" if values.is_empty() => {
                let said = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
                values.required(errors, said);
            }
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                let said = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
                values.invalid_whole(errors, said);
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            _ => operator.invalid(errors, "not a valid selector operator"),
        }
    }
    // Upstream shows the other list of scopes.
    let scopes = all.items_by("scopeName").map(|(scope, _)| scope).collect();
    for _ in 0..conflicts(&scopes) {
        errors.push(Error::invalid(all.path(), spec.get("scopes").value().clone(), "conflicting scopes"));
    }
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{
        each_change_is_refused, each_is_created_as, each_is_refused, each_is_updated_to, each_is_warned_of, each_prints,
    };
    use crate::strategy::Part;

    const GOOD: &str = "
apiVersion: v1
kind: ResourceQuota
metadata: {name: a, namespace: b, creationTimestamp: 2023-11-14T22:00:00Z}
spec: {hard: {pods: '3', requests.cpu: '1'}, scopes: [NotBestEffort]}
status: {hard: {limits.cpu: '2', pods: '3', requests.cpu: '1'}, used: {pods: '1'}}
";

    #[test]
    fn each_part_changes_only_itself() {
        each_is_created_as("", "resourcequotas", GOOD, &[("", "status -")]);
        let all = "spec.hard.pods = '4'\nstatus.used.pods = '4'";
        each_is_updated_to("", "resourcequotas", Part::Main, GOOD, &[(all, "status.used.pods = '1'")]);
        each_is_updated_to("", "resourcequotas", Part::Status, GOOD, &[(all, "spec.hard.pods = '3'")]);
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let at = "spec.scopeSelector.matchExpressions";
        let selector = |expressions: &str| format!("spec.scopes -\n{at} = {expressions}");
        each_is_refused(
            "",
            "resourcequotas",
            GOOD,
            &[
("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
("metadata.namespace -", "metadata.namespace: Required value"),
("spec.hard = {pods: '-1'}", "spec.hard[pods]: Invalid value: \"-1\": must be greater than or equal to 0"),
("spec.hard = {count/pods: '1'}\nspec.scopes -", ""),
("spec.hard = {a/b/c: '1'}\nspec.scopes -", "spec.hard[a/b/c]: Invalid value: \"a/b/c\": <label key>"),
("spec.hard = {storage: 1Gi}\nspec.scopes -", "spec.hard[storage]: Invalid value: \"storage\": must be a standard resource for quota"),
("spec.hard = {services.nodeports: 1500m}\nspec.scopes -", "spec.hard[services.nodeports]: Invalid value: \"1500m\": must be an integer"),
("spec.hard = {requests.a.b/gpu: 100m}\nspec.scopes -", ""),
("spec.hard = {services: '1'}", "spec.scopes: Invalid value: [\"NotBestEffort\"]: unsupported scope applied to resource"),
("spec.hard = {pods: '1'}\nspec.scopes = [Terminating, NotTerminating]", "spec.scopes: Invalid value: [\"Terminating\",\"NotTerminating\"]: conflicting scopes"),
("spec.scopes -\nspec.scopeSelector.matchExpressions = [{scopeName: BestEffort, operator: DoesNotExist}]\nspec.hard = {pods: '1'}", "spec.scopeSelector.matchExpressions.operator: Invalid value: \"DoesNotExist\": must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity"),
("spec.scopes -\nspec.scopeSelector.matchExpressions = [{scopeName: PriorityClass, operator: NotIn, values: [a]}]", ""),
                (
                    "spec.hard = {gpu: '1', pods: 100m, cpu: '-1'}",
                    "spec.hard[cpu]: Invalid value: \"-1\": must be greater than or equal to 0
                     spec.hard[gpu]: Invalid value: \"gpu\": must be a standard resource type or fully qualified
                     spec.hard[gpu]: Invalid value: \"gpu\": must be a standard resource for quota
                     spec.hard[pods]: Invalid value: \"100m\": must be an integer",
                ),
                ("spec.scopes = [Mine]", "spec.scopes: Invalid value: [\"Mine\"]: unsupported scope"),
                (
                    "spec.scopes = [BestEffort]",
                    "spec.scopes: Invalid value: [\"BestEffort\"]: unsupported scope applied to resource",
                ),
                (
                    "spec.hard = {pods: '1'}\nspec.scopes = [BestEffort, NotBestEffort]",
                    "spec.scopes: Invalid value: [\"BestEffort\",\"NotBestEffort\"]: conflicting scopes",
                ),
                (
                    &selector("[{scopeName: Mine, operator: Is}]"),
                    &format!(
                        "{at}.scopeName: Invalid value: \"Mine\": unsupported scope
                         {at}.operator: Invalid value: \"Is\": not a valid selector operator"
                    ),
                ),
                (
                    &selector("[{scopeName: PriorityClass, operator: In}, {scopeName: PriorityClass, operator: Exists, values: [a]}]"),
                    &format!(
                        "{at}.values: Required value: must be at least one value when `operator` is 'In' or 'NotIn' for scope selector
                         {at}.values: Invalid value: [\"a\"]: must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope \
                         selector"
                    ),
                ),
                (
                    &selector("[{scopeName: Terminating, operator: In, values: [a]}]"),
                    &format!(
                        "{at}.operator: Invalid value: \"In\": must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, \
                         ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or \
                         ResourceQuotaScopeCrossNamespacePodAffinity"
                    ),
                ),
                (
                    &selector("[{scopeName: VolumeAttributesClass, operator: Exists}]\nspec.hard = {pods: '1'}"),
                    &format!(
                        "{at}: Invalid value: {{\"MatchExpressions\":[{{\"ScopeName\":\"VolumeAttributesClass\",\"Operator\":\"Exists\",\
                         \"Values\":null}}]}}: unsupported scope applied to resource"
                    ),
                ),
                (
                    "spec.scopes -
                     spec.hard = {'': '1'}",
                    "spec.hard[]: Invalid value: \"\": name part must be non-empty
                     spec.hard[]: Invalid value: \"\": <name part>
                     spec.hard[]: Invalid value: \"\": must be a standard resource for quota",
                ),
                (
                    "spec.scopes -
                     spec.hard = {requests.foo: '1'}",
                    "spec.hard[requests.foo]: Invalid value: \"requests.foo\": must be a standard resource type or \
                     fully qualified
                     spec.hard[requests.foo]: Invalid value: \"requests.foo\": must be a standard resource for quota",
                ),
                (
                    "spec.scopes -
                     spec.hard = {count/: '1'}",
                    "spec.hard[count/]: Invalid value: \"count/\": name part must be non-empty
                     spec.hard[count/]: Invalid value: \"count/\": <name part>",
                ),
                (
                    "spec.scopes -
                     spec.hard = {limits.hugepages-2Mi: 3Mi}",
                    "spec.hard[limits.hugepages-2Mi]: Invalid value: \"limits.hugepages-2Mi\": must be a standard \
                     resource type or fully qualified
                     spec.hard[limits.hugepages-2Mi]: Invalid value: \"limits.hugepages-2Mi\": must be a standard \
                     resource for quota",
                ),
                (
                    "spec.scopes = [BestEffort, NotBestEffort, Terminating, NotTerminating]
                     spec.hard = {pods: '1'}",
                    "spec.scopes: Invalid value: \
                     [\"BestEffort\",\"NotBestEffort\",\"Terminating\",\"NotTerminating\"]: conflicting scopes
                     spec.scopes: Invalid value: \
                     [\"BestEffort\",\"NotBestEffort\",\"Terminating\",\"NotTerminating\"]: conflicting scopes",
                ),
                (
                    "spec.scopes -
                     spec.hard = {pods: '1'}
                     spec.scopeSelector.matchExpressions = [{scopeName: BestEffort, operator: Exists}, {scopeName: \
                     NotBestEffort, operator: Exists}]",
                    "spec.scopeSelector.matchExpressions: Invalid value: null: conflicting scopes",
                ),
            ],
        );
    }

    #[test]
    fn scopes_stay() {
        each_change_is_refused(
            "",
            "resourcequotas",
            Part::Main,
            GOOD,
            &[
                ("spec.scopes = [Terminating]", "spec.scopes: Invalid value: [\"Terminating\"]: field is immutable"),
                ("spec.scopes -", "spec.scopes: Invalid value: null: field is immutable"),
            ],
        );
        each_change_is_refused(
            "",
            "resourcequotas",
            Part::Status,
            GOOD,
            &[(
                "status.used.pods = '-1'",
                "status.used[pods]: Invalid value: \"-1\": must be greater than or equal to 0",
            )],
        );
    }

    #[test]
    fn clients_are_told_of_requests_beyond_limits() {
        each_is_warned_of(
            "",
            "resourcequotas",
            GOOD,
            &[
                ("", ""),
                (
                    "spec.hard = {cpu: '3', limits.cpu: '2', requests.memory: 2Gi, limits.memory: 1Gi}",
                    "ResourceQuota cpu (3) should be less than limits.cpu (2)
                     ResourceQuota requests.memory (2Gi) should be less than limits.memory (1Gi)",
                ),
            ],
        );
    }

    #[test]
    fn rows_are_those_of_upstreams_printer() {
        each_prints(
            "",
            "resourcequotas",
            GOOD,
            &[("", "a | pods: 1/3, requests.cpu: 0/1 | limits.cpu: 0/2 | 13m"), ("status -", "a |  |  | 13m")],
        );
    }
}
