//! Tests of resizing, image volumes, graceful shutdown and the metrics of probes.

use std::time::Duration;

use fairlead_typed::Quantity;
use fairlead_typed::core_v1::Pod;

use crate::testing::{TestNode, moment};

const SIZED: &str =
    "name: c, image: i, resources: {requests: {cpu: 500m, memory: 64Mi}, limits: {cpu: 500m, memory: 64Mi}}";

/// The server in memory has no resize subresource, so the worker gets the change directly, and no report undoes it.
async fn resize(node: &TestNode, resource: &str, amount: &str) {
    node.cluster.delay("PATCH pods/p/status", Duration::from_secs(3600));
    node.manager.0.slot(node.pod("p").uid()).unwrap().desired.send_modify(|desired| {
        let mut pod = desired.pod.to_mut();
        for container in pod.spec_mut().containers_mut().iter_mut() {
            container.resources_mut().requests_mut().insert(resource, Quantity::parse(amount).unwrap());
            container.resources_mut().limits_mut().insert(resource, Quantity::parse(amount).unwrap());
        }
        desired.pod = pod.into();
    });
    moment().await;
}

/// The reasons of the resize conditions, the CPU limit in the status and in the runtime, the memory limit there, and the restarts.
fn state(node: &TestNode) -> String {
    let (pod, actual) =
        (node.manager.pod("default", "p").unwrap(), node.config("p", "c").linux.unwrap().resources.unwrap());
    let reasons: Vec<_> = pod
        .status()
        .conditions()
        .iter()
        .filter(|it| it.type_().starts_with("PodResize"))
        .map(|it| it.reason())
        .collect();
    let status = pod.status().container_statuses().first().unwrap();
    let cpu = status.resources().unwrap().limits().get("cpu").unwrap().milli_value();
    format!(
        "[{}] {cpu} {} {} {}",
        reasons.concat(),
        actual.cpu_quota / 100,
        actual.memory_limit_in_bytes >> 20,
        status.restart_count()
    )
}

#[tokio::test(start_paused = true)]
async fn a_resize_waits_for_room_and_for_memory_to_be_freed() {
    let node = TestNode::fake();
    let spec = format!("containers: [{{{SIZED}}}]");
    node.run("p", &spec).await;
    node.run("other", &spec).await;
    resize(&node, "cpu", "2").await;
    assert_eq!(state(&node), "[Deferred] 500 500 64 0");
    node.run("late", &spec).await;
    assert_eq!(node.outcome("late"), "Running");
    ["other", "late"].into_iter().for_each(|name| node.cluster.delete::<Pod>(name));
    node.cluster.advance(3).await;
    assert_eq!(state(&node), "[] 2000 2000 64 0");
    node.runtime.set_usage("c", 1, 40 << 20);
    resize(&node, "memory", "32Mi").await;
    assert_eq!(state(&node), "[Error] 2000 2000 64 0");
    node.runtime.set_usage("c", 1, 20 << 20);
    node.cluster.advance(3).await;
    assert_eq!(state(&node), "[] 2000 2000 32 0");
}

#[tokio::test(start_paused = true)]
async fn a_resize_restarts_a_container_only_for_the_resource_of_its_policy() {
    let node = TestNode::fake();
    node.run(
        "p",
        &format!(
            "containers: [{{{SIZED}, resizePolicy: [{{resourceName: memory, restartPolicy: RestartContainer}}]}}]"
        ),
    )
    .await;
    resize(&node, "cpu", "1").await;
    assert_eq!(state(&node), "[] 1000 1000 64 0");
    resize(&node, "memory", "128Mi").await;
    node.cluster.advance(20).await;
    assert_eq!(state(&node), "[] 1000 1000 128 1");
}

#[tokio::test(start_paused = true)]
async fn an_image_volume_is_pulled_before_its_container_starts() {
    let node = TestNode::fake();
    node.runtime.fail_pull("model:1", Some("denied"));
    let container = "{name: c, image: i, volumeMounts: [{name: v, mountPath: /v}]}";
    node.run("p", &format!("volumes: [{{name: v, image: {{reference: 'model:1'}}}}], containers: [{container}]")).await;
    assert_eq!(node.state("p", "c"), "ErrImagePull");
    node.runtime.fail_pull("model:1", None);
    node.cluster.advance(11).await;
    let config = node.config("p", "c");
    assert!(config.mounts[0].readonly);
    assert_eq!(
        config.mounts[0].image.as_ref().unwrap().image,
        config.annotations[fairlead_cri::annotation::VOLUME_IMAGES]
    );
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_terminates_pods_by_priority_and_rejects_new_ones() {
    let node = TestNode::fake();
    let spec = "containers: [{name: c, image: i, lifecycle: {preStop: {sleep: {seconds: 20}}}}]";
    node.run("low", &format!("priority: -1, {spec}")).await;
    node.run("high", &format!("priority: 10, {spec}")).await;
    let periods = [0, 10].map(|priority| (priority, Duration::from_secs(5))).into();
    let midway = async {
        node.cluster.advance(7).await;
        ["low", "high"].map(|pod| node.outcome(pod))
    };
    assert_eq!(tokio::join!(node.manager.shut_down(&periods), midway).1, ["Failed Terminated", "Running"]);
    assert_eq!(node.outcome("high"), "Failed Terminated");
    node.run("during", spec).await;
    node.manager.cancel_shutdown();
    node.run("after", spec).await;
    assert_eq!(["during", "after"].map(|pod| node.outcome(pod)), ["Failed NodeShutdown", "Running"]);
}

#[tokio::test(start_paused = true)]
async fn the_metrics_of_probes_go_with_their_pod() {
    let node = TestNode::fake();
    node.run("p", "containers: [{name: c, image: i, livenessProbe: {exec: {command: [live]}}}]").await;
    node.cluster.advance(25).await;
    assert!(node.manager.probe_metrics().contains(r#"probe_type="Liveness",result="successful"} 2"#));
    node.cluster.delete::<Pod>("p");
    node.cluster.advance(5).await;
    assert_eq!(node.manager.probe_metrics(), "");
}
