//! Lease: who holds something, and until when unless it says so again.
//!
//! Source: k8s.io/kubernetes `pkg/apis/coordination/validation/validation.go`, `pkg/registry/coordination/lease/strategy.go`.

use fairlead_api::object::Object;

use super::election;
use crate::check::Cursor;
use crate::generic::remove;
use crate::strategy::{Cell, Context, Errors, Finalizers, Strategy, Writes};

/// What belongs to coordinated leader election, which is off.
const OFF: [&str; 2] = ["strategy", "preferredHolder"];

#[derive(Debug)]
pub(crate) struct Lease;

impl Strategy for Lease {
    fn writes(&self) -> Writes {
        Writes { create_on_update: true, unconditional_update: false }
    }

    fn finalizers(&self) -> Finalizers {
        Finalizers::Any
    }

    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        drop_unless(object, |_| false);
    }

    fn prepare_update(&self, _: &Context<'_>, object: &mut Object, old: &Object) {
        drop_unless(object, |name| Cursor::field(old, "spec").has(name));
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
        let (seconds, transitions) = (spec.get("leaseDurationSeconds"), spec.get("leaseTransitions"));
        if seconds.is_present() && seconds.int() <= 0 {
            seconds.invalid(&mut errors, "must be greater than 0");
        }
        transitions.not_negative(&mut errors);
        let (strategy, holder) = (spec.get("strategy"), spec.get("preferredHolder"));
        if strategy.is_present() {
            election(&strategy, &mut errors);
        }
        if !holder.text().is_empty() && strategy.text().is_empty() {
            holder.forbidden(&mut errors, "may only be specified if `strategy` is defined");
        }
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let spec = Cursor::field(object, "spec");
        vec![object.name().into(), spec.get("holderIdentity").text().into(), Cell::Age(object.creation_timestamp())]
    }
}

fn drop_unless(object: &mut Object, is_kept: impl Fn(&str) -> bool) {
    OFF.iter().filter(|name| !is_kept(name)).for_each(|name| remove(object, "spec", name));
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{
        each_change_is_refused, each_is_created_as, each_is_refused, each_is_updated_to, each_prints,
    };
    use crate::strategy::Part;

    const GROUP: &str = "coordination.k8s.io";
    const GOOD: &str = "
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: a, namespace: b, creationTimestamp: 2023-11-14T22:00:00Z}
spec: {holderIdentity: me, leaseDurationSeconds: 15}
";

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        each_is_refused(
            GROUP,
            "leases",
            GOOD,
            &[
                ("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
                ("metadata.namespace -", "metadata.namespace: Required value"),
                (
                    "spec.leaseDurationSeconds = -5",
                    "spec.leaseDurationSeconds: Invalid value: -5: must be greater than 0",
                ),
                (
                    "spec.leaseTransitions = -1",
                    "spec.leaseTransitions: Invalid value: -1: must be greater than or equal to 0",
                ),
                ("spec.leaseTransitions = 0", ""),
                (
                    "spec = {leaseDurationSeconds: 0, leaseTransitions: -1}",
                    "spec.leaseDurationSeconds: Invalid value: 0: must be greater than 0
                     spec.leaseTransitions: Invalid value: -1: must be greater than or equal to 0",
                ),
                ("spec -", ""),
                (
                    "spec.leaseTransitions = -2147483648",
                    "spec.leaseTransitions: Invalid value: -2147483648: must be greater than or equal to 0",
                ),
                (
                    "spec.leaseDurationSeconds = -1\nmetadata.name = a_b",
                    "metadata.name: Invalid value: \"a_b\": <subdomain>
                     spec.leaseDurationSeconds: Invalid value: -1: must be greater than 0",
                ),
                ("metadata.name = a..b", "metadata.name: Invalid value: \"a..b\": <subdomain>"),
                (
                    &format!("metadata.name = {}", "a".repeat(254)),
                    &format!(
                        "metadata.name: Invalid value: \"{}\": must be no more than 253 characters",
                        "a".repeat(254)
                    ),
                ),
                ("metadata.name -", "metadata.name: Required value: name or generateName is required"),
                (
                    "metadata.generation = -1",
                    "metadata.generation: Invalid value: -1: must be greater than or equal to 0",
                ),
                (
                    "metadata.labels = {A.io/b: c}",
                    "metadata.labels: Invalid value: \"A.io/b\": prefix part <subdomain>",
                ),
                (
                    &format!("metadata.labels = {{b: {}}}", "a".repeat(64)),
                    &format!("metadata.labels: Invalid value: \"{}\": must be no more than 63 bytes", "a".repeat(64)),
                ),
                (
                    "metadata.annotations = {/b: c}",
                    "metadata.annotations: Invalid value: \"/b\": prefix part must be non-empty",
                ),
                (
                    "metadata.finalizers = [a b, -/c]",
                    "metadata.finalizers: Invalid value: \"a b\": <name part>
                     metadata.finalizers: Invalid value: \"-/c\": prefix part <subdomain>",
                ),
                (
                    "metadata.ownerReferences = [{apiVersion: a/b/c, kind: Pod, name: a, uid: u}]",
                    "metadata.ownerReferences.apiVersion: Invalid value: \"a/b/c\": version must not be empty",
                ),
                (
                    "metadata.ownerReferences = [{apiVersion: v1, kind: Pod}]",
                    "metadata.ownerReferences.name: Invalid value: \"\": must not be empty
                     metadata.ownerReferences.uid: Invalid value: \"\": must not be empty",
                ),
                (
                    "spec.leaseDurationSeconds = 0\nspec.leaseTransitions = -1\nmetadata.labels = {x: '-'}",
                    "metadata.labels: Invalid value: \"-\": <label value>
                     spec.leaseDurationSeconds: Invalid value: 0: must be greater than 0
                     spec.leaseTransitions: Invalid value: -1: must be greater than or equal to 0",
                ),
                ("metadata.generateName = A_-", "metadata.generateName: Invalid value: \"A_-\": <subdomain>"),
                (
                    "metadata.ownerReferences = [{apiVersion: v1, kind: Event, name: a, controller: true}]",
                    "metadata.ownerReferences.uid: Invalid value: \"\": must not be empty
                     metadata.ownerReferences: Invalid value: \
                     {\"apiVersion\":\"v1\",\"kind\":\"Event\",\"name\":\"a\",\"uid\":\"\",\"controller\":true}: \
                     /v1, Kind=Event is disallowed from being an owner",
                ),
                (
                    "metadata.finalizers = [orphan, foregroundDeletion, a b]",
                    "metadata.finalizers: Invalid value: \"a b\": <name part>
                     metadata.finalizers: Invalid value: [\"orphan\",\"foregroundDeletion\",\"a b\"]: finalizer \
                     orphan and foregroundDeletion cannot be both set",
                ),
                (
                    "metadata.labels = {'': a}",
                    "metadata.labels: Invalid value: \"\": name part must be non-empty
                     metadata.labels: Invalid value: \"\": <name part>",
                ),
                (
                    &format!("metadata.annotations = {{A_B: c, a/b/c: {}}}", "x".repeat(262144)),
                    "metadata.annotations: Invalid value: \"a/b/c\": <label key>
                     metadata.annotations: Too long: may not be more than 262144 bytes",
                ),
            ],
        );
    }

    #[test]
    fn what_belongs_to_a_feature_that_is_off_is_dropped_unless_it_is_there() {
        let all = "spec.strategy = Mine\nspec.preferredHolder = you";
        let gone = "spec.strategy -\nspec.preferredHolder -";
        each_is_created_as(GROUP, "leases", GOOD, &[(all, gone)]);
        each_is_updated_to(GROUP, "leases", Part::Main, GOOD, &[(all, gone)]);
        each_change_is_refused(
            GROUP,
            "leases",
            Part::Main,
            &GOOD.replace("15}", "15, strategy: a.b/c, preferredHolder: you}"),
            &[
                (
                    "spec.strategy = Mine",
                    "spec.strategy.strategy: Unsupported value: \"Mine\": supported values: \"OldestEmulationVersion\"",
                ),
                ("spec.strategy -", "spec.preferredHolder: Forbidden: may only be specified if `strategy` is defined"),
            ],
        );
    }

    #[test]
    fn rows_are_those_of_upstreams_printer() {
        each_prints(GROUP, "leases", GOOD, &[("", "a | me | 13m"), ("spec -", "a |  | 13m")]);
    }
}
