//! What real clusters show badly: the queries sent, failed reads, cycles and hostile text. `cli/tests/why` has the causes.

use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;
use fairlead_typed::Instant;

use super::*;

fn object(kind: &str, name: &str, metadata: &str, rest: &str) -> Object {
    let text = format!(
        "apiVersion: v1\nkind: {kind}\nmetadata: {{name: {name}, uid: {name}, namespace: ns, {metadata}}}\n{rest}"
    );
    body::decode(text.as_bytes(), Form::Yaml, None, Unknown::Ignore).unwrap().object
}

/// Lists ignore selectors. Kinds in `forbidden` cannot be read.
fn explain(objects: &[Object], forbidden: &[&str]) -> (Report, Vec<Query>) {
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
        let query = match facts.explain(&objects[0]) {
            Ok(report) => return (report, facts.results.into_keys().collect()),
            Err(query) => *query,
        };
        let fact = match &query {
            Query::Get { resource, name, .. } => of(resource, Some(name)),
            Query::List { resource, .. } | Query::Sample { resource, .. } => of(resource, None),
            _ => Fact::Lines(vec!["\x1b[2Jboom".to_owned()]),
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
fn a_ready_pod_needs_no_query() {
    let pod = object("Pod", "p", "", "spec: {nodeName: a}\nstatus: {conditions: [{type: Ready, status: 'True'}]}");
    let (report, queries) = explain(&[pod], &[]);
    assert_eq!((report.verdict, queries), (Verdict::Healthy, Vec::new()));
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
             ownerReferences: [{{apiVersion: v1, kind: ConfigMap, name: {owner}, uid: {owner}, blockOwnerDeletion: true}}]"
        );
        object("ConfigMap", name, &metadata, "")
    };
    assert_eq!(explain(&[owned("a", "b"), owned("b", "c"), owned("c", "a")], &[]).0.reason, "OwnerCycle");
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
