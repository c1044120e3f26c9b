//! The binder, the protection controllers and ephemeral volumes against the API server in memory.

use fairlead_harness::{Cluster, crash_after_every_write, parse};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use fairlead_typed::storage_v1::StorageClass;

use crate::support::start;

const BINDER: &[&str] = &["persistentvolume-binder"];

fn volume(cluster: &Cluster, name: &str, size: u32, spec: &str) {
    let path = if name.starts_with("tmp") { "/tmp/data" } else { "/data" };
    cluster.create(parse::<PersistentVolume>(&format!(
        "metadata: {{name: {name}}}
spec: {{capacity: {{storage: {size}Gi}}, accessModes: [ReadWriteOnce], hostPath: {{path: {path}}}, {spec}}}"
    )));
}

fn claim(cluster: &Cluster, name: &str, size: u32, spec: &str) -> PersistentVolumeClaim {
    cluster.create(parse(&format!(
        "metadata: {{name: {name}}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: {size}Gi}}}}, {spec}}}"
    )))
}

fn pod(cluster: &Cluster, name: &str, node: &str, source: &str) -> Pod {
    cluster.create(parse(&format!(
        "metadata: {{name: {name}}}
spec: {{nodeName: '{node}', containers: [{{name: c, image: i}}], volumes: [{{name: v, {source}}}]}}"
    )))
}

fn claims(cluster: &Cluster) -> Vec<String> {
    let describe = |claim: &PersistentVolumeClaim| {
        format!("{} {} {}", claim.name(), claim.status().phase(), claim.spec().volume_name()).trim().to_owned()
    };
    cluster.list::<PersistentVolumeClaim>().iter().map(describe).collect()
}

fn volumes(cluster: &Cluster) -> Vec<String> {
    cluster.list::<PersistentVolume>().iter().map(|each| format!("{} {}", each.name(), each.status().phase())).collect()
}

fn has_event(cluster: &Cluster, start: &str) -> bool {
    cluster.events().iter().any(|event| event.starts_with(start))
}

#[tokio::test(start_paused = true)]
async fn claims_get_the_best_volume_through_crashes() {
    let outcome = crash_after_every_write(async |cluster| {
        volume(cluster, "block", 2, "volumeMode: Block");
        volume(cluster, "classy", 2, "storageClassName: fast");
        volume(cluster, "huge", 9, "");
        volume(cluster, "reserved", 8, "storageClassName: fast, claimRef: {namespace: default, name: b}");
        volume(cluster, "right", 3, "");
        volume(cluster, "small", 1, "");
        let _running = start(cluster, BINDER, &[]);
        cluster.advance(5).await;
        claim(cluster, "a", 2, "");
        claim(cluster, "b", 1, "");
        claim(cluster, "c", 1, "selector: {matchLabels: {disk: ssd}}");
        cluster.advance(20).await;
        let bound = cluster.get::<PersistentVolumeClaim>("a");
        assert_eq!(bound.status().capacity().get("storage").unwrap().to_string(), "3Gi");
        assert_eq!(bound.annotation("pv.kubernetes.io/bind-completed"), Some("yes"));
        (claims(cluster), volumes(cluster).iter().filter(|each| each.ends_with("Bound")).count())
    })
    .await;
    assert_eq!(outcome.0, ["a Bound right", "b Bound reserved", "c Pending"]);
    assert_eq!(outcome.1, 2);
}

#[tokio::test(start_paused = true)]
async fn one_volume_goes_to_one_claim_while_the_cache_lags() {
    let cluster = Cluster::new();
    volume(&cluster, "only", 1, "");
    let _running = start(&cluster, BINDER, &[]);
    cluster.advance(1).await;
    cluster.freeze::<PersistentVolume>(true);
    claim(&cluster, "a", 1, "");
    cluster.advance(1).await;
    claim(&cluster, "b", 1, "");
    claim(&cluster, "c", 1, "volumeName: only");
    claim(&cluster, "d", 5, "volumeName: only");
    cluster.advance(30).await;
    cluster.freeze::<PersistentVolume>(false);
    cluster.advance(30).await;
    assert_eq!(claims(&cluster), ["a Bound only", "b Pending", "c Pending only", "d Pending only"]);
    assert!(has_event(&cluster, r#"FailedBinding: volume "only" already bound to a different claim."#));
    assert!(has_event(
        &cluster,
        r#"VolumeMismatch: Cannot bind to requested volume "only": requested PV is too small"#
    ));
}

#[tokio::test(start_paused = true)]
async fn a_late_default_class_leads_to_provisioning_for_the_first_consumer() {
    let cluster = Cluster::new();
    let _running = start(&cluster, BINDER, &[]);
    let uid = claim(&cluster, "a", 1, "").uid().to_owned();
    claim(&cluster, "classless", 1, "storageClassName: ''");
    claim(&cluster, "unknown", 1, "storageClassName: absent");
    volume(&cluster, "spare", 1, "storageClassName: csi");
    cluster.advance(1).await;
    assert!(has_event(&cluster, "FailedBinding: no persistent volumes available"));
    assert!(has_event(&cluster, r#"ProvisioningFailed: storageclass.storage.k8s.io "absent" not found"#));
    cluster.create(parse::<StorageClass>(
        "metadata: {name: csi, annotations: {storageclass.kubernetes.io/is-default-class: 'true'}}
provisioner: csi.example.com
volumeBindingMode: WaitForFirstConsumer",
    ));
    cluster.advance(1).await;
    assert!(has_event(&cluster, "WaitForFirstConsumer"));
    assert_eq!(cluster.get::<PersistentVolumeClaim>("classless").spec().storage_class_name(), Some(""));
    pod(&cluster, "p", "", "persistentVolumeClaim: {claimName: a}");
    cluster.advance(20).await;
    assert!(has_event(&cluster, "WaitForPodScheduled: waiting for pod p to be scheduled"));
    let provisioner = "volume.kubernetes.io/storage-provisioner";
    assert_eq!(cluster.get::<PersistentVolumeClaim>("a").annotation(provisioner), None);
    cluster.edit::<PersistentVolumeClaim>("a", |claim| {
        claim.metadata_mut().annotations_mut().insert("volume.kubernetes.io/selected-node", "n1");
    });
    cluster.advance(1).await;
    assert_eq!(cluster.get::<PersistentVolumeClaim>("a").annotation(provisioner), Some("csi.example.com"));
    volume(
        &cluster,
        "new",
        1,
        &format!("storageClassName: csi, claimRef: {{namespace: default, name: a, uid: {uid}}}"),
    );
    cluster.advance(1).await;
    assert_eq!(claims(&cluster)[0], "a Bound new");
}

#[tokio::test(start_paused = true)]
async fn released_volumes_follow_their_policy_through_crashes() {
    let outcome = crash_after_every_write(async |cluster| {
        let policies = [("failing", "Delete"), ("recycled", "Recycle"), ("retained", "Retain"), ("tmp", "Delete")];
        for (name, policy) in policies {
            volume(cluster, name, 1, &format!("persistentVolumeReclaimPolicy: {policy}"));
            claim(cluster, name, 1, &format!("volumeName: {name}"));
        }
        let _running = start(cluster, BINDER, &[]);
        cluster.advance(30).await;
        policies.iter().for_each(|(name, _)| cluster.delete::<PersistentVolumeClaim>(name));
        cluster.advance(30).await;
        let released = volumes(cluster);
        let scrubber = cluster.get::<Pod>("recycler-for-recycled");
        assert_eq!(scrubber.spec().volumes().first().unwrap().host_path().unwrap().path(), "/data");
        cluster.edit_status::<Pod>(scrubber.name(), |pod| pod.status_mut().set_phase("Succeeded"));
        cluster.advance(30).await;
        assert_eq!(volumes(cluster)[1], "recycled Available");
        assert!(cluster.list::<Pod>().is_empty());
        released
    })
    .await;
    assert_eq!(outcome, ["failing Failed", "recycled Released", "retained Released", "tmp Failed"]);
}

#[tokio::test(start_paused = true)]
async fn only_the_controllers_own_unchanged_pod_recycles_a_volume() {
    const NAME: &str = "recycler-for-v";
    let cluster = Cluster::new();
    cluster.create(parse::<Pod>(
        "metadata: {name: recycler-for-v, annotations: {fairlead.io/recycled-claim-uid: gone}}
spec: {containers: [{name: c, image: i}]}
status: {phase: Succeeded}",
    ));
    let target = "claimRef: {namespace: default, name: a, uid: gone}";
    volume(&cluster, "v", 1, &format!("persistentVolumeReclaimPolicy: Recycle, {target}"));
    cluster.edit_status::<PersistentVolume>("v", |volume| volume.status_mut().set_phase("Bound"));
    let _running = start(&cluster, BINDER, &[]);
    cluster.advance(30).await;
    assert_eq!(volumes(&cluster), ["v Released"]);

    let succeed = || cluster.edit_status::<Pod>(NAME, |pod| pod.status_mut().set_phase("Succeeded"));
    cluster.edit::<Pod>(NAME, |pod| pod.spec_mut().containers_mut().iter_mut().for_each(|it| it.set_image("other")));
    succeed();
    cluster.advance(30).await;
    assert_eq!(volumes(&cluster), ["v Released"]);

    succeed();
    cluster.advance(30).await;
    assert_eq!(volumes(&cluster), ["v Available"]);
    assert_eq!(cluster.get::<PersistentVolume>("v").annotation("fairlead.io/recycler-pod"), None);
}

#[tokio::test(start_paused = true)]
async fn a_volume_is_not_released_because_the_cache_lacks_its_claim() {
    let cluster = Cluster::new();
    let _running = start(&cluster, BINDER, &[]);
    cluster.advance(1).await;
    cluster.freeze::<PersistentVolumeClaim>(true);
    let target = format!("claimRef: {{namespace: default, name: a, uid: {}}}", claim(&cluster, "a", 1, "").uid());
    volume(&cluster, "tmp", 1, &format!("persistentVolumeReclaimPolicy: Delete, {target}"));
    cluster.advance(60).await;
    cluster.freeze::<PersistentVolumeClaim>(false);
    cluster.advance(1).await;
    assert_eq!(claims(&cluster), ["a Bound tmp"]);
    cluster.delete::<PersistentVolumeClaim>("a");
    cluster.advance(1).await;
    assert_eq!(volumes(&cluster), ["tmp Failed"]);
    assert!(has_event(&cluster, "VolumeFailedDelete: the files of a hostPath volume are not deleted"));
}

/// A volume as a provisioner creates it, or as `kubectl get -o yaml` has saved it. Its name begins with its claim's.
fn provisioned(cluster: &Cluster, name: &str, policy: &str, claim_uid: &str) {
    let claim = name.split('.').next().unwrap();
    let source =
        if policy == "Recycle" { "hostPath: {path: /data}" } else { "csi: {driver: example.com, volumeHandle: h}" };
    cluster.create(parse::<PersistentVolume>(&format!(
        "metadata: {{name: {name}, annotations: {{pv.kubernetes.io/provisioned-by: example.com}}}}
spec:
  capacity: {{storage: 1Gi}}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: {policy}
  claimRef: {{namespace: default, name: {claim}, uid: {claim_uid}}}
  {source}"
    )));
}

fn was_released(cluster: &Cluster) -> bool {
    cluster.history::<PersistentVolume>().iter().any(|(volume, _)| volume.status().phase() == "Released")
}

#[tokio::test(start_paused = true)]
async fn of_the_volumes_that_name_a_bound_claim_only_the_one_provisioned_for_it_is_released() {
    let cluster = Cluster::new();
    let _running = start(&cluster, BINDER, &[]);
    volume(&cluster, "first", 1, "");
    let uid = claim(&cluster, "a", 1, "").uid().to_owned();
    cluster.advance(5).await;
    let mut template = parse::<PersistentVolume>(&format!(
        "metadata: {{annotations: {{pv.kubernetes.io/provisioned-by: example.com}}}}
spec: {{capacity: {{storage: 1Gi}}, accessModes: [ReadWriteOnce], persistentVolumeReclaimPolicy: Delete,
  claimRef: {{namespace: default, name: a, uid: {uid}}}, csi: {{driver: example.com, volumeHandle: h}}}}"
    ));
    for (name, is_released) in [("pvc-saved".to_owned(), false), (format!("pvc-{uid}"), true)] {
        template.set_name(&name);
        cluster.create(template.clone());
        cluster.advance(30).await;
        assert_eq!(was_released(&cluster), is_released, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_retained_local_volume_says_so_in_its_status_until_it_is_offered_again() {
    let cluster = Cluster::new();
    let _running = start(&cluster, BINDER, &[]);
    volume(&cluster, "v", 1, "persistentVolumeReclaimPolicy: Retain");
    let edit = async |change: fn(&mut PersistentVolume)| {
        cluster.edit("v", change);
        cluster.advance(30).await;
        cluster.get::<PersistentVolume>("v").status().reason().to_owned()
    };
    claim(&cluster, "a", 1, "");
    edit(|it| it.metadata_mut().set_annotations([("pv.kubernetes.io/provisioned-by", "fairlead.io/local")])).await;
    cluster.delete::<PersistentVolumeClaim>("a");
    cluster.advance(30).await;
    assert_eq!(edit(|it| it.spec_mut().set_persistent_volume_reclaim_policy("Delete")).await, "Retained");
    assert_eq!(edit(|it| it.spec_mut().clear_claim_ref()).await, "");
}

#[tokio::test(start_paused = true)]
async fn a_saved_volume_is_bound_again_and_released_only_with_that_claim() {
    let saved_claim = "metadata: {name: v, annotations: {pv.kubernetes.io/bind-completed: 'yes'}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, volumeName: v}";
    for (policy, is_claim_first) in [("Delete", false), ("Delete", true), ("Recycle", false), ("Retain", false)] {
        let outcome = crash_after_every_write(async |cluster| {
            let _running = start(cluster, BINDER, &[]);
            let mut steps: [&dyn Fn(); 2] = [&|| provisioned(cluster, "v", policy, "of-another-cluster"), &|| {
                cluster.create(parse::<PersistentVolumeClaim>(saved_claim));
            }];
            steps.rotate_left(is_claim_first.into());
            for step in steps {
                step();
                cluster.advance(30).await;
            }
            assert_eq!(cluster.get::<PersistentVolume>("v").status().reason(), "");
            // The file is applied once more.
            cluster.edit::<PersistentVolume>("v", |it| it.spec_mut().claim_ref_mut().set_uid("of-another-cluster"));
            cluster.advance(30).await;
            assert!(!was_released(cluster) && claims(cluster) == ["v Bound v"], "{policy} {:?}", claims(cluster));
            cluster.delete::<PersistentVolumeClaim>("v");
            cluster.advance(30).await;
            volumes(cluster)
        })
        .await;
        assert_eq!(outcome, ["v Released"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_volume_whose_claim_reference_is_edited_is_not_released() {
    let cluster = Cluster::new();
    let _running = start(&cluster, BINDER, &[]);
    provisioned(&cluster, "a", "Delete", claim(&cluster, "a", 1, "").uid());
    provisioned(&cluster, "b", "Delete", "of-another-cluster");
    cluster.advance(30).await;
    assert_eq!(volumes(&cluster), ["a Bound", "b Pending"]);
    assert!(has_event(
        &cluster,
        "VolumeKept: the data stays, because nothing shows that the claim default/b was deleted"
    ));

    let of_a = cluster.get::<PersistentVolumeClaim>("a").object_reference();
    cluster.edit::<PersistentVolume>("b", |it| it.spec_mut().set_claim_ref(of_a.clone()));
    cluster.advance(30).await;
    cluster.edit::<PersistentVolume>("a", |it| it.spec_mut().set_claim_ref(of_a.with_name("earlier").with_uid("gone")));
    cluster.advance(30).await;
    assert!(!was_released(&cluster) && volumes(&cluster) == ["a Pending", "b Available"], "{:?}", volumes(&cluster));
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_arrives_too_late_for_its_claim_is_released_and_stays_so() {
    let cluster = Cluster::new();
    let _running = start(&cluster, BINDER, &[]);
    volume(&cluster, "static", 1, "");
    let [deleted, served] = [("deleted", 9), ("served", 1)].map(|(name, size)| claim(&cluster, name, size, ""));
    cluster.advance(5).await;
    cluster.delete::<PersistentVolumeClaim>("deleted");
    cluster.advance(5).await;
    provisioned(&cluster, "deleted", "Delete", deleted.uid());
    let late = format!("served.{}", served.uid());
    provisioned(&cluster, &late, "Delete", served.uid());
    cluster.advance(5).await;
    claim(&cluster, "deleted", 1, "volumeName: deleted");
    cluster.advance(30).await;
    assert_eq!(volumes(&cluster), ["deleted Released", &format!("{late} Released"), "static Bound"]);
}

#[tokio::test(start_paused = true)]
async fn a_claim_is_lost_with_its_volume_and_a_surplus_volume_is_unbound() {
    let cluster = Cluster::new();
    volume(&cluster, "first", 1, "");
    let uid = claim(&cluster, "a", 1, "").uid().to_owned();
    let _running = start(&cluster, BINDER, &[]);
    cluster.advance(1).await;
    volume(&cluster, "second", 1, &format!("claimRef: {{namespace: default, name: a, uid: {uid}}}"));
    cluster.advance(1).await;
    assert_eq!(volumes(&cluster), ["first Bound", "second Available"]);
    cluster.delete::<PersistentVolume>("first");
    cluster.advance(1).await;
    assert_eq!(claims(&cluster), ["a Lost first"]);
    assert!(has_event(&cluster, "ClaimLost: Bound claim has lost its PersistentVolume."));
    volume(&cluster, "first", 1, "");
    cluster.advance(1).await;
    assert_eq!(claims(&cluster), ["a Bound first"]);
}

#[tokio::test(start_paused = true)]
async fn claims_and_volumes_in_use_outlive_their_deletion_through_crashes() {
    let outcome = crash_after_every_write(async |cluster| {
        volume(cluster, "v", 1, "");
        cluster.edit_status::<PersistentVolume>("v", |volume| volume.status_mut().set_phase("Bound"));
        claim(cluster, "a", 1, "");
        pod(cluster, "user", "n1", "persistentVolumeClaim: {claimName: a}");
        pod(cluster, "unscheduled", "", "persistentVolumeClaim: {claimName: a}");
        let _running = start(cluster, &["persistentvolume-protection", "persistentvolumeclaim-protection"], &[]);
        cluster.advance(5).await;
        cluster.delete::<PersistentVolume>("v");
        cluster.delete::<PersistentVolumeClaim>("a");
        cluster.advance(5).await;
        let held = volumes(cluster).len() + claims(cluster).len();
        cluster.force_delete::<Pod>("user");
        cluster.edit_status::<PersistentVolume>("v", |volume| volume.status_mut().set_phase("Released"));
        cluster.advance(5).await;
        (held, volumes(cluster).len() + claims(cluster).len())
    })
    .await;
    assert_eq!(outcome, (2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_the_cache_lacks_still_protects_its_claim() {
    let cluster = Cluster::new();
    claim(&cluster, "a", 1, "");
    let _running = start(&cluster, &["persistentvolumeclaim-protection"], &[]);
    cluster.advance(1).await;
    cluster.freeze::<Pod>(true);
    pod(&cluster, "user", "n1", "persistentVolumeClaim: {claimName: a}");
    cluster.delete::<PersistentVolumeClaim>("a");
    cluster.advance(10).await;
    assert_eq!(claims(&cluster).len(), 1);
    cluster.force_delete::<Pod>("user");
    cluster.advance(30).await;
    assert_eq!(claims(&cluster).len(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_ephemeral_claim_is_created_once_and_a_foreign_one_is_not_used() {
    let outcome = crash_after_every_write(async |cluster| {
        let source = "ephemeral: {volumeClaimTemplate: {metadata: {labels: {a: b}},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}";
        let owner = pod(cluster, "p", "", source);
        claim(cluster, "q-v", 1, "");
        pod(cluster, "q", "", source);
        let _running = start(cluster, &["ephemeral-volume"], &[]);
        cluster.advance(5).await;
        let created = cluster.get::<PersistentVolumeClaim>("p-v");
        assert_eq!((created.controller().unwrap().uid(), created.label("a")), (owner.uid(), Some("b")));
        assert!(has_event(cluster, "FailedBinding: ephemeral volume v: PVC default/q-v was not created for pod"));
        cluster.history::<PersistentVolumeClaim>().len()
    })
    .await;
    assert_eq!(outcome, 2);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_claim_that_is_still_cached_takes_no_volume() {
    let cluster = Cluster::new();
    claim(&cluster, "a", 1, "");
    let _running = start(&cluster, BINDER, &[]);
    cluster.advance(1).await;
    cluster.freeze::<PersistentVolumeClaim>(true);
    cluster.delete::<PersistentVolumeClaim>("a");
    volume(&cluster, "tmp", 1, "persistentVolumeReclaimPolicy: Delete");
    cluster.advance(30).await;
    cluster.freeze::<PersistentVolumeClaim>(false);
    cluster.advance(30).await;
    assert_eq!(volumes(&cluster), ["tmp Available"]);
}
