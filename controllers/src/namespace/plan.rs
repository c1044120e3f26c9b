//! What a namespace that ends says of its end, and what comes next. Pure; words are upstream's.
//!
//! While pods are left, upstream says that all content is removed; we say that they are left.
//! Source: upstream `pkg/controller/namespace/deletion/{status_condition_utils,namespaced_resources_deleter}.go`.

use std::collections::BTreeMap;

use fairlead_api::object::{Object, Value};
use fairlead_api::time::Instant;
use fairlead_client::rest::Resource;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Namespace, NamespaceCondition};

/// What holds a namespace until we let go.
const FINALIZER: &str = "kubernetes";

/// How long others may need to let go of what is left.
const FINALIZERS_SECONDS: i64 = 15;

/// Whether new things may come into a namespace.
pub(crate) fn is_active(namespace: &Object) -> bool {
    phase(namespace) == Some("Active") && namespace.deletion_timestamp().is_none()
}

fn phase(namespace: &Object) -> Option<&str> {
    namespace.fields.get("status")?.as_map()?.text("phase")
}

fn finalizers(namespace: &Object) -> &[Value] {
    let spec = namespace.fields.get("spec");
    spec.and_then(|spec| spec.at(&["finalizers"])?.as_list()).unwrap_or_default()
}

/// Whether we have let go already.
pub(super) fn is_finalized(namespace: &Object) -> bool {
    !finalizers(namespace).iter().any(|each| each.as_str() == Some(FINALIZER))
}

/// The namespace without our hold on it.
pub(super) fn finalized(mut namespace: Object) -> Object {
    let others = finalizers(&namespace).iter().filter(|each| each.as_str() != Some(FINALIZER)).cloned();
    let others: Vec<Value> = others.collect();
    namespace.fields.map_entry("spec").insert("finalizers", others);
    namespace
}

/// What is left of a resource.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Left {
    pub(super) resource: Resource,
    pub(super) count: usize,
    /// What holds how many of them.
    pub(super) finalizers: BTreeMap<String, usize>,
}

impl Left {
    pub(super) fn of(resource: &Resource, objects: &[Object]) -> Left {
        let mut finalizers = BTreeMap::new();
        for finalizer in objects.iter().flat_map(Object::finalizers) {
            *finalizers.entry(finalizer.to_owned()).or_default() += 1;
        }
        Left { resource: resource.clone(), count: objects.len(), finalizers }
    }
}

/// What was found in a namespace, and done about it.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Why not all resources are known.
    pub(super) discovery: Option<(usize, String)>,
    /// What went wrong.
    pub(super) failures: Vec<String>,
    /// Resources of which something is left.
    pub(super) left: Vec<Left>,
    /// How long that may take.
    pub(super) seconds: i64,
}

impl Findings {
    /// Takes in what is left of a resource whose objects may need so long to end.
    pub(super) fn add(&mut self, namespace: &str, left: Left, grace_seconds: i64) {
        if left.count == 0 {
            return;
        }
        let seconds = match (grace_seconds, left.finalizers.is_empty()) {
            (0, true) => {
                let Resource { group_version, name, .. } = &left.resource;
                let (group, version) = (&group_version.group, &group_version.version);
                let gvr = format!("{group}/{version}, Resource={name}");
                self.failures.push(format!("unexpected items still remain in namespace: {namespace} for gvr: {gvr}"));
                0
            }
            (0, false) => FINALIZERS_SECONDS,
            (grace, _) => grace,
        };
        self.seconds = self.seconds.max(seconds);
        self.left.push(left);
    }

    fn conditions(&self) -> [NamespaceCondition; 5] {
        let discovery = self.discovery.as_ref().map(|(groups, why)| {
            ("DiscoveryFailed", format!("Discovery failed for some groups, {groups} failing: {why}"))
        });
        let mut failures = self.failures.clone();
        failures.sort();
        let failures = (!failures.is_empty()).then(|| {
            let (count, all) = (failures.len(), failures.join(", "));
            ("ContentDeletionFailed", format!("Failed to delete all resource types, {count} remaining: {all}"))
        });
        let mut left: Vec<String> = Vec::new();
        let mut holders: BTreeMap<&str, usize> = BTreeMap::new();
        for Left { resource, count, finalizers } in &self.left {
            left.push(format!("{}.{} has {count} resource instances", resource.name, resource.group_version.group));
            finalizers.iter().for_each(|(name, count)| *holders.entry(name).or_default() += count);
        }
        left.sort();
        let holders: Vec<_> =
            holders.iter().map(|(name, count)| format!("{name} in {count} resource instances")).collect();
        let some = |list: &[String], reason, words: &str| {
            (!list.is_empty()).then(|| (reason, format!("Some {words} remaining: {}", list.join(", "))))
        };
        let removed = ("ContentRemoved", "All content successfully removed");
        [
            condition(
                "NamespaceDeletionDiscoveryFailure",
                discovery,
                ("ResourcesDiscovered", "All resources successfully discovered"),
            ),
            condition(
                "NamespaceDeletionGroupVersionParsingFailure",
                None,
                ("ParsedGroupVersions", "All legacy kube types successfully parsed"),
            ),
            condition(
                "NamespaceDeletionContentFailure",
                failures,
                ("ContentDeleted", "All content successfully deleted, may be waiting on finalization"),
            ),
            condition("NamespaceContentRemaining", some(&left, "SomeResourcesRemain", "resources are"), removed),
            condition(
                "NamespaceFinalizersRemaining",
                some(&holders, "SomeFinalizersRemain", "content in the namespace has finalizers"),
                removed,
            ),
        ]
    }
}

/// One that is true when something is wrong.
fn condition(name: &str, wrong: Option<(&str, String)>, right: (&str, &str)) -> NamespaceCondition {
    let condition = NamespaceCondition::default().with_type(name);
    match wrong {
        Some((reason, message)) => condition.with_status("True").with_reason(reason).with_message(message),
        None => condition.with_status("False").with_reason(right.0).with_message(right.1),
    }
}

/// The namespace with the status that it should have; `None` when it has it.
pub(super) fn with_status(namespace: &Object, findings: Option<&Findings>, now: Instant) -> Option<Object> {
    let mut told = Namespace::from_ref(namespace).clone();
    told.status_mut().set_phase("Terminating");
    for condition in findings.into_iter().flat_map(Findings::conditions) {
        told.status_mut().set_condition(condition.with_last_transition_time(now));
    }
    (*told != *namespace).then(|| told.into_object())
}

/// How long pods may still take to end; 0 when their time is over.
pub(super) fn grace_seconds(pods: &[Object], deleted: Instant, now: Instant) -> i64 {
    let running = pods.iter().filter(|pod| {
        let phase = pod.fields.get("status").and_then(|status| status.as_map()?.text("phase"));
        !matches!(phase, Some("Succeeded" | "Failed"))
    });
    let grace =
        running.filter_map(|pod| pod.fields.get("spec")?.at(&["terminationGracePeriodSeconds"])?.as_int()).max();
    grace.filter(|grace| now.seconds - deleted.seconds < *grace).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use fairlead_api::object::Map;

    use super::*;
    use crate::resources::{NAMESPACES, PODS};

    const NOW: Instant = Instant { seconds: 1_000_000_000, nanos: 0 };

    fn namespace() -> Object {
        let mut namespace = Object { kind: NAMESPACES.gvk(), fields: Map::new() };
        namespace.set_name("a");
        namespace.fields.map_entry("spec").insert("finalizers", vec![Value::from("x/y"), Value::from(FINALIZER)]);
        namespace
    }

    fn told(namespace: &Object) -> Vec<String> {
        let conditions = namespace.fields.get("status").unwrap().at(&["conditions"]).unwrap().as_list().unwrap();
        let line = |each: &Value| {
            let text = |field| each.as_map().unwrap().text(field).unwrap();
            format!("{}={} {}: {}", text("type"), text("status"), text("reason"), text("message"))
        };
        conditions.iter().map(line).collect()
    }

    #[test]
    fn what_is_left_and_what_holds_it_is_told_in_upstreams_words() {
        let mut pod = Object { kind: PODS.gvk(), fields: Map::new() };
        pod.set_finalizers(["x/y".to_owned()]);
        let mut findings = Findings::default();
        findings.add("a", Left::of(&PODS, &[pod]), 0);
        assert_eq!((findings.seconds, findings.failures.len()), (FINALIZERS_SECONDS, 0));
        let first = with_status(&namespace(), Some(&findings), NOW).unwrap();
        assert_eq!(
            told(&first),
            [
                "NamespaceDeletionDiscoveryFailure=False ResourcesDiscovered: All resources successfully discovered",
                "NamespaceDeletionGroupVersionParsingFailure=False ParsedGroupVersions: All legacy kube types successfully parsed",
                "NamespaceDeletionContentFailure=False ContentDeleted: All content successfully deleted, may be waiting on finalization",
                "NamespaceContentRemaining=True SomeResourcesRemain: Some resources are remaining: pods. has 1 resource instances",
                "NamespaceFinalizersRemaining=True SomeFinalizersRemain: Some content in the namespace has finalizers remaining: x/y in 1 resource instances",
            ]
        );
        let later = Instant { seconds: NOW.seconds + 60, ..NOW };
        assert_eq!(with_status(&first, Some(&findings), later), None);
        let second = with_status(&first, Some(&Findings::default()), later).unwrap();
        assert!(told(&second)[3].starts_with("NamespaceContentRemaining=False"));
    }

    #[test]
    fn only_our_own_hold_is_let_go() {
        let namespace = namespace();
        assert!(!is_finalized(&namespace));
        let finalized = finalized(namespace);
        assert!(is_finalized(&finalized));
        assert_eq!(finalizers(&finalized), [Value::from("x/y")]);
    }

    #[test]
    fn pods_have_their_time_and_no_more() {
        let pod = |seconds: i64, phase: &str| {
            let mut pod = Object { kind: PODS.gvk(), fields: Map::new() };
            pod.fields.map_entry("spec").insert("terminationGracePeriodSeconds", seconds);
            pod.fields.map_entry("status").insert("phase", phase);
            pod
        };
        let pods = [pod(30, "Running"), pod(10, "Pending"), pod(600, "Succeeded")];
        let after = |seconds| Instant { seconds: NOW.seconds + seconds, ..NOW };
        assert_eq!((grace_seconds(&pods, NOW, after(29)), grace_seconds(&pods, NOW, after(30))), (30, 0));
    }
}
