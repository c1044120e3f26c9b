//! The StatefulSet controller against the in-memory API server.

use fairlead_api::object::Value;
use fairlead_client::typed::Cached;
use fairlead_harness::{Cluster, Running, crash_after_every_write, parse};
use fairlead_typed::apps_v1::{ControllerRevision, StatefulSet};
use fairlead_typed::core_v1::{PersistentVolumeClaim, Pod};
use fairlead_typed::{IntOrString, Kind as _};

use super::plan::{Action, Members};
use crate::pods::Timer;
use crate::revision::{History, POD_LABEL};
use crate::template;
use crate::testing::{Extremes, WEB, assert_event, extremes, images, set_image, set_phase, set_ready, settle, start};

const CLAIMS: &str = "volumeClaimTemplates: [{metadata: {name: data}, \
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]";
const DELETE_BOTH: &str = "persistentVolumeClaimRetentionPolicy: {whenScaled: Delete, whenDeleted: Delete}";

fn create(cluster: &Cluster, spec: &str) -> StatefulSet {
    cluster.create(parse::<StatefulSet>(&format!(
        "{{metadata: {{name: web}}, spec: {{serviceName: svc, {spec}, {WEB}}}}}"
    )))
}

async fn running(cluster: &Cluster, spec: &str) -> Running {
    create(cluster, spec);
    let running = start(cluster, "statefulset");
    settle(cluster, 4).await;
    running
}

fn deploy(cluster: &Cluster, image: &str) {
    cluster.edit::<StatefulSet>("web", |set| set_image(set.spec_mut().template_mut(), image));
}

fn scale(cluster: &Cluster, replicas: i64) {
    cluster.edit::<StatefulSet>("web", |set| set.spec_mut().set_replicas(replicas));
}

fn names(cluster: &Cluster) -> Vec<String> {
    cluster.list::<Pod>().iter().filter(|pod| !pod.is_terminating()).map(|pod| pod.name().to_owned()).collect()
}

fn claim_owners(cluster: &Cluster) -> Vec<String> {
    let owner = |claim: &PersistentVolumeClaim| claim.controller().map_or("", |owner| owner.name()).to_owned();
    cluster.list().iter().map(owner).collect()
}

fn revisions(cluster: &Cluster) -> Vec<i64> {
    let mut numbers: Vec<_> = cluster.list().iter().map(ControllerRevision::revision).collect();
    numbers.sort_unstable();
    numbers
}

#[tokio::test(start_paused = true)]
async fn creating_updating_and_shrinking_survive_a_crash_after_every_write() {
    let outcome = crash_after_every_write(async |cluster| {
        let _running =
            running(cluster, &format!("replicas: 2, revisionHistoryLimit: 0, {CLAIMS}, {DELETE_BOTH}")).await;
        scale(cluster, 1);
        deploy(cluster, "v2");
        settle(cluster, 4).await;
        assert_eq!(claim_owners(cluster), ["web", "web-1"]);
        let status = cluster.get::<StatefulSet>("web").status().clone();
        assert_eq!((status.current_revision(), status.collision_count()), (status.update_revision(), Some(0)));
        (images(cluster), revisions(cluster), extremes(cluster).created)
    });
    assert_eq!(outcome.await, (vec!["v2".to_owned()], vec![2], 3));
}

#[tokio::test(start_paused = true)]
async fn a_pod_has_its_identity_and_claims() {
    let cluster = Cluster::new();
    let _running = running(&cluster, &format!("ordinals: {{start: 5}}, {CLAIMS}")).await;
    cluster.edit::<Pod>("web-5", |pod| pod.metadata_mut().labels_mut().remove("apps.kubernetes.io/pod-index"));
    cluster.advance(1).await;
    let pod = cluster.get::<Pod>("web-5");
    assert_eq!((pod.spec().hostname(), pod.spec().subdomain()), ("web-5", "svc"));
    assert_eq!(pod.label("apps.kubernetes.io/pod-index"), Some("5"));
    assert_eq!(pod.label("statefulset.kubernetes.io/pod-name"), Some("web-5"));
    assert_eq!(pod.label(POD_LABEL), Some(cluster.list::<ControllerRevision>()[0].name()));
    assert_eq!(pod.spec().volumes().first().unwrap().persistent_volume_claim().unwrap().claim_name(), "data-web-5");
    let claim = cluster.get::<PersistentVolumeClaim>("data-web-5");
    assert_eq!((claim.label("app"), claim.controller()), (Some("web"), None));
    assert_event(&cluster, "SuccessfulCreate: Create Claim data-web-5 Pod web-5 in StatefulSet web success");
    assert_event(&cluster, "SuccessfulCreate: Create Pod web-5 in StatefulSet web successful");
}

#[tokio::test(start_paused = true)]
async fn ordered_pods_wait_for_their_predecessors_to_be_available() {
    let cluster = Cluster::new();
    create(&cluster, "replicas: 3, minReadySeconds: 20");
    let _running = start(&cluster, "statefulset");
    settle(&cluster, 3).await;
    assert_eq!(names(&cluster), ["web-0"]);
    settle(&cluster, 13).await;
    assert_eq!(cluster.get::<StatefulSet>("web").status().available_replicas(), 3);

    set_ready(&cluster, "web-1", false);
    set_ready(&cluster, "web-2", false);
    scale(&cluster, 1);
    cluster.advance(60).await;
    assert_eq!(names(&cluster).len(), 3);
    set_ready(&cluster, "web-1", true);
    cluster.advance(60).await;
    assert_eq!(names(&cluster), ["web-0", "web-1"]);
    settle(&cluster, 1).await;
    assert_eq!(names(&cluster), ["web-0"]);
}

#[tokio::test(start_paused = true)]
async fn parallel_pods_scale_at_once_but_update_one_by_one() {
    let cluster = Cluster::new();
    create(&cluster, "replicas: 3, podManagementPolicy: Parallel, updateStrategy: {type: RollingUpdate}");
    let _running = start(&cluster, "statefulset");
    settle(&cluster, 1).await;
    assert_eq!(cluster.get::<StatefulSet>("web").status().ready_replicas(), 3);
    deploy(&cluster, "v2");
    settle(&cluster, 6).await;
    assert_eq!(images(&cluster), ["v2"; 3]);
    assert_eq!(extremes(&cluster), Extremes { created: 6, most: 3, fewest_ready: 2 });
    scale(&cluster, 0);
    cluster.advance(1).await;
    assert!(names(&cluster).is_empty());
}

#[tokio::test(start_paused = true)]
async fn pods_below_the_partition_keep_their_revision_and_a_rollback_renumbers() {
    let cluster = Cluster::new();
    let _running =
        running(&cluster, "replicas: 3, ordinals: {start: 4}, updateStrategy: {rollingUpdate: {partition: 2}}").await;
    deploy(&cluster, "v2");
    set_phase(&cluster, "web-4", "Failed");
    settle(&cluster, 5).await;
    assert_eq!(images(&cluster), ["v1", "v1", "v2"]);
    let status = cluster.get::<StatefulSet>("web").status().clone();
    assert_eq!((status.ready_replicas(), status.current_replicas(), status.updated_replicas()), (3, 2, 1));
    deploy(&cluster, "v1");
    settle(&cluster, 3).await;
    assert_eq!(images(&cluster), ["v1"; 3]);
    assert_eq!((revisions(&cluster), extremes(&cluster).created), (vec![2, 3], 6));
}

#[tokio::test(start_paused = true)]
async fn scaling_down_to_the_partition_or_to_zero_finishes_no_rollout() {
    for least in [2, 0] {
        let cluster = Cluster::new();
        let _running = running(&cluster, "replicas: 4, updateStrategy: {rollingUpdate: {partition: 2}}").await;
        deploy(&cluster, "v2");
        settle(&cluster, 8).await;
        scale(&cluster, least);
        settle(&cluster, 8).await;
        if least > 0 {
            cluster.delete::<Pod>("web-0");
        }
        scale(&cluster, 3);
        settle(&cluster, 8).await;
        assert_eq!(images(&cluster), ["v1", "v1", "v2"], "{least}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rollout_by_deletions_is_what_a_later_partition_keeps() {
    let cluster = Cluster::new();
    let _running = running(&cluster, "replicas: 2, updateStrategy: {type: OnDelete}").await;
    deploy(&cluster, "v2");
    ["web-0", "web-1"].into_iter().for_each(|pod| cluster.delete::<Pod>(pod));
    settle(&cluster, 6).await;
    cluster.edit::<StatefulSet>("web", |set| {
        set_image(set.spec_mut().template_mut(), "v3");
        set.spec_mut().update_strategy_mut().set_type("RollingUpdate");
        set.spec_mut().update_strategy_mut().rolling_update_mut().set_partition(1);
    });
    cluster.delete::<Pod>("web-0");
    settle(&cluster, 8).await;
    assert_eq!(images(&cluster), ["v2", "v3"]);
}

#[tokio::test(start_paused = true)]
async fn on_delete_updates_only_deleted_pods() {
    let cluster = Cluster::new();
    let _running = running(&cluster, "replicas: 2, updateStrategy: {type: OnDelete}").await;
    deploy(&cluster, "v2");
    cluster.delete::<Pod>("web-0");
    settle(&cluster, 4).await;
    assert_eq!(images(&cluster), ["v2", "v1"]);
}

/// The server drops the field while its feature gate is off, so this calls the plan directly.
#[tokio::test(start_paused = true)]
async fn max_unavailable_replaces_several_pods_at_once() {
    for (unready, expected) in [(None, ["web-3", "web-2"]), (Some("web-0"), ["web-3", "web-0"])] {
        let cluster = Cluster::new();
        drop(running(&cluster, "replicas: 4, podManagementPolicy: Parallel").await);
        unready.into_iter().for_each(|pod| set_ready(&cluster, pod, false));
        let mut set = cluster.get::<StatefulSet>("web");
        set.spec_mut()
            .update_strategy_mut()
            .rolling_update_mut()
            .set_max_unavailable(IntOrString::String("70%".into()));
        let latest = ControllerRevision::named("default", "next").into();
        let history = History { latest, older: Vec::new(), up_to_date: vec!["next".into()], collisions: 0 };
        let pods: Vec<Cached<Pod>> = cluster.list::<Pod>().into_iter().map(Cached::from).collect();
        let actions = Members::new(&set, &pods, &history, &mut Timer::new(cluster.now())).actions();
        let deleted = actions.iter().map(|action| if let Action::Delete(pod) = action { pod.name() } else { "" });
        assert_eq!(deleted.collect::<Vec<_>>(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_waits_until_its_predecessors_claim_is_collected() {
    let cluster = Cluster::new();
    let _running = running(&cluster, &format!("{CLAIMS}, {DELETE_BOTH}")).await;
    scale(&cluster, 0);
    settle(&cluster, 1).await;
    scale(&cluster, 1);
    settle(&cluster, 1).await;
    assert!(names(&cluster).is_empty());
    cluster.delete::<PersistentVolumeClaim>("data-web-0");
    cluster.advance(1).await;
    assert_eq!(names(&cluster), ["web-0"]);
    assert_eq!(claim_owners(&cluster), ["web"]);
    cluster.edit::<StatefulSet>("web", |set| set.spec_mut().clear_persistent_volume_claim_retention_policy());
    cluster.advance(1).await;
    assert_eq!(claim_owners(&cluster), [""]);
}

#[tokio::test(start_paused = true)]
async fn an_outdated_spec_does_not_give_a_claim_up_for_deletion() {
    let cluster = Cluster::new();
    let _running = running(&cluster, &format!("{CLAIMS}, {DELETE_BOTH}")).await;
    cluster.respond("PUT /persistentvolumeclaims", Some(fairlead_api::status::Status::unprocessable().to_object()));
    scale(&cluster, 0);
    cluster.advance(1).await;
    cluster.freeze::<StatefulSet>(true);
    scale(&cluster, 1);
    cluster.respond("PUT /persistentvolumeclaims", None);
    cluster.advance(60).await;
    assert_eq!(claim_owners(&cluster), ["web"]);
    assert_eq!(names(&cluster), ["web-0"]);
}

#[tokio::test(start_paused = true)]
async fn a_revision_from_another_controller_is_kept() {
    let cluster = Cluster::new();
    let set = create(&cluster, "replicas: 1");
    let patch = template::to_patch(set.spec().template());
    let patch = patch.replace(r#""metadata":{"#, r#""metadata":{"creationTimestamp":null,"#);
    let revision = parse::<ControllerRevision>("{metadata: {name: web-other, labels: {app: web}}, revision: 4}");
    cluster.create(revision.with_data(Value::Raw(patch.into())));
    cluster.create(super::identity::new_pod(&set, 0, set.spec().template(), "web-other"));
    let _running = start(&cluster, "statefulset");
    settle(&cluster, 2).await;
    assert_eq!((revisions(&cluster), extremes(&cluster).created), (vec![4], 1));
    assert_eq!(cluster.get::<StatefulSet>("web").status().update_revision(), "web-other");
}

#[tokio::test(start_paused = true)]
async fn a_taken_revision_name_raises_the_collision_count() {
    let cluster = Cluster::new();
    let set = create(&cluster, "replicas: 1");
    let name = format!("web-{}", template::hash(&template::to_patch(set.spec().template()), 0));
    cluster.create(ControllerRevision::named("default", &name).with_data(Value::Raw("{}".into())));
    let _running = start(&cluster, "statefulset");
    settle(&cluster, 1).await;
    let status = cluster.get::<StatefulSet>("web").status().clone();
    assert_eq!((status.collision_count(), status.ready_replicas()), (Some(1), 1));
}

#[tokio::test(start_paused = true)]
async fn a_scale_down_that_was_taken_back_deletes_no_further_pod_with_its_claim() {
    let cluster = Cluster::new();
    let _running = running(&cluster, &format!("replicas: 3, {CLAIMS}, {DELETE_BOTH}")).await;
    scale(&cluster, 1);
    cluster.advance(1).await;
    assert_eq!(claim_owners(&cluster), ["web", "web-1", "web-2"]);
    cluster.freeze::<StatefulSet>(true);
    scale(&cluster, 2);
    settle(&cluster, 2).await;
    assert_eq!(names(&cluster), ["web-0", "web-1"]);
    cluster.freeze::<StatefulSet>(false);
    cluster.advance(1).await;
    assert_eq!(claim_owners(&cluster), ["web", "web", "web-2"]);
}

#[tokio::test(start_paused = true)]
async fn a_revision_that_was_never_ready_does_not_become_current_by_scaling_down() {
    let cluster = Cluster::new();
    let _running = running(&cluster, "replicas: 2").await;
    deploy(&cluster, "v2");
    settle(&cluster, 1).await;
    assert_eq!(images(&cluster), ["v1", "v2"]);
    scale(&cluster, 1);
    cluster.advance(5).await;
    let status = cluster.get::<StatefulSet>("web").status().clone();
    assert_ne!(status.current_revision(), status.update_revision());
}
