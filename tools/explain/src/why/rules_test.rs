//! Single rules, each with the nearest input on which it must stay silent.

use super::Verdict::{Healthy, Problem, Progressing, Suspect, Symptom, Unchecked, Unknown};
use super::why_test::{explain, object, run};
use super::*;

const READY: &str = "status: {conditions: [{type: Ready, status: 'True'}]}";

#[track_caller]
fn assert_report(report: &Report, verdict: Verdict, text: &str) {
    assert!(report.verdict == verdict && report.to_string().contains(text), "expected {verdict:?}, {text:?}: {report}");
}

#[track_caller]
fn check(objects: &[Object], verdict: Verdict, text: &str) {
    assert_report(&explain(objects, &[]).0, verdict, text);
}

fn with_log(objects: &[Object], log: &str) -> Report {
    run(objects, &[], log, &mut |facts| facts.explain(&objects[0])).0
}

fn survey(objects: &[Object], forbidden: &[&str]) -> Report {
    let mut survey = Survey::new("ns");
    run(objects, forbidden, "", &mut |facts| survey.advance(facts)).0
}

fn event(name: &str, kind: &str, reason: &str) -> Object {
    object("Event", "e", "", &format!("type: {kind}\nreason: {reason}\ninvolvedObject: {{name: {name}}}"))
}

fn owner(name: &str) -> String {
    format!("ownerReferences: [{{name: {name}, uid: {name}, controller: true}}]")
}

fn service() -> Object {
    object("Service", "s", "", "spec: {selector: {a: b}, ports: [{port: 80, targetPort: 81, protocol: TCP}]}")
}

fn crashed(metadata: &str, container: &str, spec: &str, code: u8) -> Object {
    let status = format!("status: {{containerStatuses: [{{name: c, state: {{terminated: {{exitCode: {code}}}}}}}]}}");
    object(
        "Pod",
        "p",
        metadata,
        &format!("spec: {{nodeName: a, containers: [{{name: c, {container}}}], {spec}}}\n{status}"),
    )
}

fn node() -> Object {
    object("Node", "a", "", READY)
}

#[test]
fn a_dead_server_is_removed_with_remove_server_and_an_agent_with_kubectl() {
    let dead = |labels| {
        let node = object("Node", "a", labels, "status: {conditions: [{type: Ready, status: Unknown}]}");
        explain(&[node], &[]).0
    };
    let server = dead("labels: {fairlead.io/server: 'true', node-role.kubernetes.io/etcd: 'true'}");
    assert_report(&server, Problem, "its member of the store is down");
    assert!(server.fixes.last().unwrap().starts_with("fairlead remove-server a"), "{server}");
    let agent = dead("");
    assert!(agent.fixes.last().unwrap().contains("delete node/a"), "{agent}");
    assert!(!agent.to_string().contains("store"), "{agent}");
}

#[test]
fn a_path_is_judged_with_its_type_and_rewrite() {
    for (path, kind, annotation, verdict, text) in [
        ("/a/*", "Prefix", "x: z", Suspect, "matched literally"),
        ("/a/(.*)", "ImplementationSpecific", "x: z", Suspect, "matched literally"),
        ("/a/(.*)", "ImplementationSpecific", "use-regex: 'true'", Healthy, ""),
        ("/a/(.*)", "ImplementationSpecific", "rewrite-target: /$1", Healthy, ""),
        ("/a/(.*)", "ImplementationSpecific", "rewrite-target: /$2", Suspect, "does not capture"),
        ("/a", "Prefix", "rewrite-target: /", Suspect, "every request below /a becomes /"),
        ("/a", "Exact", "rewrite-target: /", Healthy, ""),
        ("/a", "Exact", "x: z", Healthy, "nothing below it"),
        ("/a", "Prefix", "x: z", Healthy, "with its prefix /a"),
    ] {
        let spec = format!("spec: {{rules: [{{http: {{paths: [{{path: '{path}', pathType: {kind}}}]}}}}]}}");
        let rest = spec + "\nstatus: {loadBalancer: {ingress: [{ip: 10.0.0.1}]}}";
        let metadata = format!("annotations: {{nginx.ingress.kubernetes.io/{annotation}}}");
        check(&[object("networking.k8s.io/v1 Ingress", "i", &metadata, &rest)], verdict, text);
    }
}

#[test]
fn an_external_name_must_be_a_full_name_of_something() {
    for (name, verdict, text) in [
        ("10.0.0.1", Problem, "is an address"),
        ("db", Suspect, "not a full name"),
        ("db.ns.svc.cluster.local", Problem, r#"Service "db" does not exist"#),
        ("db.example.com", Unchecked, "not looked up"),
    ] {
        check(
            &[object("Service", "s", "", &format!("spec: {{type: ExternalName, externalName: {name}}}"))],
            verdict,
            text,
        );
    }
}

#[test]
fn a_binding_needs_its_role_and_its_accounts() {
    let rbac = |kind: &str, name, rest: &str| object(&format!("rbac.authorization.k8s.io/v1 {kind}"), name, "", rest);
    for kind in ["Role", "ClusterRole"] {
        let subjects = "subjects: [{kind: User, name: u}, {kind: ServiceAccount, name: a, namespace: ns}]";
        let binding = rbac(&format!("{kind}Binding"), "b", &format!("roleRef: {{kind: {kind}, name: r}}\n{subjects}"));
        let all = [binding, rbac(kind, "r", ""), object("ServiceAccount", "a", "", "")];
        check(&all[..1], Problem, &format!(r#": {kind} "r" does not exist"#));
        check(&all[..2], Problem, r#"ServiceAccount "a" does not exist"#);
        check(&all, Healthy, "whether the role grants");
        assert_report(&explain(&all, &[kind]).0, Unknown, "forbidden");
    }
}

#[test]
fn replace_is_suspected_only_if_it_has_deleted_runs_and_none_has_succeeded() {
    for (policy, status, reason, verdict) in [
        ("Replace", "", "SuccessfulDelete", Suspect),
        ("Replace", "", "SuccessfulCreate", Progressing),
        ("Replace", "lastSuccessfulTime: '2033-05-18T03:30:00Z'", "SuccessfulDelete", Progressing),
        ("Allow", "", "SuccessfulDelete", Progressing),
    ] {
        let rest = format!("spec: {{concurrencyPolicy: {policy}}}\nstatus: {{{status}}}");
        let job = object("batch/v1 Job", "j", &owner("c"), "");
        let text = if verdict == Suspect { "Replace deletes each" } else { "job/j has been running" };
        check(&[object("batch/v1 CronJob", "c", "", &rest), job, event("c", "Normal", reason)], verdict, text);
    }
}

#[test]
fn a_port_is_healthy_only_if_something_shows_that_it_is_open() {
    for (container, verdict) in [
        ("", Unchecked),
        ("ports: [{containerPort: 81, protocol: TCP}]", Unchecked),
        ("ports: [{containerPort: 82, protocol: TCP}]", Suspect),
        ("readinessProbe: {tcpSocket: {port: 81}}", Healthy),
        ("livenessProbe: {tcpSocket: {port: 81}}", Healthy),
        ("args: [--port=81], ports: [{containerPort: 81, protocol: TCP}]", Healthy),
    ] {
        let pod = object("Pod", "p", "", &format!("spec: {{containers: [{{{container}}}]}}\n{READY}"));
        let slice = object("discovery.k8s.io/v1 EndpointSlice", "e", "", "endpoints: [{addresses: [10.0.0.1]}]");
        check(&[service(), pod, slice], verdict, "service/s");
    }
}

#[test]
fn what_is_unchecked_hides_no_warning_and_no_failed_read() {
    let all = [object("ConfigMap", "c", "", ""), event("c", "Warning", "Rejected")];
    check(&all[..1], Unchecked, "exists");
    check(&all, Symptom, "Rejected");
    assert_report(&explain(&all, &["Event"]).0, Unknown, "forbidden");
}

#[test]
fn a_crash_is_blamed_on_a_service_only_with_evidence() {
    for (log, code, verdict, text) in [
        ("wget: bad address 'db'", 1, Problem, "needs db"),
        ("", 1, Suspect, "needs db"),
        ("Segmentation fault", 139, Symptom, "SIGSEGV"),
        ("unset variable TOKEN", 1, Problem, "code 1: unset variable TOKEN"),
    ] {
        assert_report(&with_log(&[crashed("", "command: [wget, 'http://db']", "", code), node()], log), verdict, text);
    }
}

#[test]
fn an_empty_dir_is_not_advised_in_place_of_a_claim() {
    let spec =
        "securityContext: {runAsUser: 1, fsGroup: 1}, volumes: [{name: v, persistentVolumeClaim: {claimName: c}}]";
    let pod = crashed("", "volumeMounts: [{name: v, mountPath: /v}]", spec, 1);
    let claim = object("PersistentVolumeClaim", "c", "", "status: {phase: Bound}");
    let report = with_log(&[pod, node(), claim], "cannot open /v/a: Permission denied");
    assert_report(&report, Problem, "ignore fsGroup");
    assert!(!report.to_string().contains("emptyDir"), "{report}");
}

#[test]
fn recreate_is_offered_only_for_a_lock_on_a_shared_claim() {
    let spec = |claim| {
        format!("spec: {{template: {{spec: {{volumes: [{{persistentVolumeClaim: {{claimName: {claim}}}}}]}}}}}}")
    };
    for (claim, log, is_offered) in
        [("c", "database is locked", true), ("other", "database is locked", false), ("c", "bad block", false)]
    {
        let all = [
            object("apps/v1 Deployment", "d", "", &spec("c")),
            object("apps/v1 ReplicaSet", "new", &owner("d"), &spec("c")),
            object("apps/v1 ReplicaSet", "old", &owner("d"), &(spec(claim) + "\nstatus: {readyReplicas: 1}")),
            crashed(&owner("new"), "", "", 1),
            node(),
        ];
        let report = with_log(&all, log);
        assert_eq!(report.to_string().contains("Recreate"), is_offered, "{report}");
    }
}

#[test]
fn a_missing_target_is_compared_with_longer_names() {
    let rest = "spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: shop}}\n\
        status: {conditions: [{type: AbleToScale, status: 'False', reason: FailedGetScale}]}";
    let all = [
        object("autoscaling/v2 HorizontalPodAutoscaler", "h", "", rest),
        object("apps/v1 Deployment", "shop-web", "", ""),
    ];
    check(&all, Problem, "similar name exists: shop-web");
    check(&all, Problem, "in scaleTargetRef");
}

#[test]
fn a_survey_calls_no_intended_state_a_root_cause() {
    let idle = object("apps/v1 Deployment", "d", "", "spec: {replicas: 0, template: {metadata: {labels: {a: b}}}}");
    let budget = object("policy/v1 PodDisruptionBudget", "b", "", "status: {expectedPods: 1, desiredHealthy: 1}");
    for (objects, text) in [(vec![service(), idle], "scaled to 0"), (vec![budget], "no eviction")] {
        check(&objects, Problem, text);
        assert_report(&survey(&objects, &[]), Suspect, text);
    }
    let unused = [
        object("PersistentVolumeClaim", "c", "", "spec: {storageClassName: s}"),
        object("storage.k8s.io/v1 StorageClass", "s", "", "volumeBindingMode: WaitForFirstConsumer"),
        event("c", "Normal", "WaitForFirstConsumer"),
    ];
    assert_report(&survey(&unused, &[]), Healthy, "1 object of");
    assert!(survey(&unused, &["StorageClass"]).findings.is_empty());
    assert_report(&survey(&unused, &["PersistentVolumeClaim"]), Unknown, "no object of namespace ns could be read");
}
