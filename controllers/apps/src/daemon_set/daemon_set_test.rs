//! The DaemonSet controller against the in-memory API server.

use fairlead_harness::{Cluster, Running, crash_after_every_write, parse};
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::{ControllerRevision, DaemonSet};
use fairlead_typed::core_v1::{Node, Pod, Taint};

use super::placement::{self, GENERATION_LABEL};
use crate::revision::POD_LABEL;
use crate::template;
use crate::testing::{
    Extremes, WEB, assert_event, extremes, images, set_image, set_memory, set_phase, set_ready, start,
};

fn create(cluster: &Cluster, nodes: &[&str], spec: &str) -> DaemonSet {
    for node in nodes {
        cluster.create(Node::named("", node));
    }
    cluster.create(parse::<DaemonSet>(&format!("{{metadata: {{name: web}}, spec: {{{spec}, {WEB}}}}}")))
}

async fn running(cluster: &Cluster, nodes: &[&str], spec: &str) -> Running {
    create(cluster, nodes, spec);
    let running = start(cluster, "daemonset");
    settle(cluster, 1).await;
    running
}

/// Lets the controller act and pods start or stop, so many times. The pods stay unbound, so their affinity places them.
async fn settle(cluster: &Cluster, rounds: usize) {
    for _ in 0..rounds {
        cluster.advance(5).await;
        cluster.run_pods("");
    }
    cluster.advance(5).await;
}

fn deploy(cluster: &Cluster, image: &str) {
    cluster.edit::<DaemonSet>("web", |set| set_image(set.spec_mut().template_mut(), image));
}

fn nodes(cluster: &Cluster) -> Vec<String> {
    let mut nodes: Vec<_> = cluster.list().iter().map(|pod| placement::node_of(pod).to_owned()).collect();
    nodes.sort();
    nodes
}

fn taint(cluster: &Cluster, node: &str, key: &str, effect: &str) {
    cluster.edit::<Node>(node, |node| node.spec_mut().set_taints([Taint::default().with_key(key).with_effect(effect)]));
}

#[tokio::test(start_paused = true)]
async fn a_rolling_update_survives_a_crash_after_every_write() {
    let outcome = crash_after_every_write(async |cluster| {
        let _running = running(cluster, &["a", "b"], "revisionHistoryLimit: 0").await;
        deploy(cluster, "v2");
        settle(cluster, 3).await;
        assert_eq!(images(cluster), ["v2"; 2]);
        assert_eq!(nodes(cluster), ["a", "b"]);
        assert_eq!(cluster.list().iter().map(ControllerRevision::revision).collect::<Vec<_>>(), [2]);
        let status = cluster.get::<DaemonSet>("web").status().clone();
        assert_eq!(
            [status.updated_number_scheduled(), status.number_available(), status.observed_generation()],
            [2; 3]
        );
        extremes(cluster)
    });
    assert_eq!(outcome.await, Extremes { created: 4, most: 2, fewest_ready: 1 });
}

#[tokio::test(start_paused = true)]
async fn a_surge_keeps_every_node_served() {
    let cluster = Cluster::new();
    let spec = "minReadySeconds: 7, updateStrategy: {rollingUpdate: {maxSurge: 50%, maxUnavailable: 0}}";
    let _running = running(&cluster, &["a", "b", "c"], spec).await;
    cluster.advance(10).await;
    deploy(&cluster, "v2");
    settle(&cluster, 1).await;
    assert_eq!(images(&cluster).len(), 5);
    settle(&cluster, 4).await;
    assert_eq!(images(&cluster), ["v2"; 3]);
    assert_eq!(extremes(&cluster), Extremes { created: 6, most: 5, fewest_ready: 3 });
}

#[tokio::test(start_paused = true)]
async fn an_unavailable_old_pod_is_replaced_first_and_uses_the_budget() {
    let cluster = Cluster::new();
    let _running = running(&cluster, &["a", "b", "c"], "minReadySeconds: 0").await;
    let broken = cluster.list::<Pod>().into_iter().find(|pod| placement::node_of(pod) == "c").unwrap();
    set_ready(&cluster, broken.name(), false);
    cluster.advance(1).await;
    deploy(&cluster, "v2");
    cluster.advance(60).await;
    assert_eq!((cluster.find::<Pod>(broken.name()), extremes(&cluster).created), (None, 4));
}

#[tokio::test(start_paused = true)]
async fn on_delete_updates_only_deleted_pods() {
    let cluster = Cluster::new();
    let _running = running(&cluster, &["a", "b"], "updateStrategy: {type: OnDelete}").await;
    deploy(&cluster, "v2");
    cluster.advance(1).await;
    cluster.delete::<Pod>(cluster.list::<Pod>()[0].name());
    settle(&cluster, 3).await;
    let status = cluster.get::<DaemonSet>("web").status().clone();
    assert_eq!((status.updated_number_scheduled(), status.number_ready()), (1, 2));
}

#[tokio::test(start_paused = true)]
async fn pods_follow_nodes_taints_and_labels() {
    let cluster = Cluster::new();
    let _running = running(&cluster, &["cordoned", "deleted", "evicting", "reserved"], "minReadySeconds: 0").await;
    let pod = cluster.list::<Pod>().remove(0);
    assert_eq!((pod.spec().tolerations().len(), pod.label(GENERATION_LABEL)), (6, Some("1")));
    taint(&cluster, "cordoned", "node.kubernetes.io/unschedulable", "NoSchedule");
    taint(&cluster, "evicting", "dedicated", "NoExecute");
    taint(&cluster, "reserved", "dedicated", "NoSchedule");
    cluster.delete::<Node>("deleted");
    cluster.create(Node::named("", "new"));
    settle(&cluster, 1).await;
    assert_eq!(nodes(&cluster), ["cordoned", "new", "reserved"]);
    let status = cluster.get::<DaemonSet>("web").status().clone();
    assert_eq!((status.desired_number_scheduled(), status.number_misscheduled()), (2, 1));

    cluster
        .edit::<DaemonSet>("web", |set| set.spec_mut().template_mut().spec_mut().set_node_selector([("disk", "ssd")]));
    settle(&cluster, 1).await;
    assert!(nodes(&cluster).is_empty());
    cluster.edit::<Node>("new", |node| node.metadata_mut().labels_mut().insert("disk", "ssd"));
    cluster.advance(1).await;
    assert_eq!(nodes(&cluster), ["new"]);
}

#[tokio::test(start_paused = true)]
async fn failed_pods_are_replaced_with_back_off() {
    let cluster = Cluster::new();
    let _running = running(&cluster, &["a"], "minReadySeconds: 0").await;
    let first = cluster.list::<Pod>().remove(0);
    for _ in 0..40 {
        set_phase(&cluster, cluster.list::<Pod>()[0].name(), "Failed");
        cluster.advance(1).await;
    }
    // Replaced after about 0, 1, 3, 7, 15 and 31 seconds.
    assert_eq!(extremes(&cluster).created, 7);
    let event =
        format!("FailedDaemonPod: Found failed daemon pod default/{} on node a, will try to kill it", first.name());
    assert_event(&cluster, &event);
}

#[tokio::test(start_paused = true)]
async fn a_revision_from_another_controller_is_kept_and_a_duplicate_pod_is_not() {
    let cluster = Cluster::new();
    let set = create(&cluster, &["a"], "minReadySeconds: 0");
    let revision = format!("{{metadata: {{name: web-other, labels: {{app: web, {POD_LABEL}: other}}}}, revision: 1}}");
    let data = fairlead_api::object::Value::Raw(template::to_patch(set.spec().template()).into());
    cluster.create(parse::<ControllerRevision>(&revision).with_data(data));
    let mut pod = placement::new_pod(&set, "other", "a");
    pod.metadata_mut().labels_mut().remove(GENERATION_LABEL);
    cluster.create(pod.clone());
    pod.spec_mut().set_node_name("a");
    let bound = cluster.create(pod);
    let _running = start(&cluster, "daemonset");
    settle(&cluster, 2).await;
    assert_eq!(cluster.list::<Pod>().iter().map(|pod| pod.name()).collect::<Vec<_>>(), [bound.name()]);
    assert!(cluster.requests("POST /controllerrevisions").is_empty());
}

#[tokio::test(start_paused = true)]
async fn another_notation_of_a_quantity_replaces_no_pod() {
    let cluster = Cluster::new();
    let _running = running(&cluster, &["a"], "minReadySeconds: 0").await;
    for (limit, created) in [("1Gi", 2), ("1073741824", 2), ("1073741825", 3)] {
        cluster.edit::<DaemonSet>("web", |owner| set_memory(owner.spec_mut().template_mut(), limit));
        settle(&cluster, 3).await;
        assert_eq!(extremes(&cluster).created, created, "{limit}");
    }
}
