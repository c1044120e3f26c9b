//! What real clusters show badly: the queries sent, failed reads, cycles and hostile text. `e2e/why` has the causes.

use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;
use fairlead_typed::Instant;

use super::*;

/// `kind` may begin with an API version and a space.
pub(super) fn object(kind: &str, name: &str, metadata: &str, rest: &str) -> Object {
    let (version, kind) = kind.split_once(' ').unwrap_or(("v1", kind));
    let text = format!(
        "apiVersion: {version}\nkind: {kind}\nmetadata: {{name: {name}, uid: {name}, namespace: ns, {metadata}}}\n{rest}"
    );
    body::decode(text.as_bytes(), Form::Yaml, None, Unknown::Ignore).unwrap().object
}

/// Lists ignore selectors. Kinds in `forbidden` cannot be read.
pub(super) fn explain(objects: &[Object], forbidden: &[&str]) -> (Report, Vec<Query>) {
    run(objects, forbidden, "\x1b[2Jboom", &mut |facts| facts.explain(&objects[0]))
}

type Rules<'a> = &'a mut dyn FnMut(&mut Facts) -> Result<Report, Box<Query>>;

pub(super) fn run(objects: &[Object], forbidden: &[&str], log: &str, rules: Rules) -> (Report, Vec<Query>) {
    let mut facts = Facts::new(Instant { seconds: 2_000_000_000, nanos: 0 }, "kubectl");
    let of = |resource: &str, name: Option<&str>| match resource.split('.').next().unwrap() {
        kind if forbidden.contains(&kind) => Fact::Unavailable(format!("{kind} is forbidden")),
        kind => Fact::Objects(
            objects
                .iter()
                .filter(|each| each.kind.kind == kind && name.is_none_or(|name| name == each.name()))
                .cloned()
                .collect(),
        ),
    };
    loop {
        let query = match rules(&mut facts) {
            Ok(report) => return (report, facts.results.into_keys().collect()),
            Err(query) => *query,
        };
        let fact = match &query {
            Query::Get { resource, name, .. } => of(resource, Some(name)),
            Query::List { resource, .. } | Query::Sample { resource, .. } => of(resource, None),
            _ => Fact::Lines(vec![log.to_owned()]),
        };
        facts.insert(query, fact);
    }
}

fn mounting(secret: &str) -> Object {
    let spec = format!(
        "spec: {{nodeName: a, containers: [{{name: c, volumeMounts: [{{name: v}}]}}], volumes: [{{name: v, secret: {{secretName: '{secret}'}}}}]}}"
    );
    object("Pod", "p", "creationTimestamp: '2020-01-01T00:00:00Z'", &spec)
}

#[test]
fn a_ready_pod_without_containers_needs_only_its_warnings() {
    let pod = object("Pod", "p", "", "spec: {nodeName: a}\nstatus: {conditions: [{type: Ready, status: 'True'}]}");
    let (report, queries) = explain(&[pod], &[]);
    assert_eq!((report.verdict, queries.len()), (Verdict::Healthy, 1));
}

#[test]
fn an_unschedulable_pod_lists_the_pods_of_few_nodes() {
    let pod = "spec: {containers: [{name: c, resources: {requests: {cpu: 3}}}]}\n\
        status: {conditions: [{type: PodScheduled, status: 'False', message: '0/100 nodes are available: 100 Insufficient cpu.'}]}";
    let nodes = (0..100).map(|index| object("Node", &format!("n{index}"), "", "status: {allocatable: {cpu: 4}}"));
    let (report, queries) = explain(&[object("Pod", "p", "", pod)].into_iter().chain(nodes).collect::<Vec<_>>(), &[]);
    assert!(report.summary.contains("has 1 that is not requested"), "{report}");
    let by_node = |query: &&Query| matches!(query, Query::List { fields, .. } if fields.starts_with("spec.nodeName=n"));
    assert_eq!((queries.len(), queries.iter().filter(by_node).count()), (6, 5), "{queries:?}");
}

#[test]
fn a_missing_volume_source_needs_no_events() {
    let (_, queries) = explain(&[mounting("s")], &["Node"]);
    assert!(!queries.iter().any(|query| matches!(query, Query::List { .. })), "{queries:?}");
}

#[test]
fn a_forbidden_read_is_not_taken_for_absence() {
    assert_eq!(explain(&[mounting("s")], &["Node"]).0.reason, "SecretMissing");
    let (report, _) = explain(&[mounting("s")], &["Node", "Secret"]);
    assert_eq!(
        (report.verdict, report.notes.join(", ").as_str()),
        (Verdict::Unknown, "Node is forbidden, Secret is forbidden")
    );
    let service = object("Service", "s", "", "spec: {selector: {a: b}}");
    assert_eq!(explain(&[service], &["Pod", "EndpointSlice"]).0.verdict, Verdict::Unknown);
}

#[test]
fn a_name_stays_one_argument_of_a_fix() {
    for (name, word) in [("a; $(b)", "'a; $(b)'"), ("--server=x", "NAME")] {
        let fixes = explain(&[mounting(name)], &["Node"]).0.fixes;
        assert_eq!(fixes, [format!("kubectl -n ns create secret generic {word} --from-literal=KEY=VALUE")]);
    }
}

#[test]
fn a_fix_that_removes_a_claim_warns_of_data_loss() {
    let metadata = "deletionTimestamp: '2020-01-01T00:00:00Z', finalizers: [kubernetes.io/pvc-protection]";
    let pod = object("Pod", "p", "", "spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: c}}]}");
    let (report, _) = explain(&[object("PersistentVolumeClaim", "c", metadata, ""), pod], &[]);
    assert!(report.fixes[0].ends_with("may delete its data"), "{report}");
}

#[test]
fn a_cycle_of_owners_is_named() {
    let owned = |name, owner| {
        let metadata = format!(
            "deletionTimestamp: '2020-01-01T00:00:00Z', finalizers: [foregroundDeletion], \
             ownerReferences: [{{apiVersion: v1, kind: Secret, name: x, uid: x}}, \
             {{apiVersion: v1, kind: ConfigMap, name: {owner}, uid: {owner}, blockOwnerDeletion: true}}]"
        );
        object("ConfigMap", name, &metadata, "")
    };
    let (report, _) = explain(&[owned("a", "b"), owned("b", "c"), owned("c", "a")], &[]);
    assert_eq!(report.reason, "OwnerCycle");
    assert!(report.fixes[0].contains(r#""/metadata/ownerReferences/1/blockOwnerDeletion","value":false"#), "{report}");
}

#[test]
fn control_characters_of_a_log_are_escaped() {
    let pod = "spec: {containers: [{name: c}]}\nstatus: {phase: Failed, containerStatuses: [{name: c, state: {terminated: {exitCode: 1}}}]}";
    let text = explain(&[object("Pod", "p", "", pod)], &[]).0.to_string();
    assert!(text.contains(r"\u{1b}[2Jboom") && !text.contains('\x1b'), "{text}");
}

#[test]
fn connection_rejects_other_forms() {
    assert_eq!(
        "svc/db.prod.svc.cluster.local:53/udp".parse::<Connection>().unwrap(),
        "db.prod:53/UDP".parse().unwrap()
    );
    for text in ["db", ":1", "db:", "db.:1", "a/b:1", "db:1/icmp", "10.0.0.1:80"] {
        assert!(text.parse::<Connection>().is_err(), "{text}");
    }
}

const OLD: &str = "creationTimestamp: '2020-01-01T00:00:00Z', generation: 2";

pub(super) fn deleted(finalizer: &str) -> String {
    format!("deletionTimestamp: '2020-01-01T00:00:00Z', finalizers: [{finalizer}]")
}

fn warning(reason: &str, uid: &str) -> Object {
    object("Event", "e", "", &format!("type: Warning\nreason: {reason}\nmessage: m\ninvolvedObject: {{uid: '{uid}'}}"))
}

#[test]
fn no_fix_removes_a_finalizer_of_the_control_plane() {
    for finalizer in ["orphan", "foregroundDeletion", "customresourcecleanup.apiextensions.k8s.io"] {
        let (report, _) = explain(&[object("ConfigMap", "c", &deleted(finalizer), "")], &["Pod"]);
        assert_eq!((report.verdict, report.fixes.len()), (Verdict::Unknown, 0), "{report}");
    }
}

#[test]
fn a_foreground_deletion_does_not_list_all_pods() {
    for kind in ["Pod", "apps/v1 ReplicaSet", "apps/v1 StatefulSet", "apps/v1 DaemonSet", "batch/v1 Job"] {
        let owner = object(kind, "o", &deleted("foregroundDeletion"), "spec: {selector: {matchLabels: {a: b}}}");
        let is_wide = |query: &Query| matches!(query, Query::List { resource, labels, .. } if resource.starts_with("Pod.") && labels.is_empty());
        assert!(!explain(&[owner], &[]).1.iter().any(is_wide), "{kind}");
    }
}

#[test]
fn a_stale_or_undecided_status_is_not_health() {
    for (kind, rest) in [
        ("apps/v1 ReplicaSet", "status: {observedGeneration: 1, readyReplicas: 3}"),
        ("apps/v1 StatefulSet", "status: {observedGeneration: 1, readyReplicas: 1, updatedReplicas: 1}"),
        ("apps/v1 DaemonSet", "status: {desiredNumberScheduled: 1, numberReady: 1, updatedNumberScheduled: 1}"),
        (
            "apps/v1 Deployment",
            "status: {observedGeneration: 2, replicas: 2, availableReplicas: 2, updatedReplicas: 1}",
        ),
        ("a.dev/v1 Thing", "status: {conditions: [{type: Accepted, status: 'True'}, {type: Ready, status: Unknown}]}"),
        ("a.dev/v1 Thing", "status: {conditions: [{type: Ready, status: 'True', observedGeneration: 1}]}"),
        ("snapshot.storage.k8s.io/v1 VolumeSnapshot", ""),
    ] {
        assert_eq!(explain(&[object(kind, "o", OLD, rest)], &[]).0.verdict, Verdict::Unknown, "{kind} {rest}");
    }
    let service = object("Service", "s", OLD, "spec: {selector: {a: b}}");
    let (report, _) = explain(&[object("Endpoints", "s", "", ""), service, object("Pod", "p", OLD, "")], &[]);
    assert_eq!(report.verdict, Verdict::Unknown);
}

#[test]
fn a_cause_needs_evidence_that_applies() {
    for (kind, rest, event, reason) in [
        ("batch/v1 Job", "status: {conditions: [{type: Failed, status: 'True'}]}", "Other", "Unknown"),
        ("batch/v1 Job", "status: {active: 1}", "FailedCreate", "Unknown"),
        ("apps/v1 ReplicaSet", "status: {observedGeneration: 2, readyReplicas: 1}", "FailedCreate", "Unknown"),
        ("Service", "spec: {type: LoadBalancer, selector: {a: b}}", "FailedToUpdateEndpoint", "LoadBalancerPending"),
        ("Pod", "spec: {volumes: [{name: v, ephemeral: {}}]}", "FailedBinding", "ClaimRejected"),
    ] {
        assert_eq!(explain(&[object(kind, "o", OLD, rest), warning(event, "o")], &["Pod"]).0.reason, reason, "{rest}");
    }
}

#[test]
fn rarer_states_of_pods_are_explained() {
    let reason = |objects: &[Object]| explain(objects, &["Node"]).0.reason;
    let mirror = object("Pod", "p", "annotations: {kubernetes.io/config.mirror: hash}", "spec: {nodeName: a}");
    assert_eq!(reason(&[mirror, warning("FailedMount", "hash")]), "MountFailed");
    let resized = "spec: {nodeName: a}\nstatus: {conditions: [{type: Ready, status: 'True'}, {type: PodResizePending, status: 'True'}]}";
    assert_eq!(reason(&[object("Pod", "p", "", resized)]), "ResizePending");
    let nominated = "status: {nominatedNodeName: a, conditions: [{type: PodScheduled, status: 'False', message: m}]}";
    assert_eq!(reason(&[object("Pod", "p", "", nominated), object("Pod", "v", &deleted("a/b"), "")]), "Finalizer");
    let running = "status: {containerStatuses: [{name: c, state: {running: {}}}]}";
    assert_eq!(
        reason(&[object("Pod", "p", &(deleted("a/b") + ", deletionGracePeriodSeconds: 30"), running)]),
        "Unknown"
    );
    assert_eq!(explain(&[mounting("other/s")], &["Node", "Secret"]).0.reason, "SecretMissing");
}

#[test]
fn a_budget_does_not_hold_a_pod_that_eviction_exempts() {
    for (phase, policy, reason) in [
        ("Running", "IfHealthyBudget", "BudgetBlocks"),
        ("Running", "AlwaysAllow", "NodeCordoned"),
        ("Pending", "IfHealthyBudget", "NodeCordoned"),
    ] {
        let budget = format!(
            "spec: {{selector: {{}}, unhealthyPodEvictionPolicy: {policy}}}\nstatus: {{expectedPods: 1, desiredHealthy: 1}}"
        );
        let objects = [
            object(
                "Node",
                "a",
                "",
                "spec: {unschedulable: true}\nstatus: {conditions: [{type: Ready, status: 'True'}]}",
            ),
            object("Pod", "p", "", &format!("status: {{phase: {phase}}}")),
            object("policy/v1 PodDisruptionBudget", "b", "", &budget),
        ];
        assert_eq!(explain(&objects, &[]).0.reason, reason);
    }
}

#[test]
fn fixes_for_scheduling_are_ones_that_kubectl_accepts() {
    for (spec, end) in [
        ("nodeSelector: {disk: ssd}", "correct nodeSelector"),
        ("containers: [{name: c, resources: {requests: {a.dev/gpu: 1}}}]", "lower the limit, or add a node"),
    ] {
        let rest = format!("spec: {{{spec}}}\nstatus: {{conditions: [{{type: PodScheduled, message: m}}]}}");
        let pod = object(
            "Pod",
            "p",
            "ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: s, controller: true}]",
            &rest,
        );
        let (report, _) = explain(&[pod, object("Node", "a", "labels: {disk: hdd}", "")], &[]);
        assert!(report.fixes.last().unwrap().ends_with(end), "{report}");
    }
}

#[test]
fn a_bound_volume_is_not_blamed_on_its_provisioner() {
    let finalizers = deleted("external-provisioner.volume.kubernetes.io/finalizer, kubernetes.io/pv-protection");
    for (phase, reason) in [("Bound", "VolumeInUse"), ("Released", "Finalizer")] {
        let rest = format!("spec: {{claimRef: {{name: c}}}}\nstatus: {{phase: {phase}}}");
        assert_eq!(explain(&[object("PersistentVolume", "v", &finalizers, &rest)], &[]).0.reason, reason);
    }
}

#[test]
fn a_stuck_scale_down_is_explained() {
    let set = object("apps/v1 StatefulSet", "s", "", "status: {replicas: 3, readyReplicas: 2, updatedReplicas: 2}");
    let pod = object("Pod", "s-2", &(deleted("a/b") + ", ownerReferences: [{uid: s, controller: true}]"), "");
    assert_eq!(explain(&[set, pod], &[]).0.reason, "Finalizer");
}
