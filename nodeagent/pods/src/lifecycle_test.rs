//! Tests of one pod's life, from its creation to its deletion.

use std::time::Duration;

use fairlead_client::rest::{DeleteOptions, Patch};
use fairlead_client::typed::Api;
use fairlead_cri::{Labels, Runtime as _, v1};
use fairlead_harness::parse;
use fairlead_typed::core_v1::{EphemeralContainer, Pod, PodCondition};

use crate::testing::{TestNode, moment};

const APP: &str = "containers: [{name: c, image: 'app:1'}]";

#[tokio::test(start_paused = true)]
async fn a_pod_is_reported_whatever_class_the_apiserver_has_recorded() {
    let node = TestNode::fake();
    node.run("empty", "resources: {}, containers: [{name: c, image: 'app:1', resources: {requests: {cpu: 10m}}}]")
        .await;
    // A copy of another pod, with the resources removed.
    let status = "{phase: Pending, qosClass: Guaranteed}";
    let copy = format!("{{metadata: {{name: copy}}, spec: {{nodeName: n1, {APP}}}, status: {status}}}");
    node.cluster.create::<Pod>(parse(&copy));
    moment().await;
    for (name, class) in [("empty", "BestEffort"), ("copy", "Guaranteed")] {
        let pod = node.pod(name);
        assert_eq!((pod.status().phase(), pod.status().qos_class()), ("Running", class), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_starts_without_a_timer_and_with_one_write() {
    let node = TestNode::fake();
    node.run("p", APP).await;
    let pod = node.pod("p");
    assert!(pod.is_ready());
    assert_eq!(
        (pod.status().phase(), pod.status().pod_ip(), pod.status().host_ip()),
        ("Running", "10.88.0.2", "127.0.0.1")
    );
    let types: Vec<_> = pod.status().conditions().iter().map(PodCondition::type_).collect();
    assert_eq!(types, ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"]);
    assert_eq!(pod.status().observed_generation(), 1);
    assert_eq!(node.manager.container_id(pod.uid(), "c"), node.runtime.running("p", "c"));
    assert!(node.manager.health().is_ok());
    node.assert_event("Pulling: Pulling image \"app:1\"");

    let calls = node.runtime.calls();
    node.cluster.advance(100).await;
    assert_eq!(node.cluster.writes(), ["PATCH /api/v1/namespaces/default/pods/p/status"]);
    assert!(node.runtime.calls() - calls < 30, "an idle node only relists");
    assert_eq!(std::fs::read_dir(node.directory.path()).unwrap().count(), 0);

    node.cluster.delete::<Pod>("p");
    moment().await;
    assert_eq!(node.cluster.find::<Pod>("p"), None);
    assert_eq!(node.cluster.history::<Pod>().last().unwrap().0.status().phase(), "Succeeded");
    assert!(node.sandboxes().await.is_empty() && node.manager.pods().is_empty());
}

#[tokio::test(start_paused = true)]
async fn restart_policies_and_rules_decide_the_phase() {
    let node = TestNode::fake();
    let rule = "restartPolicy: Never, restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]";
    let cases = [
        ("Never", "", 0, "Succeeded"),
        ("Never", "", 1, "Failed"),
        ("OnFailure", "", 0, "Succeeded"),
        ("OnFailure", "", 1, "Running"),
        ("Always", "", 0, "Running"),
        ("Never", rule, 42, "Running"),
        ("Always", rule, 1, "Failed"),
    ];
    for (index, (policy, own, code, phase)) in cases.into_iter().enumerate() {
        let name = format!("p{index}");
        let spec = format!("restartPolicy: {policy}, containers: [{{name: c, image: i, {own}}}]");
        node.run_annotated(&name, "fake.fairlead.io/exit-after: never", &spec).await;
        node.exit(&name, "c", code).await;
        assert_eq!(node.outcome(&name), phase, "{policy} {own} {code}");
        assert_eq!(node.container(&name, "c").restart_count(), i64::from(phase == "Running"));
    }
    assert_eq!(node.pod("p0").status().condition("Ready").unwrap().reason(), "PodCompleted");
    assert!(!node.pod("p0").status().pod_ip().is_empty());
}

#[tokio::test(start_paused = true)]
async fn back_off_doubles_and_survives_a_restart_of_the_agent() {
    let mut node = TestNode::fake();
    node.run_annotated("p", "fake.fairlead.io/exit-code: '1'", APP).await;
    assert_eq!((node.state("p", "c").as_str(), node.container("p", "c").restart_count()), ("CrashLoopBackOff", 1));
    node.assert_event("BackOff: Back-off restarting failed container c in pod p_default(");
    node.cluster.advance(35).await;
    node.stop().await;
    node.start();
    node.cluster.advance(30).await;
    let status = node.container("p", "c");
    assert!(status.state().waiting().unwrap().message().starts_with("back-off 40s restarting"), "{status:?}");
    assert_eq!((status.restart_count(), status.last_state().terminated().unwrap().exit_code()), (3, 1));
    assert!(node.manager.log_path(node.pod("p").uid(), "c", true).unwrap().ends_with("c/3.log"));
    node.cluster.advance(5).await;
    assert_eq!(node.container("p", "c").restart_count(), 4);
    assert_eq!(node.runtime.list_containers(&Labels::new()).await.unwrap().len(), 2);
    node.manager.remove_dead_containers().await;
    assert_eq!(node.runtime.list_containers(&Labels::new()).await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn init_containers_run_in_order_and_sidecars_end_with_the_job() {
    let node = TestNode::fake();
    let sidecar = "{name: s, image: i, restartPolicy: Always, startupProbe: {exec: {command: [up]}, periodSeconds: 2}}";
    let spec = format!("restartPolicy: Never, initContainers: [{sidecar}, {{name: a, image: i}}], {APP}");
    node.run_annotated("p", "fake.fairlead.io/exit-after.a: 5s, fake.fairlead.io/exit-after: never", &spec).await;
    let states = || ["s", "a", "c"].map(|name| node.state("p", name));
    assert_eq!(states(), ["Running", "PodInitializing", "PodInitializing"]);
    node.cluster.advance(3).await;
    assert_eq!(states(), ["Running", "Running", "PodInitializing"]);
    let pod = node.pod("p");
    assert_eq!(pod.status().condition("Initialized").unwrap().message(), "containers with incomplete status: [a]");
    node.cluster.advance(5).await;
    assert_eq!(states(), ["Running", "Completed", "Running"]);
    node.exit("p", "s", 1).await;
    assert_eq!(states(), ["Running", "Completed", "Running"]);
    node.exit("p", "c", 0).await;
    assert_eq!((states(), node.outcome("p").as_str()), (["Completed"; 3].map(String::from), "Succeeded"));

    let spec = format!("restartPolicy: Never, initContainers: [{{name: a, image: i}}], {APP}");
    node.run_annotated("q", "fake.fairlead.io/exit-code.a: '2'", &spec).await;
    assert_eq!([node.outcome("q"), node.state("q", "c")], ["Failed", "PodInitializing"]);
}

#[tokio::test(start_paused = true)]
async fn sidecars_stop_last_and_a_grace_period_can_be_shortened() {
    let node = TestNode::fake();
    let slow = |seconds: u32| format!("image: i, lifecycle: {{preStop: {{sleep: {{seconds: {seconds}}}}}}}");
    let sidecars =
        format!("{{name: s1, restartPolicy: Always, image: i}}, {{name: s2, restartPolicy: Always, {}}}", slow(25));
    node.run("p", &format!("initContainers: [{sidecars}], containers: [{{name: c, {}}}]", slow(5))).await;
    let running = || ["s1", "s2", "c"].map(|name| node.runtime.running("p", name).is_some());
    node.cluster.delete::<Pod>("p");
    node.cluster.advance(4).await;
    assert_eq!(running(), [true; 3]);
    node.cluster.advance(2).await;
    assert_eq!((running(), node.outcome("p").as_str()), ([true, true, false], "Running"));
    let shorter = DeleteOptions { grace_seconds: Some(8), ..DeleteOptions::default() };
    Api::<Pod>::new(&node.cluster.client()).within("default").delete("p", &shorter).await.unwrap();
    node.cluster.advance(9).await;
    assert_eq!((running(), node.cluster.find::<Pod>("p")), ([false; 3], None));
}

#[tokio::test(start_paused = true)]
async fn probes_change_readiness_and_restart_containers() {
    let node = TestNode::fake();
    let probe = |program: &str| format!("{{exec: {{command: [{program}]}}, periodSeconds: 1, failureThreshold: 2}}");
    let container =
        format!("{{name: c, image: i, readinessProbe: {}, livenessProbe: {}}}", probe("ready"), probe("live"));
    let spec = format!("restartPolicy: OnFailure, containers: [{container}]");
    node.run_annotated("p", "fake.fairlead.io/exit-after: never", &spec).await;
    node.runtime.set_exec_result("ready", 1, "not yet");
    for is_ready in [true, false] {
        node.cluster.advance(1).await;
        assert_eq!(node.pod("p").is_ready(), is_ready);
    }
    node.assert_event("Unhealthy: Readiness probe failed: not yet");
    node.runtime.set_exec_result("live", 1, "");
    node.cluster.advance(2).await;
    assert_eq!(node.container("p", "c").restart_count(), 1, "it restarts although it exited with 0");
    node.assert_event("Killing: Container c failed liveness probe, will be restarted");
}

#[tokio::test(start_paused = true)]
async fn readiness_gates_count_and_their_conditions_are_kept() {
    let node = TestNode::fake();
    node.run("p", &format!("readinessGates: [{{conditionType: example.com/up}}], {APP}")).await;
    assert_eq!(node.pod("p").status().condition("Ready").unwrap().reason(), "ReadinessGatesNotReady");
    let set = |type_: &str, status: &str| {
        let condition = PodCondition::default().with_type(type_).with_status(status);
        node.cluster.edit_status::<Pod>("p", |pod| pod.status_mut().set_condition(condition));
    };
    // The second is what the node lifecycle controller does to the pods of a node that was away.
    for (type_, status) in [("example.com/up", "True"), ("Ready", "False")] {
        set(type_, status);
        moment().await;
        let pod = node.pod("p");
        assert!(pod.is_ready() && pod.status().condition("example.com/up").is_some());
        assert_eq!(pod.status().condition("Ready").unwrap().reason(), "");
    }
}

#[tokio::test(start_paused = true)]
async fn a_post_start_hook_holds_back_the_next_container_and_its_failure_kills() {
    let node = TestNode::fake();
    node.run(
        "p",
        "containers: [{name: a, image: i, lifecycle: {postStart: {sleep: {seconds: 3}}}}, {name: b, image: i}]",
    )
    .await;
    node.cluster.advance(2).await;
    assert_eq!([node.state("p", "a"), node.state("p", "b")], ["ContainerCreating"; 2]);
    node.cluster.advance(2).await;
    assert!(node.pod("p").is_ready());

    node.runtime.set_exec_result("bad", 1, "");
    node.run("q", "containers: [{name: c, image: i, lifecycle: {postStart: {exec: {command: [bad]}}}}]").await;
    assert_eq!((node.state("q", "c").as_str(), node.runtime.running("q", "c")), ("PostStartHookError", None));
    node.cluster.advance(3).await;
    assert_eq!(node.state("q", "c"), "CrashLoopBackOff");
}

#[tokio::test(start_paused = true)]
async fn image_failures_have_their_reasons_and_spare_other_containers() {
    let node = TestNode::fake();
    node.runtime.fail_pull("gone:1", Some("not found"));
    let containers = "{name: a, image: 'gone:1'}, {name: b, image: UPPER}, {name: c, image: x, imagePullPolicy: Never}";
    node.run("p", &format!("containers: [{containers}, {{name: d, image: i}}]")).await;
    let states = ["a", "b", "c", "d"].map(|name| node.state("p", name));
    assert_eq!(states, ["ErrImagePull", "InvalidImageName", "ErrImageNeverPull", "Running"]);
    node.cluster.advance(6).await;
    assert_eq!([node.state("p", "a"), node.outcome("p")], ["ImagePullBackOff", "Pending"]);
    node.assert_event("Failed: Failed to pull image \"gone:1\": not found");
    node.cluster
        .edit::<Pod>("p", |pod| pod.spec_mut().containers_mut().iter_mut().for_each(|it| it.set_image("new:1")));
    moment().await;
    assert!(node.pod("p").is_ready());
    assert_eq!(node.container("p", "d").restart_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_start_error_fails_a_pod_that_never_restarts() {
    let node = TestNode::fake();
    node.runtime.fail_start("c", Some("executable file not found"));
    node.run("p", &format!("restartPolicy: Never, {APP}")).await;
    assert_eq!([node.outcome("p"), node.state("p", "c")], ["Failed", "StartError"]);
    node.run("q", APP).await;
    assert_eq!(node.state("q", "c"), "RunContainerError");
}

#[tokio::test(start_paused = true)]
async fn a_missing_object_holds_a_pod_until_it_appears() {
    let node = TestNode::fake();
    let container = "{name: c, image: i, envFrom: [{secretRef: {name: s}}], volumeMounts: [{name: v, mountPath: /v}]}";
    node.run("p", &format!("volumes: [{{name: v, configMap: {{name: m}}}}], containers: [{container}]")).await;
    assert_eq!(node.state("p", "c"), "ContainerCreating");
    node.assert_event("FailedMount: MountVolume.SetUp failed for volume \"v\" : configmap \"m\" not found");
    node.cluster.apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: m}");
    moment().await;
    assert_eq!(node.state("p", "c"), "CreateContainerConfigError");
    node.cluster.apply("apiVersion: v1\nkind: Secret\nmetadata: {name: s}");
    moment().await;
    assert!(node.pod("p").is_ready());
}

#[tokio::test(start_paused = true)]
async fn a_pod_runs_only_while_its_permit_is_extended() {
    use fairlead_services::RUN_UNTIL;
    let node = TestNode::fake();
    let after = |seconds| {
        fairlead_typed::InstantExt::plus_seconds(node.cluster.now(), seconds)
            .format(fairlead_api::time::Precision::Micros)
    };
    node.run_annotated("late", &format!("{RUN_UNTIL}: '{}'", after(-1)), APP).await;
    assert_eq!((&*node.outcome("late"), node.runtime.running("late", "c")), ("Failed PermitExpired", None));
    node.run_annotated("p", &format!("{RUN_UNTIL}: '{}'", after(10)), APP).await;
    let later = after(20);
    node.cluster.edit("p", |pod: &mut Pod| pod.metadata_mut().annotations_mut().insert(RUN_UNTIL, later));
    node.cluster.advance(19).await;
    assert_eq!(node.outcome("p"), "Running");
    node.cluster.advance(2).await;
    assert_eq!(node.outcome("p"), "Failed PermitExpired");
}

#[tokio::test(start_paused = true)]
async fn deadlines_and_evictions_fail_pods_for_good() {
    let mut node = TestNode::fake();
    node.run("late", &format!("activeDeadlineSeconds: 10, {APP}")).await;
    node.run("large", APP).await;
    assert!(node.manager.evict(node.pod("large").uid(), "low on memory", Duration::ZERO).await);
    assert_eq!(node.runtime.running("large", "c"), None);
    node.cluster.advance(9).await;
    assert_eq!([node.outcome("late"), node.outcome("large")], ["Running", "Failed Evicted"]);
    assert_eq!(node.pod("large").status().condition("DisruptionTarget").unwrap().reason(), "TerminationByKubelet");
    node.cluster.advance(2).await;
    assert_eq!(node.outcome("late"), "Failed DeadlineExceeded");

    let before = node.cluster.list::<Pod>();
    node.stop().await;
    node.start();
    node.cluster.advance(5).await;
    assert_eq!(node.cluster.list::<Pod>(), before);
}

#[tokio::test(start_paused = true)]
async fn a_lost_sandbox_is_replaced_and_counts_go_on() {
    let node = TestNode::fake();
    node.run("p", &format!("initContainers: [{{name: a, image: i}}], {APP}")).await;
    node.run_annotated("once", "fake.fairlead.io/exit-after: never", &format!("restartPolicy: Never, {APP}")).await;
    node.runtime.set_pod_cidrs("10.9.0.0/24").await.unwrap();
    for sandbox in node.sandboxes().await {
        node.runtime.remove_sandbox(&sandbox.id).await.unwrap();
    }
    node.cluster.advance(3).await;
    let pod = node.pod("p");
    assert!(pod.is_ready());
    assert_eq!(pod.status().pod_ips().iter().map(|each| each.ip()).collect::<Vec<_>>(), ["10.9.0.2"]);
    assert_eq!(["a", "c"].map(|name| node.container("p", name).restart_count()), [1, 1]);
    assert_eq!([node.outcome("once"), node.state("once", "c")], ["Failed", "ContainerStatusUnknown"]);
}

#[tokio::test(start_paused = true)]
async fn an_ephemeral_container_joins_its_target_and_never_restarts() {
    let node = TestNode::fake();
    node.run("p", APP).await;
    let mut change = parse::<Pod>("metadata: {name: p}");
    let debugger = EphemeralContainer::default().with_name("e").with_image("i").with_target_container_name("c");
    change.spec_mut().ephemeral_containers_mut().push(debugger);
    let api = Api::<Pod>::new(&node.cluster.client()).within("default").subresource("ephemeralcontainers");
    api.patch("p", &Patch::Strategic(change.fields.clone())).await.unwrap();
    moment().await;
    let namespaces = node.config("p", "e").linux.unwrap().security_context.unwrap().namespace_options.unwrap();
    assert_eq!(
        (namespaces.pid(), Some(namespaces.target_id)),
        (v1::NamespaceMode::Target, node.runtime.running("p", "c"))
    );
    node.exit("p", "e", 1).await;
    assert!(node.state("p", "e") == "Error" && node.pod("p").is_ready());
}

#[tokio::test(start_paused = true)]
async fn a_rule_restarts_all_containers_in_the_same_sandbox() {
    let node = TestNode::fake();
    let rule = "restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: In, values: [88]}}]";
    let containers =
        format!("containers: [{{name: b, image: i}}, {{name: c, image: i, restartPolicy: Never, {rule}}}]");
    let spec = format!("restartPolicy: Never, initContainers: [{{name: a, image: i}}], {containers}");
    node.run_annotated("p", "fake.fairlead.io/exit-after: never", &spec).await;
    node.exit("p", "c", 88).await;
    node.cluster.advance(60).await;
    assert_eq!(["a", "b", "c"].map(|name| node.container("p", name).restart_count()), [1; 3]);
    assert!(node.pod("p").is_ready() && node.sandboxes().await.len() == 1);
}

#[tokio::test(start_paused = true)]
async fn a_program_that_needs_a_moment_is_ready_without_waiting_for_a_period() {
    let node = TestNode::fake();
    node.runtime.set_exec_result("ready", 1, "");
    node.run("p", "containers: [{name: c, image: i, readinessProbe: {exec: {command: [ready]}}}]").await;
    assert!(!node.pod("p").is_ready());
    node.runtime.set_exec_result("ready", 0, "");
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(node.pod("p").is_ready() && !node.cluster.events().iter().any(|event| event.starts_with("Unhealthy")));
}

#[tokio::test(start_paused = true)]
async fn a_resize_beyond_the_node_is_reported_as_infeasible() {
    let mut node = TestNode::fake();
    node.run("p", "containers: [{name: c, image: i, resources: {requests: {cpu: 100m}}}]").await;
    let pods = Api::<Pod>::new(&node.cluster.client()).within("default");
    // The server in memory has no resize subresource, so the granted side is changed instead.
    node.stop().await;
    let mut pod = node.pod("p");
    for status in pod.status_mut().container_statuses_mut().iter_mut() {
        status.resources_mut().requests_mut().insert("cpu", fairlead_typed::Quantity::parse("50m").unwrap());
    }
    let less = fairlead_typed::Quantity::parse("60m").unwrap();
    node.node.send_modify(|node| {
        std::sync::Arc::make_mut(node.as_mut().unwrap()).status_mut().allocatable_mut().insert("cpu", less)
    });
    pods.subresource("status").update(&pod).await.unwrap();
    node.start();
    moment().await;
    assert_eq!(node.pod("p").status().condition("PodResizePending").unwrap().reason(), "Infeasible");
    assert_eq!(node.container("p", "c").allocated_resources().get("cpu").unwrap().milli_value(), 50);
}

#[tokio::test(start_paused = true)]
async fn a_clean_exit_after_a_failed_probe_never_counts_as_success() {
    let mut node = TestNode::fake();
    node.runtime.set_exec_result("live", 1, "");
    let probe = "livenessProbe: {exec: {command: [live]}, periodSeconds: 1, failureThreshold: 1}";
    let container = format!("{{name: c, image: i, {probe}, lifecycle: {{postStart: {{sleep: {{seconds: 2}}}}}}}}");
    let spec = format!("restartPolicy: OnFailure, containers: [{container}]");
    node.run_annotated("p", "fake.fairlead.io/exit-after: never", &spec).await;
    node.cluster.advance(8).await;
    assert_eq!(node.state("p", "c"), "CrashLoopBackOff");
    node.stop().await;
    node.start();
    node.cluster.advance(15).await;
    assert_eq!((node.outcome("p").as_str(), node.container("p", "c").restart_count()), ("Running", 2));
    for (pod, _) in node.cluster.history::<Pod>() {
        assert!(pod.status().container_statuses().iter().all(|status| status.state().terminated().is_none()));
    }
}

#[tokio::test(start_paused = true)]
async fn disk_pressure_removes_the_containers_and_logs_of_a_finished_pod_but_not_its_status() {
    let mut node = TestNode::with(|_| {});
    node.run("idle", APP).await;
    node.run("done", &format!("restartPolicy: OnFailure, {APP}")).await;
    let before = node.container("done", "c");
    let log = node.manager.log_path(node.pod("done").uid(), "c", false).unwrap();
    std::fs::write(&log, "output").unwrap();
    node.manager.remove_dead_containers().await;
    node.cluster.advance(30).await;
    node.stop().await;
    node.start();
    node.cluster.advance(30).await;
    assert_eq!((node.runtime.list_containers(&Labels::new()).await.unwrap().len(), log.exists()), (1, false));
    assert_eq!([node.outcome("idle"), node.outcome("done")], ["Running", "Succeeded"]);
    assert_eq!(node.container("done", "c").state(), before.state());
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_pending_while_its_init_containers_run_again() {
    let node = TestNode::fake();
    let spec = format!("initContainers: [{{name: a, image: i}}, {{name: b, image: i}}], {APP}");
    node.run_annotated("p", "fake.fairlead.io/exit-after.a: 60s", &spec).await;
    node.cluster.advance(61).await;
    assert!(node.pod("p").is_ready());
    node.runtime.stop_sandbox(&node.sandboxes().await[0].id).await.unwrap();
    node.cluster.advance(30).await;
    let pod = node.pod("p");
    assert_eq!(pod.status().phase(), "Pending");
    assert_eq!(pod.status().condition("Initialized").unwrap().message(), "containers with incomplete status: [a b]");
    node.cluster.advance(61).await;
    assert!(node.pod("p").is_ready() && node.outcome("p") == "Running");
}
