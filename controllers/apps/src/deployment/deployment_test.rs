//! The Deployment controller, together with the ReplicaSet controller, against the in-memory API server.

use fairlead_harness::{Cluster, Running, crash_after_every_write, parse};
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::{Deployment, ReplicaSet};
use fairlead_typed::core_v1::Pod;

use super::plan::{Rollout, size};
use super::revisions::{self, HASH_LABEL, REVISION, REVISION_HISTORY, ROLLBACK_TO};
use crate::testing::{
    Extremes, WEB, assert_event, extremes, forbid, image, images, set_image, set_memory, set_ready, settle, start,
};

fn create(cluster: &Cluster, spec: &str) -> Deployment {
    cluster.create(parse::<Deployment>(&format!("{{metadata: {{name: web}}, spec: {{{spec}, {WEB}}}}}")))
}

fn start_both(cluster: &Cluster) -> [Running; 2] {
    ["deployment", "replicaset"].map(|controller| start(cluster, controller))
}

async fn running(cluster: &Cluster, spec: &str) -> [Running; 2] {
    create(cluster, spec);
    let running = start_both(cluster);
    settle(cluster, 1).await;
    running
}

fn edit(cluster: &Cluster, edit: impl FnOnce(&mut Deployment)) {
    cluster.edit("web", edit);
}

fn deploy(cluster: &Cluster, image: &str) {
    edit(cluster, |deployment| set_image(deployment.spec_mut().template_mut(), image));
}

/// `IMAGE#REVISION=REPLICAS` of each ReplicaSet.
fn sets(cluster: &Cluster) -> Vec<String> {
    let describe = |set: &ReplicaSet| {
        format!("{}#{}={}", image(set.spec().template().spec()), set.annotation(REVISION).unwrap_or(""), size(set))
    };
    let mut sets: Vec<_> = cluster.list().iter().map(describe).collect();
    sets.sort();
    sets
}

fn set_of(cluster: &Cluster, wanted: &str) -> ReplicaSet {
    cluster.list::<ReplicaSet>().into_iter().find(|set| image(set.spec().template().spec()) == wanted).unwrap()
}

fn condition(cluster: &Cluster, type_: &str) -> String {
    let deployment = cluster.get::<Deployment>("web");
    deployment.status().condition(type_).map(|each| format!("{} {}", each.status(), each.reason())).unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn a_rolling_update_survives_a_crash_after_every_write() {
    let outcome = crash_after_every_write(async |cluster| {
        let _running = running(cluster, "replicas: 1, revisionHistoryLimit: 0").await;
        deploy(cluster, "v2");
        settle(cluster, 2).await;
        let deployment = cluster.get::<Deployment>("web");
        assert_eq!((deployment.annotation(REVISION), deployment.status().collision_count()), (Some("2"), None));
        assert_eq!(condition(cluster, "Progressing"), "True NewReplicaSetAvailable");
        assert_eq!(sets(cluster), ["v2#2=1"]);
        extremes(cluster)
    });
    assert_eq!(outcome.await, Extremes { created: 2, most: 2, fewest_ready: 1 });
}

#[tokio::test(start_paused = true)]
async fn a_rolling_update_uses_its_budgets_and_then_writes_nothing() {
    let cluster = Cluster::new();
    let _running = running(&cluster, "replicas: 10").await;
    deploy(&cluster, "v2");
    cluster.advance(5).await;
    assert_eq!(sets(&cluster), ["v1#1=8", "v2#2=5"]);
    settle(&cluster, 4).await;
    assert_eq!(sets(&cluster), ["v1#1=0", "v2#2=10"]);
    assert_eq!(extremes(&cluster).fewest_ready, 8);
    let (deployment, name) = (cluster.get::<Deployment>("web"), set_of(&cluster, "v2").name().to_owned());
    let status = deployment.status();
    assert_eq!([status.replicas(), status.updated_replicas(), status.available_replicas()], [10; 3]);
    assert_eq!((status.observed_generation(), status.terminating_replicas()), (2, Some(0)));
    let message = status.condition("Progressing").unwrap().message();
    assert_eq!(message, format!("ReplicaSet \"{name}\" has successfully progressed."));
    assert_eq!(condition(&cluster, "Available"), "True MinimumReplicasAvailable");
    assert_event(&cluster, &format!("ScalingReplicaSet: Scaled up replica set {name} from 0 to 3"));
    let writes = cluster.writes().len();
    drop(_running);
    let _restarted = start_both(&cluster);
    cluster.advance(3_600).await;
    assert_eq!(cluster.writes().len(), writes);
}

#[tokio::test(start_paused = true)]
async fn unavailable_old_pods_do_not_block_a_rollout() {
    let cluster = Cluster::new();
    let _running = running(&cluster, "replicas: 2").await;
    cluster.list::<Pod>().iter().for_each(|pod| set_ready(&cluster, pod.name(), false));
    cluster.advance(1).await;
    assert_eq!(condition(&cluster, "Available"), "False MinimumReplicasUnavailable");
    deploy(&cluster, "v2");
    settle(&cluster, 3).await;
    assert_eq!(images(&cluster), ["v2"; 2]);
}

#[tokio::test(start_paused = true)]
async fn recreate_waits_until_old_pods_are_gone() {
    let cluster = Cluster::new();
    let _running = running(&cluster, "replicas: 2, strategy: {type: Recreate}").await;
    deploy(&cluster, "v2");
    cluster.advance(60).await;
    assert_eq!(sets(&cluster), ["v1#1=0"]);
    assert_eq!(cluster.get::<Deployment>("web").status().terminating_replicas(), Some(2));
    settle(&cluster, 1).await;
    assert_eq!(images(&cluster), ["v2"; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_stuck_rollout_scales_in_proportion() {
    let cluster = Cluster::new();
    let _running = running(&cluster, "replicas: 10, strategy: {rollingUpdate: {maxSurge: 3, maxUnavailable: 2}}").await;
    deploy(&cluster, "v2");
    cluster.advance(5).await;
    for (replicas, expected) in [(15, ["v1#1=11", "v2#2=7"]), (0, ["v1#1=0", "v2#2=0"]), (4, ["v1#1=0", "v2#2=4"])] {
        edit(&cluster, |deployment| deployment.spec_mut().set_replicas(replicas));
        cluster.advance(5).await;
        assert_eq!(sets(&cluster), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_deadline_expires_and_a_rollback_reuses_the_old_set() {
    let cluster = Cluster::new();
    let _running = running(&cluster, "replicas: 2, progressDeadlineSeconds: 60").await;
    deploy(&cluster, "broken");
    cluster.advance(59).await;
    assert_eq!(condition(&cluster, "Progressing"), "True ReplicaSetUpdated");
    cluster.advance(4).await;
    assert_eq!(condition(&cluster, "Progressing"), "False ProgressDeadlineExceeded");
    deploy(&cluster, "v1");
    settle(&cluster, 1).await;
    assert_eq!(sets(&cluster), ["broken#2=0", "v1#3=2"]);
    assert_eq!(set_of(&cluster, "v1").annotation(REVISION_HISTORY), Some("1"));
    assert_eq!(condition(&cluster, "Progressing"), "True NewReplicaSetAvailable");
    assert_eq!(extremes(&cluster).created, 3);
}

#[tokio::test(start_paused = true)]
async fn the_rollback_annotation_restores_template_and_annotations() {
    let cluster = Cluster::new();
    let _running = running(&cluster, "replicas: 1").await;
    let annotate =
        |key: &str, value: &str| edit(&cluster, |each| each.metadata_mut().annotations_mut().insert(key, value));
    deploy(&cluster, "v2");
    annotate("kubernetes.io/change-cause", "upgrade");
    settle(&cluster, 2).await;
    assert_eq!(set_of(&cluster, "v2").annotation("kubernetes.io/change-cause"), Some("upgrade"));
    annotate(ROLLBACK_TO, "7");
    cluster.advance(1).await;
    assert_event(&cluster, "DeploymentRollbackRevisionNotFound: Unable to find the revision to rollback to.");
    annotate(ROLLBACK_TO, "0");
    settle(&cluster, 2).await;
    assert_eq!(sets(&cluster), ["v1#3=1", "v2#2=0"]);
    assert_eq!(cluster.get::<Deployment>("web").annotations().collect::<Vec<_>>(), [(REVISION, "3")]);
}

#[tokio::test(start_paused = true)]
async fn a_paused_deployment_scales_but_neither_rolls_nor_times_out() {
    let cluster = Cluster::new();
    let _running = running(&cluster, "replicas: 1").await;
    edit(&cluster, |deployment| deployment.spec_mut().set_paused(true));
    deploy(&cluster, "v2");
    edit(&cluster, |deployment| deployment.spec_mut().set_replicas(2));
    cluster.advance(3_600).await;
    assert_eq!(sets(&cluster), ["v1#1=2"]);
    assert_eq!(condition(&cluster, "Progressing"), "Unknown DeploymentPaused");
    edit(&cluster, |deployment| deployment.spec_mut().set_paused(false));
    settle(&cluster, 4).await;
    assert_eq!(sets(&cluster), ["v1#1=0", "v2#2=2"]);
}

#[tokio::test(start_paused = true)]
async fn a_set_with_another_controllers_hash_is_kept() {
    let cluster = Cluster::new();
    let spec = WEB.replace("app: web", &format!("app: web, {HASH_LABEL}: other"));
    let metadata = "{name: web-other, labels: {app: web}}";
    cluster.create(parse::<ReplicaSet>(&format!("{{metadata: {metadata}, spec: {{replicas: 2, {spec}}}}}")));
    let _running = running(&cluster, "replicas: 2").await;
    assert_eq!(sets(&cluster), ["v1#1=2"]);
    assert_eq!(set_of(&cluster, "v1").controller().unwrap().name(), "web");
    assert_eq!(extremes(&cluster).created, 2);
}

#[tokio::test(start_paused = true)]
async fn a_taken_name_is_a_collision_only_if_the_live_set_differs() {
    for (is_foreign, collisions, count) in [(true, Some(1), 2), (false, None, 1)] {
        let cluster = Cluster::new();
        let _running = start(&cluster, "deployment");
        cluster.advance(1).await;
        cluster.freeze::<ReplicaSet>(true);
        let deployment = create(&cluster, "replicas: 1");
        let mut set = revisions::new_set(&Rollout::new(&deployment, Vec::new()), 1);
        if is_foreign {
            set_image(set.spec_mut().template_mut(), "other");
        }
        cluster.create(set);
        cluster.advance(5).await;
        cluster.freeze::<ReplicaSet>(false);
        cluster.advance(5).await;
        assert_eq!(cluster.get::<Deployment>("web").status().collision_count(), collisions);
        assert_eq!(sets(&cluster).len(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn rejected_sets_and_pods_show_in_conditions() {
    let cluster = Cluster::new();
    forbid(&cluster, "POST /replicasets");
    forbid(&cluster, "POST /pods");
    let _running = running(&cluster, "replicas: 1").await;
    assert_eq!(condition(&cluster, "Progressing"), "False ReplicaSetCreateError");
    cluster.respond("POST /replicasets", None);
    cluster.advance(120).await;
    assert_eq!(condition(&cluster, "Progressing"), "True NewReplicaSetCreated");
    assert_eq!(condition(&cluster, "ReplicaFailure"), "True FailedCreate");
    cluster.respond("POST /pods", None);
    cluster.advance(1_000).await;
    assert_eq!(condition(&cluster, "ReplicaFailure"), "");
}

#[tokio::test(start_paused = true)]
async fn another_notation_of_a_quantity_replaces_no_pod() {
    let cluster = Cluster::new();
    let _running = running(&cluster, "replicas: 1").await;
    for (limit, created) in [("1Gi", 2), ("1073741824", 2), ("1073741825", 3)] {
        cluster.edit::<Deployment>("web", |owner| set_memory(owner.spec_mut().template_mut(), limit));
        settle(&cluster, 3).await;
        assert_eq!(extremes(&cluster).created, created, "{limit}");
    }
}

#[tokio::test(start_paused = true)]
async fn undecodable_objects_are_neither_replaced_nor_acted_on() {
    for kind in ["Pod", "ReplicaSet", "Deployment"] {
        let cluster = Cluster::new();
        drop(running(&cluster, "replicas: 2").await);
        let (pod, set) = (cluster.list::<Pod>().remove(0), set_of(&cluster, "v1"));
        match kind {
            "Pod" => cluster.overwrite::<Pod>(pod.name(), |pod| pod.spec_mut().set_priority(i64::MAX)),
            "ReplicaSet" => cluster.overwrite::<ReplicaSet>(set.name(), |set| set.spec_mut().set_replicas(i64::MAX)),
            _ => cluster.overwrite::<Deployment>("web", |web| web.spec_mut().set_replicas(i64::MAX)),
        }
        let (writes, _running) = (cluster.writes(), start_both(&cluster));
        cluster.advance(100).await;
        assert_eq!(cluster.writes(), writes, "{kind}");
        cluster.create(parse::<Deployment>(&format!("{{metadata: {{name: web, namespace: other}}, spec: {{{WEB}}}}}")));
        cluster.advance(5).await;
        assert_eq!(images(&cluster).len(), 3, "{kind}");
    }
}
