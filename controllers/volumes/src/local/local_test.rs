//! The local provisioner against the API server in memory. The tests play the binder and the node agent.

use fairlead_harness::{Cluster, Running, crash_after_every_write, parse};

use super::*;

fn start(cluster: &Cluster) -> Running {
    cluster.apply(
        "apiVersion: v1
kind: Node
metadata: {name: w, labels: {kubernetes.io/hostname: host}, annotations: {fairlead.io/local-volumes: /data, fairlead.io/local-volume-records: r}}",
    );
    cluster.start(run)
}

/// Returns the name of its volume.
fn claim(cluster: &Cluster, name: &str, node: &str, spec: &str) -> String {
    plan::volume_name(&cluster.create(parse(&format!(
        "metadata:
  name: {name}
  annotations: {{volume.kubernetes.io/storage-provisioner: fairlead.io/local, volume.kubernetes.io/selected-node: {node}}}
spec: {{storageClassName: local, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}, {spec}}}"
    ))))
}

fn set_released(cluster: &Cluster, volume: &str) {
    cluster.edit_status::<PersistentVolume>(volume, |volume| volume.status_mut().set_phase("Released"));
}

fn requests(cluster: &Cluster) -> Vec<String> {
    plan::requests(&cluster.get("w")).map(|(volume, _)| volume.to_owned()).collect()
}

fn confirm(cluster: &Cluster) {
    for volume in requests(cluster) {
        let key = format!("{}{volume}", plan::REQUEST_PREFIX);
        cluster.edit::<Node>("w", |node| node.metadata_mut().annotations_mut().insert(key, plan::DELETED));
    }
}

fn has_event(cluster: &Cluster, words: &str) -> bool {
    cluster.events().iter().any(|event| event.contains(words))
}

#[tokio::test(start_paused = true)]
async fn a_volume_is_created_once_and_outlives_its_data_through_crashes() {
    let outcome = crash_after_every_write(async |cluster| {
        let _running = start(cluster);
        let name = claim(cluster, "c", "w", "");
        cluster.advance(10).await;
        assert!(plan::is_default(&cluster.get("local")));
        let volume = cluster.get::<PersistentVolume>(&name);
        assert_eq!(volume.spec().local().unwrap().path(), format!("/data/{name}"));
        assert_eq!(volume.annotation("fairlead.io/local-volume-records"), Some("r"));
        let selector = volume.spec().node_affinity().unwrap().required().unwrap();
        assert!(selector.matches(&cluster.get("w")) && !selector.matches(&Node::named("", "other")));
        cluster.delete::<PersistentVolumeClaim>("c");
        set_released(cluster, &name);
        cluster.advance(10).await;
        assert_eq!(requests(cluster), [&*name]);
        assert!(cluster.get::<PersistentVolume>(&name).is_terminating());
        confirm(cluster);
        cluster.advance(10).await;
        (cluster.history::<PersistentVolume>().iter().filter(|(_, is_last)| *is_last).count(), requests(cluster).len())
    })
    .await;
    assert_eq!(outcome, (1, 0));
}

#[tokio::test(start_paused = true)]
async fn data_stays_if_it_is_retained_claimed_or_elsewhere() {
    let cluster = Cluster::new();
    let _running = start(&cluster);
    let offer = |directory: &str| {
        cluster
            .edit::<Node>("w", |node| node.metadata_mut().set_annotations([("fairlead.io/local-volumes", directory)]));
    };
    offer("/old");
    let moved = claim(&cluster, "c", "w", "");
    cluster.advance(5).await;
    offer("/data");
    let [retained, claimed, late] = ["a", "b", "d"].map(|name| claim(&cluster, name, "w", ""));
    cluster.advance(5).await;
    let retain = |volume: &mut PersistentVolume| volume.spec_mut().set_persistent_volume_reclaim_policy("Retain");
    cluster.edit(&retained, retain);
    ["a", "c", "d"].into_iter().for_each(|name| cluster.delete::<PersistentVolumeClaim>(name));
    [&retained, &claimed, &moved, &late].into_iter().for_each(|name| set_released(&cluster, name));
    cluster.delete::<PersistentVolume>(&retained);
    // The policy changes after the controller has seen the release, and before its live read.
    cluster.delay(&format!("GET persistentvolumes/{late}"), std::time::Duration::from_secs(3));
    cluster.advance(1).await;
    cluster.edit(&late, retain);
    cluster.advance(30).await;
    assert_eq!(cluster.requests("PATCH nodes"), [""; 0]);
    let left = cluster.list::<PersistentVolume>();
    assert!(left.len() == 3 && left.iter().all(|volume| !volume.is_terminating() && volume.name() != retained));
    assert!(has_event(&cluster, &format!("/old/{moved} is not in its --local-volume-dir")));
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_the_binder_keeps_is_deleted_without_its_data() {
    let cluster = Cluster::new();
    let _running = start(&cluster);
    let name = claim(&cluster, "c", "w", "");
    cluster.advance(5).await;
    cluster.delete::<PersistentVolumeClaim>("c");
    cluster.edit_status::<PersistentVolume>(&name, |volume| volume.status_mut().set_reason("VolumeKept"));
    cluster.delete::<PersistentVolume>(&name);
    cluster.advance(10).await;
    assert!(cluster.list::<PersistentVolume>().is_empty() && cluster.requests("PATCH nodes").is_empty());
}

#[tokio::test(start_paused = true)]
async fn data_stays_while_another_volume_leads_to_it() {
    let cluster = Cluster::new();
    let _running = start(&cluster);
    let name = claim(&cluster, "c", "w", "");
    cluster.advance(5).await;
    cluster.create(
        PersistentVolume::named("", "by-hand").with_spec(cluster.get::<PersistentVolume>(&name).spec().clone()),
    );
    cluster.advance(5).await;
    cluster.delete::<PersistentVolumeClaim>("c");
    set_released(&cluster, &name);
    cluster.advance(10).await;
    assert!(requests(&cluster).is_empty() && has_event(&cluster, "the volume by-hand leads to it"));
    cluster.force_delete::<PersistentVolume>("by-hand");
    cluster.advance(60).await;
    assert_eq!(requests(&cluster), [name]);
}

#[tokio::test(start_paused = true)]
async fn a_retained_volume_keeps_its_data_when_a_saved_file_brings_its_policy_back() {
    let cluster = Cluster::new();
    let _running = start(&cluster);
    let name = claim(&cluster, "c", "w", "");
    let set_policy = async |policy: &str| {
        cluster.advance(5).await;
        cluster.edit::<PersistentVolume>(&name, |it| it.spec_mut().set_persistent_volume_reclaim_policy(policy));
    };
    set_policy("Retain").await;
    cluster.delete::<PersistentVolumeClaim>("c");
    set_released(&cluster, &name);
    cluster.edit_status::<PersistentVolume>(&name, |it| it.status_mut().set_reason("Retained"));
    cluster.edit::<PersistentVolume>(&name, |it| it.spec_mut().claim_ref_mut().set_uid("of-an-earlier-claim"));
    set_policy("Delete").await;
    cluster.advance(10).await;
    assert!(requests(&cluster).is_empty() && has_event(&cluster, well_known::DELETE_DATA));
    cluster.edit::<PersistentVolume>(&name, |it| {
        let uid = it.uid().to_owned();
        it.metadata_mut().annotations_mut().insert(well_known::DELETE_DATA, uid);
    });
    cluster.advance(10).await;
    assert_eq!(requests(&cluster), [&*name]);
}

#[tokio::test(start_paused = true)]
async fn deletions_beyond_the_limit_wait_for_confirmations() {
    let cluster = Cluster::new();
    let _running = start(&cluster);
    let names: Vec<_> = (0..REQUESTS_MAX + 3).map(|index| claim(&cluster, &format!("c{index}"), "w", "")).collect();
    cluster.advance(5).await;
    for (index, name) in names.iter().enumerate() {
        cluster.delete::<PersistentVolumeClaim>(&format!("c{index}"));
        set_released(&cluster, name);
    }
    for expected in [REQUESTS_MAX, 3, 0] {
        cluster.advance(10).await;
        assert_eq!(requests(&cluster).len(), expected);
        confirm(&cluster);
    }
    assert_eq!(cluster.list::<PersistentVolume>().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn impossible_claims_get_an_event_and_no_volume() {
    let cluster = Cluster::new();
    let _running = start(&cluster);
    claim(&cluster, "block", "w", "volumeMode: Block");
    claim(&cluster, "lost", "gone", "");
    cluster.advance(5).await;
    assert!(has_event(&cluster, "do not support volumeMode Block") && has_event(&cluster, "offers no local volumes"));
    assert_eq!(cluster.get::<PersistentVolumeClaim>("lost").annotation(plan::SELECTED_NODE), None);
    assert_eq!(cluster.list::<PersistentVolume>().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_class_needs_an_offer_and_does_not_replace_a_default() {
    let cluster = Cluster::new();
    cluster.create(Node::named("", "plain"));
    cluster.create(plan::class("other", true));
    let idle = cluster.start(run);
    cluster.advance(5).await;
    assert_eq!(cluster.writes(), [""; 0]);
    drop(idle);
    let _running = start(&cluster);
    cluster.advance(5).await;
    assert!(!plan::is_default(&cluster.get("local")));
}

#[tokio::test(start_paused = true)]
async fn a_claim_of_k3s_class_gets_that_class_and_a_volume() {
    let cluster = Cluster::new();
    let _running = start(&cluster);
    cluster.advance(5).await;
    assert!(cluster.find::<StorageClass>("local-path").is_none());
    let spec = "{storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}";
    let name = plan::volume_name(&cluster.create(parse(&format!("metadata: {{name: c}}\nspec: {spec}"))));
    cluster.advance(5).await;
    assert!(!plan::is_default(&cluster.get("local-path")));
    let handed = [("volume.kubernetes.io/storage-provisioner", plan::PROVISIONER), (plan::SELECTED_NODE, "w")];
    cluster.edit::<PersistentVolumeClaim>("c", |claim| claim.metadata_mut().set_annotations(handed));
    cluster.advance(5).await;
    assert_eq!(cluster.get::<PersistentVolume>(&name).spec().storage_class_name(), "local-path");
}
