//! ServiceAccount: who a pod is.
//!
//! Source: k8s.io/kubernetes `pkg/registry/core/serviceaccount/strategy.go`.

use fairlead_api::object::{Object, Value};

use crate::edit;
use crate::strategy::{Cell, Context, Strategy};

const MOUNTABLE_SECRETS: &str = "kubernetes.io/enforce-mountable-secrets";

#[derive(Debug)]
pub(crate) struct ServiceAccount;

impl Strategy for ServiceAccount {
    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        keep_names(object);
    }

    fn prepare_update(&self, _: &Context<'_>, object: &mut Object, _: &Object) {
        keep_names(object);
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        let has = |object: &Object| object.annotations().any(|(name, _)| name == MOUNTABLE_SECRETS);
        match has(object) && !old.is_some_and(has) {
            true => vec![format!(
                "metadata.annotations[{MOUNTABLE_SECRETS}]: deprecated in v1.32+; prefer separate namespaces to isolate access to \
                 mounted secrets"
            )],
            false => Vec::new(),
        }
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        vec![object.name().into(), Cell::Age(object.creation_timestamp())]
    }
}

/// References to secrets are names and nothing else.
fn keep_names(object: &mut Object) {
    for secret in edit::list(&mut object.fields, "secrets") {
        match secret {
            Value::Map(secret) => secret.retain(|field, _| field == "name"),
            other => *other = Value::Map(Default::default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{
        EMPTY_FINALIZER, LONG_LABEL, LONG_LABEL_KEY, each_is_created_as, each_is_refused, each_is_warned_of,
        each_prints,
    };

    const GOOD: &str = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: a, namespace: b}}";

    #[test]
    fn references_are_names() {
        let given = "secrets = [{name: a, kind: Secret, uid: u}]";
        each_is_created_as("", "serviceaccounts", GOOD, &[(given, "secrets = [{name: a}]"), ("", "")]);
    }

    #[test]
    fn names_are_domains() {
        each_is_refused(
            "",
            "serviceaccounts",
            GOOD,
            &[
                ("metadata.name = a.b", ""),
                ("metadata.namespace -", "metadata.namespace: Required value"),
                ("metadata.namespace = a.b", "metadata.namespace: Invalid value: \"a.b\": must not contain dots"),
                ("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
                ("metadata.name -", "metadata.name: Required value: name or generateName is required"),
                ("metadata.labels = {a: '-'}", "metadata.labels: Invalid value: \"-\": <label value>"),
                ("metadata.name = a_b", "metadata.name: Invalid value: \"a_b\": <subdomain>"),
                LONG_LABEL,
                LONG_LABEL_KEY,
                ("metadata.labels = {A.b/c: d}", "metadata.labels: Invalid value: \"A.b/c\": prefix part <subdomain>"),
                (
                    "metadata.labels = {a/: b}",
                    "metadata.labels: Invalid value: \"a/\": name part must be non-empty
                     metadata.labels: Invalid value: \"a/\": <name part>",
                ),
                ("metadata.labels = {/a: b}", "metadata.labels: Invalid value: \"/a\": prefix part must be non-empty"),
                (
                    "metadata.annotations = {\"a b/c\": d}",
                    "metadata.annotations: Invalid value: \"a b/c\": prefix part <subdomain>",
                ),
                ("metadata.annotations = {a/b/c: d}", "metadata.annotations: Invalid value: \"a/b/c\": <label key>"),
                EMPTY_FINALIZER,
                (
                    "metadata.finalizers = [\"-\", \"a.b/\"]",
                    "metadata.finalizers: Invalid value: \"-\": <name part>
                     metadata.finalizers: Invalid value: \"a.b/\": name part must be non-empty
                     metadata.finalizers: Invalid value: \"a.b/\": <name part>
                     metadata.finalizers[0]: Invalid value: \"-\": name is neither a standard finalizer name nor is \
                     it fully qualified",
                ),
                (
                    "metadata.generation = -1",
                    "metadata.generation: Invalid value: -1: must be greater than or equal to 0",
                ),
                (
                    "metadata.ownerReferences = [{apiVersion: apps/, kind: Pod, name: a, uid: u}]",
                    "metadata.ownerReferences.apiVersion: Invalid value: \"apps/\": version must not be empty",
                ),
                (
                    "metadata.ownerReferences = [{apiVersion: v1, kind: Pod, name: a, uid: \"\"}]",
                    "metadata.ownerReferences.uid: Invalid value: \"\": must not be empty",
                ),
                (
                    "metadata.ownerReferences = [{apiVersion: v1, kind: Pod, name: a, uid: u, controller: true}, \
                     {apiVersion: v1, kind: Pod, name: b, uid: v}, {apiVersion: apps/v1, kind: ReplicaSet, name: c, \
                     uid: w, controller: true, blockOwnerDeletion: true}]",
                    "metadata.ownerReferences: Invalid value: \
                     [{\"apiVersion\":\"v1\",\"kind\":\"Pod\",\"name\":\"a\",\"uid\":\"u\",\"controller\":true},\
                     {\"apiVersion\":\"v1\",\"kind\":\"Pod\",\"name\":\"b\",\"uid\":\"v\"},\
                     {\"apiVersion\":\"apps/v1\",\"kind\":\"ReplicaSet\",\"name\":\"c\",\"uid\":\"w\",\
                     \"controller\":true,\"blockOwnerDeletion\":true}]: Only one reference can have Controller set \
                     to true. Found \"true\" in references for Pod/a and ReplicaSet/c",
                ),
                (
                    "metadata.name = A
                     metadata.labels = {\"-\": \"-\"}
                     metadata.annotations = {\"-\": a}
                     metadata.finalizers = [a/b/c]",
                    "metadata.name: Invalid value: \"A\": <subdomain>
                     metadata.labels: Invalid value: \"-\": <name part>
                     metadata.labels: Invalid value: \"-\": <label value>
                     metadata.annotations: Invalid value: \"-\": <name part>
                     metadata.finalizers: Invalid value: \"a/b/c\": <label key>",
                ),
            ],
        );
    }

    #[test]
    fn clients_are_told_what_is_deprecated() {
        let said = "metadata.annotations[kubernetes.io/enforce-mountable-secrets]: deprecated in v1.32+; prefer separate \
                    namespaces to isolate access to mounted secrets";
        let given = "metadata.annotations = {kubernetes.io/enforce-mountable-secrets: 'true'}";
        each_is_warned_of("", "serviceaccounts", GOOD, &[("", ""), (given, said)]);
        each_prints("", "serviceaccounts", GOOD, &[("", "a | <unknown>")]);
    }
}
