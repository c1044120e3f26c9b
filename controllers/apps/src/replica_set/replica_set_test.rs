//! The ReplicaSet and ReplicationController controllers against the in-memory API server.

use std::time::Duration;

use fairlead_client::typed::Cached;
use fairlead_harness::{Cluster, crash_after_every_write, parse};
use fairlead_typed::apps_v1::ReplicaSet;
use fairlead_typed::core_v1::{Pod, ReplicationController};
use fairlead_typed::{Instant, Kind as _};

use super::plan::least_valuable;
use crate::testing::{WEB, assert_event, extremes, forbid, images, set_phase, set_ready, settle, start};

fn create(cluster: &Cluster, spec: &str) {
    cluster.create(parse::<ReplicaSet>(&format!("{{metadata: {{name: web}}, spec: {{{spec}, {WEB}}}}}")));
}

fn scale(cluster: &Cluster, replicas: i64) {
    cluster.edit::<ReplicaSet>("web", |set| set.spec_mut().set_replicas(replicas));
}

fn create_orphan(cluster: &Cluster, name: &str) {
    let pod =
        format!("{{metadata: {{name: {name}, labels: {{app: web}}}}, spec: {{containers: [{{name: c, image: v0}}]}}}}");
    cluster.create(parse::<Pod>(&pod));
}

#[tokio::test(start_paused = true)]
async fn adopting_and_scaling_survive_a_crash_after_every_write() {
    let outcome = crash_after_every_write(async |cluster| {
        create_orphan(cluster, "orphan");
        create(cluster, "replicas: 4");
        let _running = start(cluster, "replicaset");
        settle(cluster, 1).await;
        scale(cluster, 2);
        cluster.advance(5).await;
        let status = cluster.get::<ReplicaSet>("web").status().clone();
        (extremes(cluster).created, status.replicas(), status.available_replicas(), status.terminating_replicas())
    });
    assert_eq!(outcome.await, (4, 2, 2, Some(2)));
}

#[tokio::test(start_paused = true)]
async fn a_replication_controller_replaces_a_failed_pod() {
    let outcome = crash_after_every_write(async |cluster| {
        let spec = WEB.replace("{matchLabels: {app: web}}", "{app: web}");
        cluster.create(parse::<ReplicationController>(&format!("{{metadata: {{name: web}}, spec: {{{spec}}}}}")));
        let _running = start(cluster, "replicationcontroller");
        settle(cluster, 1).await;
        set_phase(cluster, cluster.list::<Pod>()[0].name(), "Failed");
        settle(cluster, 1).await;
        let status = cluster.get::<ReplicationController>("web").status().clone();
        (images(cluster).len(), status.replicas(), status.ready_replicas(), status.fully_labeled_replicas())
    });
    assert_eq!(outcome.await, (2, 1, 1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_relabeled_pod_is_released_and_a_finished_orphan_is_not_adopted() {
    let cluster = Cluster::new();
    create_orphan(&cluster, "done");
    set_phase(&cluster, "done", "Succeeded");
    create_orphan(&cluster, "stray");
    create(&cluster, "replicas: 1");
    let _running = start(&cluster, "replicaset");
    cluster.advance(1).await;
    assert_eq!(cluster.get::<Pod>("stray").controller().unwrap().name(), "web");
    cluster.edit::<Pod>("stray", |pod| pod.metadata_mut().labels_mut().insert("app", "debug"));
    cluster.advance(1).await;
    let pods = cluster.list::<Pod>();
    assert_eq!(pods.iter().map(|pod| pod.controller().is_some()).collect::<Vec<_>>(), [false, false, true]);
    assert_event(&cluster, &format!("SuccessfulCreate: Created pod: {}", pods[2].name()));
}

#[tokio::test(start_paused = true)]
async fn rejected_pods_cost_one_request_per_attempt_and_set_a_condition() {
    let cluster = Cluster::new();
    forbid(&cluster, "POST /pods");
    create(&cluster, "replicas: 40");
    let _running = start(&cluster, "replicaset");
    cluster.advance(2).await;
    assert!(cluster.requests("POST /pods").len() < 20);
    let set = cluster.get::<ReplicaSet>("web");
    let failure = set.status().condition("ReplicaFailure").unwrap();
    assert_eq!((failure.reason(), failure.message()), ("FailedCreate", "over quota"));
    assert_event(&cluster, "FailedCreate: Error creating: over quota");
    cluster.respond("POST /pods", None);
    cluster.advance(60).await;
    let set = cluster.get::<ReplicaSet>("web");
    assert_eq!((set.status().replicas(), set.status().conditions().len()), (40, 0));
}

#[tokio::test(start_paused = true)]
async fn a_burst_waits_for_the_cache_before_the_next() {
    let cluster = Cluster::new();
    let _running = start(&cluster, "replicaset");
    cluster.advance(1).await;
    cluster.freeze::<Pod>(true);
    create(&cluster, "replicas: 510");
    cluster.advance(900).await;
    assert_eq!(cluster.requests("POST /pods").len(), 500);
    cluster.freeze::<Pod>(false);
    cluster.advance(5).await;
    assert_eq!(cluster.requests("POST /pods").len(), 510);
    assert_eq!(cluster.get::<ReplicaSet>("web").status().replicas(), 510);
}

#[tokio::test(start_paused = true)]
async fn pods_become_available_after_min_ready_seconds() {
    let cluster = Cluster::new();
    create(&cluster, "minReadySeconds: 30");
    let _running = start(&cluster, "replicaset");
    settle(&cluster, 1).await;
    for (seconds, available) in [(24, 0), (2, 1)] {
        cluster.advance(seconds).await;
        let set = cluster.get::<ReplicaSet>("web");
        assert_eq!((set.status().ready_replicas(), set.status().available_replicas()), (1, available));
    }
}

#[test]
fn scale_down_follows_upstreams_order() {
    let ready = |day| {
        format!(
            "phase: Running, conditions: [{{type: Ready, status: 'True', lastTransitionTime: '2029-12-{day}T00:00:00Z'}}]"
        )
    };
    let restarted = format!("{}, containerStatuses: [{{name: c, restartCount: 3}}]", ready(10));
    // In the order of deletion: node, cost, day of creation, status.
    let rows = [
        ("''", 9, 10, "phase: Pending".to_owned()),
        ("a", 9, 10, "phase: Pending".to_owned()),
        ("b", 9, 10, "phase: Unknown".to_owned()),
        ("crowded", 9, 10, "phase: Running".to_owned()),
        ("c", -1, 10, ready(10)),
        ("crowded", 0, 10, ready(10)),
        ("d", 0, 10, ready(31)),
        ("e", 0, 10, restarted),
        ("f", 0, 31, ready(10)),
        ("g", 0, 10, ready(10)),
    ];
    let pod = |(index, (node, cost, day, status)): (usize, &(&str, i32, u32, String))| {
        Cached::from(parse::<Pod>(&format!(
            "{{metadata: {{name: p{index}, uid: u{}, creationTimestamp: '2029-12-{day}T00:00:00Z', annotations: \
             {{controller.kubernetes.io/pod-deletion-cost: '{cost}'}}}}, spec: {{nodeName: {node}}}, status: {{{status}}}}}",
            9 - index
        )))
    };
    let pods: Vec<_> = rows.iter().enumerate().map(pod).collect();
    let reversed: Vec<&Pod> = pods.iter().rev().map(|pod| &**pod).collect();
    for count in 0..=pods.len() {
        let chosen = least_valuable(&reversed, &pods, count, Instant { seconds: 1_893_456_000, nanos: 0 });
        let mut names: Vec<_> = chosen.iter().map(|pod| pod.name()).collect();
        names.sort_unstable();
        assert_eq!(names, pods[..count].iter().map(|pod| pod.name()).collect::<Vec<_>>());
    }
}

#[tokio::test(start_paused = true)]
async fn events_of_a_large_set_share_a_reconcile() {
    let cluster = Cluster::new();
    create(&cluster, "replicas: 200");
    let _running = start(&cluster, "replicaset");
    cluster.advance(1).await;
    let before = cluster.requests("PUT /status").len();
    for pod in cluster.list::<Pod>() {
        set_ready(&cluster, pod.name(), true);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    cluster.advance(1).await;
    assert_eq!(cluster.get::<ReplicaSet>("web").status().ready_replicas(), 200);
    assert!(cluster.requests("PUT /status").len() - before <= 25);
}

#[tokio::test(start_paused = true)]
async fn a_delete_that_a_webhook_rejects_with_a_conflict_is_retried() {
    use fairlead_api::status::{Reason, Status};
    let cluster = Cluster::new();
    cluster.create(parse::<ReplicaSet>(&format!("{{metadata: {{name: web}}, spec: {{replicas: 1, {WEB}}}}}")));
    let _running = start(&cluster, "replicaset");
    settle(&cluster, 1).await;
    cluster.respond("DELETE /pods", Some(Status::failure(Reason::Conflict, "denied", None).to_object()));
    cluster.edit::<ReplicaSet>("web", |set| set.spec_mut().set_replicas(0));
    cluster.advance(1).await;
    cluster.respond("DELETE /pods", None);
    settle(&cluster, 2).await;
    assert_eq!(cluster.list::<Pod>().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_lost_response_creates_no_second_pod_while_pods_cannot_be_read() {
    let created = crash_after_every_write(async |cluster| {
        forbid(cluster, "GET /pods/web-");
        cluster.respond("GET /default/pods", Some(fairlead_api::status::Status::internal("down").to_object()));
        cluster.freeze::<Pod>(true);
        cluster.create(parse::<ReplicaSet>(&format!("{{metadata: {{name: web}}, spec: {{replicas: 1, {WEB}}}}}")));
        let _running = start(cluster, "replicaset");
        cluster.advance(10).await;
        cluster.list::<Pod>().len()
    });
    assert_eq!(created.await, 1);
}
