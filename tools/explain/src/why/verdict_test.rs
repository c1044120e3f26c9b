//! Which fixes are offered, and what counts as healthy, in states that take a real cluster long to reach.

use super::why_test::{deleted, explain, object};
use super::*;

const EPOCH: fairlead_typed::Instant = fairlead_typed::Instant { seconds: 0, nanos: 0 };

/// The clock of `explain` is at 03:33:20.
fn at(time: &str) -> String {
    format!("'2033-05-18T{time}:00Z'")
}

fn report(objects: &[Object]) -> Report {
    explain(objects, &[]).0
}

fn pending(metadata: &str, spec: &str) -> Object {
    object(
        "Pod",
        "p",
        metadata,
        &format!("spec: {{{spec}}}\nstatus: {{conditions: [{{type: PodScheduled, message: m}}]}}"),
    )
}

fn ready(name: &str, spec: &str) -> Object {
    let ready = format!("{{type: Ready, status: 'True', lastTransitionTime: {}}}", at("03:28"));
    object("Pod", name, "", &format!("spec: {{nodeName: a, {spec}}}\nstatus: {{conditions: [{ready}]}}"))
}

fn warning(name: &str, time: &str, reason: &str, message: &str) -> Object {
    let rest = format!("type: Warning\nreason: {reason}\nmessage: '{message}'\nlastTimestamp: {}", at(time));
    object("Event", "e", "", &format!("{rest}\ninvolvedObject: {{name: {name}, uid: {name}}}"))
}

fn of_kind<'a>(report: &'a Report, kind: &str) -> Option<&'a Fix> {
    report.remedies.iter().find(|fix| fix.object.as_ref().is_some_and(|object| object.kind == kind))
}

#[test]
fn a_label_is_offered_only_if_it_is_new_and_no_report_of_the_node() {
    for (selector, check) in [
        ("disk: ssd", Some(Check::Passed)),
        ("disk: ssd, rack: b", Some(Check::Partial)),
        ("pool: b", None),
        ("kubernetes.io/hostname: b", None),
    ] {
        let report = report(&[
            pending("", &format!("nodeSelector: {{{selector}}}")),
            object("Node", "a", "labels: {pool: a}", ""),
        ]);
        assert_eq!(of_kind(&report, "Node").map(|fix| fix.check), check, "{report}");
    }
}

#[test]
fn a_fix_that_breaks_a_neighbour_is_withheld() {
    let terms = "nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: DoesNotExist}]}]";
    let db = ready(
        "db",
        &format!("affinity: {{nodeAffinity: {{requiredDuringSchedulingIgnoredDuringExecution: {{{terms}}}}}}}"),
    );
    let report = report(&[pending("", "nodeSelector: {disk: ssd}"), object("Node", "a", "", ""), db]);
    assert!(of_kind(&report, "Node").is_none() && report.remarks[0].contains("would break pod/db"), "{report}");
}

#[test]
fn a_fix_that_leaves_the_cause_is_withheld() {
    let (facts, job) = (Facts::new(EPOCH, "kubectl"), object("batch/v1 CronJob", "c", "", "spec: {suspend: true}"));
    let cx = Context::new(&facts);
    let rules = |cx: &Context| examine(cx, &job).unwrap();
    let useless = cx.patch(&job, &serde_json::json!({"spec": {"schedule": "@daily"}}));
    let report = trial::vet(&cx, rules(&cx).fix(useless), &rules);
    assert_eq!(report.remedies.iter().map(|fix| fix.check).collect::<Vec<_>>(), [Check::Passed]);
}

#[test]
fn a_released_volume_is_reserved_and_only_if_it_fits() {
    let of = |size| {
        let volume = "spec: {capacity: {storage: 1Gi}, persistentVolumeReclaimPolicy: Retain, claimRef: {namespace: x, name: old, uid: z}}";
        report(&[
            object(
                "PersistentVolumeClaim",
                "c",
                "",
                &format!("spec: {{resources: {{requests: {{storage: {size}}}}}}}"),
            ),
            object("PersistentVolume", "v", "", &format!("{volume}\nstatus: {{phase: Released}}")),
        ])
    };
    assert!(of_kind(&of("50Gi"), "PersistentVolume").is_none());
    let report = of("1Gi");
    let fix = of_kind(&report, "PersistentVolume").unwrap();
    assert_eq!((fix.check, fix.risk), (Check::Passed, Risk::ExposesData));
    assert_eq!(fix.patch.as_ref().unwrap()["spec"]["claimRef"]["name"], "c");
    assert!(report.to_string().contains(&format!("{}\n  {}", fix.warning().unwrap(), fix.command)), "{report}");
}

#[test]
fn a_custom_owner_keeps_its_group() {
    let owner = "ownerReferences: [{apiVersion: apps.kruise.io/v1, kind: StatefulSet, name: s, controller: true}]";
    let report = report(&[pending(owner, "nodeSelector: {a.dev/b: c}"), object("Node", "a", "", "")]);
    assert_eq!(report.remedies[0].command, "kubectl -n ns edit statefulset.apps.kruise.io/s");
}

#[test]
fn a_finalizer_gets_time_for_its_clean_up() {
    let young =
        report(&[object("Service", "s", &format!("deletionTimestamp: {}, finalizers: [a/b]", at("03:25")), "")]);
    assert_eq!((young.verdict, young.fixes.len()), (Verdict::Suspect, 0));
    let old = report(&[object("Service", "s", &deleted("a/b"), "")]);
    assert_eq!(
        (old.verdict, old.remedies[0].risk, old.remedies[0].check),
        (Verdict::Problem, Risk::SkipsSafeguard, Check::Passed)
    );
}

#[test]
fn only_a_warning_since_a_pod_became_ready_counts() {
    for (time, verdict) in [("03:27", Verdict::Healthy), ("03:30", Verdict::Symptom)] {
        assert_eq!(report(&[ready("p", ""), warning("p", time, "Unhealthy", "m")]).verdict, verdict);
    }
    assert_eq!(explain(&[ready("p", "")], &["Event"]).0.verdict, Verdict::Unknown);
}

#[test]
fn the_warning_of_an_ingress_holds_while_its_annotation_does() {
    for (metadata, verdict) in [("annotations: {a/limit: '1'}", Verdict::Problem), ("", Verdict::Healthy)] {
        let ingress = object(
            "networking.k8s.io/v1 Ingress",
            "i",
            metadata,
            "status: {loadBalancer: {ingress: [{ip: 10.0.0.1}]}}",
        );
        let event = warning("i", "02:40", "UnsupportedProtection", "cannot be enforced: a/limit; to serve");
        assert_eq!(report(&[ingress, event]).verdict, verdict);
    }
}

#[test]
fn a_survey_needs_no_query_for_a_healthy_object() {
    let queries = |count| {
        let (mut facts, mut survey) = (Facts::new(EPOCH, "kubectl"), Survey::new(""));
        let mut sent = 0;
        while let Err(query) = survey.advance(&mut facts) {
            let is_pods = matches!(&*query, Query::List { resource, .. } if resource == "Pod.v1.");
            let pods = (0..count).filter(|_| is_pods).map(|index| ready(&format!("p{index}"), ""));
            facts.insert(*query, Fact::Objects(pods.collect()));
            sent += 1;
        }
        assert!(survey.advance(&mut facts).unwrap().summary.starts_with(&format!("{count} objects")));
        sent
    };
    assert_eq!(queries(0), queries(100));
}

#[test]
fn a_listener_is_told_from_a_client() {
    for (script, port) in [
        ("httpd -p $PORT", Some(81)),
        ("x --bind=0.0.0.0:82", Some(82)),
        ("psql -p 5432; x -p 83", Some(83)),
        ("x -p 80 $é ${", None),
    ] {
        let pod =
            ready("p", &format!("containers: [{{command: [sh, -c, '{script}'], env: [{{name: PORT, value: '81'}}]}}]"));
        let found =
            listeners::of(fairlead_typed::core_v1::Pod::from_ref(&pod).spec().containers().first().unwrap(), &[]);
        assert_eq!(listeners::elsewhere(&found, 80).map(|(port, _)| port), port, "{script}");
    }
}

#[test]
fn an_ingress_whose_warning_may_have_expired_is_not_healthy() {
    let metadata =
        format!("creationTimestamp: {}, annotations: {{nginx.ingress.kubernetes.io/limit-rps: '1'}}", at("01:00"));
    let status = "status: {loadBalancer: {ingress: [{ip: 10.0.0.1}]}}";
    assert_eq!(report(&[object("networking.k8s.io/v1 Ingress", "i", &metadata, status)]).verdict, Verdict::Unchecked);
}
