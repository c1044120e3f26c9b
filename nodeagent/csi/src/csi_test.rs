//! A node's CSI against the test driver and the API server in memory. The tests play the attach/detach controller.

use std::task::Poll;
use std::time::Duration;

use fairlead_harness::{Cluster, parse};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{AttachedVolume, PersistentVolume, Pod};
use fairlead_typed::storage_v1::{CSINode, VolumeAttachment};
use tempfile::TempDir;
use tokio_util::task::AbortOnDropHandle;

use crate::request::strings;
use crate::test_driver::TestDriver;
use crate::*;

const DRIVER: &str = "disk.example.com";
const UNIQUE_NAME: &str = "kubernetes.io/csi/disk.example.com^h1";
/// `printf h1disk.example.comw | sha256sum`
const ATTACHMENT: &str = "csi-95ca10b35bc36e0af45ccffada84205102a345ecb0056dd08a18abe89a50a179";
/// How long a registration that must not happen is given. A correct agent passes with any value.
const MOMENT: Duration = Duration::from_millis(200);

async fn until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), wait).await.expect("the condition comes true");
}

struct Fixture {
    cluster: Cluster,
    root: TempDir,
    driver: TestDriver,
}

impl Fixture {
    fn new(driver_spec: &str) -> Fixture {
        let (cluster, root) = (Cluster::new(), TempDir::new().unwrap());
        cluster.create(Node::named("", "w"));
        cluster.apply(&format!(
            "{{apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {{name: {DRIVER}}}, spec: {{{driver_spec}}}}}
---
{{apiVersion: v1, kind: Secret, metadata: {{name: stage}}, data: {{key: MQ==}}}}
---
{{apiVersion: v1, kind: Secret, metadata: {{name: publish}}, data: {{key: Mg==}}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {{name: v}}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {{storage: 1Gi}}
  mountOptions: [noatime]
  csi:
    driver: {DRIVER}
    volumeHandle: h1
    fsType: ext4
    volumeAttributes: {{tier: fast}}
    nodeStageSecretRef: {{namespace: default, name: stage}}
    nodePublishSecretRef: {{namespace: default, name: publish}}"
        ));
        let driver = TestDriver::start(root.path(), "a.sock", DRIVER);
        Fixture { cluster, root, driver }
    }

    /// An agent, which ends with the handle.
    async fn agent(&self) -> (Csi, AbortOnDropHandle<()>) {
        let (sender, node) = watch::channel(Some(Arc::new(self.cluster.get::<Node>("w"))));
        let csi = Csi::new(self.root.path().into(), self.cluster.client(), node);
        let (running, cluster) = (csi.clone(), self.cluster.clone());
        let follow = async move {
            loop {
                let node = Some(Arc::new(cluster.get::<Node>("w")));
                sender.send_if_modified(|known| std::mem::replace(known, node.clone()) != node);
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let task = fairlead_task::spawn(async move {
            tokio::join!(running.run(), follow);
        });
        until(|| csi.0.drivers.borrow().contains_key(DRIVER)).await;
        (csi, AbortOnDropHandle::new(task))
    }

    fn pod(&self, name: &str) -> (Pod, PathBuf) {
        let spec =
            "{nodeName: w, serviceAccountName: s, securityContext: {fsGroup: 5}, containers: [{name: c, image: i}]}";
        let pod = self.cluster.create(parse(&format!("metadata: {{name: {name}}}\nspec: {spec}")));
        (pod, self.root.path().join("pods").join(name))
    }

    fn in_use(&self) -> Vec<String> {
        self.cluster.get::<Node>("w").status().volumes_in_use().iter().map(str::to_owned).collect()
    }

    fn attach(&self) {
        let spec = format!("{{attacher: {DRIVER}, nodeName: w, source: {{persistentVolumeName: v}}}}");
        self.cluster.create(parse::<VolumeAttachment>(&format!("metadata: {{name: {ATTACHMENT}}}\nspec: {spec}")));
        self.cluster.edit_status::<VolumeAttachment>(ATTACHMENT, |attachment| {
            attachment.status_mut().set_attached(true);
            attachment.status_mut().set_attachment_metadata([("device", "/dev/x")]);
        });
        let attached = AttachedVolume::default().with_name(UNIQUE_NAME);
        self.cluster.edit_status::<Node>("w", |node| node.status_mut().set_volumes_attached([attached]));
    }
}

#[tokio::test]
async fn drivers_are_registered_rejected_and_forgotten() {
    let f = Fixture::new("");
    let invalid = TestDriver::start(f.root.path(), "b.sock", "../x");
    let _agent = f.agent().await;
    let listed = || f.cluster.list::<CSINode>().iter().map(|it| it.spec().drivers().len()).sum::<usize>();
    until(|| listed() == 1).await;
    let (node, csi_node) = (f.cluster.get::<Node>("w"), f.cluster.get::<CSINode>("w"));
    let entry = csi_node.spec().drivers().first().unwrap();
    assert_eq!((entry.name(), entry.node_id(), entry.allocatable().unwrap().count()), (DRIVER, "id-1", Some(7)));
    assert!(entry.topology_keys().contains("example.com/rack") && node.label("example.com/rack") == Some("r1"));
    assert_eq!(node.annotation("csi.volume.kubernetes.io/nodeid"), Some(r#"{"disk.example.com":"id-1"}"#));
    assert!(f.driver.log.lock().unwrap().statuses[0].plugin_registered);
    let rejection = invalid.log.lock().unwrap().statuses[0].clone();
    assert!(!rejection.plugin_registered && rejection.error.contains("not a valid name"), "{rejection:?}");

    std::fs::remove_file(f.root.path().join("plugins_registry/a.sock")).unwrap();
    until(|| listed() == 0 && f.cluster.get::<Node>("w").annotation("csi.volume.kubernetes.io/nodeid").is_none()).await;
}

#[tokio::test]
async fn a_driver_that_requires_it_is_to_be_called_again_and_gets_the_current_secret() {
    for is_required in [true, false] {
        let f = Fixture::new(&format!("attachRequired: false, requiresRepublish: {is_required}"));
        let ((csi, _agent), volume, (pod, directory)) = (f.agent().await, f.cluster.get("v"), f.pod("a"));
        let publish = async || csi.publish(&pod, &directory, Source::Persistent(&volume, false)).await.unwrap();
        assert_eq!(publish().await.requires_republish, is_required);
        f.cluster.delete::<fairlead_typed::core_v1::Secret>("publish");
        f.cluster.apply("{apiVersion: v1, kind: Secret, metadata: {name: publish}, data: {key: Mw==}}");
        publish().await;
        assert_eq!(f.driver.log.lock().unwrap().publishes[1].secrets, strings([("key", "3")]));
    }
}

#[tokio::test]
async fn a_shared_volume_is_staged_after_its_attachment_and_unstaged_by_a_later_agent() {
    let f = Fixture::new("podInfoOnMount: true");
    let (csi, agent) = f.agent().await;
    let (volume, (a, in_a), (b, in_b)) = (f.cluster.get::<PersistentVolume>("v"), f.pod("a"), f.pod("b"));
    let controller = async {
        until(|| f.in_use() == [UNIQUE_NAME]).await;
        assert_eq!(f.driver.calls(), [""; 0]);
        f.attach();
    };
    let (published, ()) = tokio::join!(csi.publish(&a, &in_a, Source::Persistent(&volume, false)), controller);
    let published = published.unwrap();
    assert!(published.needs_ownership && published.path == in_a.join("volumes/kubernetes.io~csi/v/mount"));
    assert!(!csi.publish(&b, &in_b, Source::Persistent(&volume, true)).await.unwrap().needs_ownership);
    assert_eq!(f.driver.calls(), ["stage", "publish", "stage", "publish"]);
    let (stage, publishes) = {
        let log = f.driver.log.lock().unwrap();
        (log.stages[0].clone(), log.publishes.clone())
    };
    assert_eq!((&stage.secrets, &publishes[0].secrets), (&strings([("key", "1")]), &strings([("key", "2")])));
    assert_eq!(
        (stage.publish_context, stage.volume_context),
        (strings([("device", "/dev/x")]), strings([("tier", "fast")]))
    );
    assert_eq!(stage.volume_capability.unwrap().mount.unwrap().mount_flags, ["noatime"]);
    assert_eq!(publishes[1].staging_target_path, stage.staging_target_path);
    assert_eq!(publishes[1].volume_context["csi.storage.k8s.io/pod.name"], "b");
    assert!(!publishes[0].readonly && publishes[1].readonly);

    drop((csi, agent));
    f.cluster.edit_status::<Node>("w", |node| node.status_mut().clear_volumes_in_use());
    let (csi, agent) = f.agent().await;
    until(|| f.in_use() == [UNIQUE_NAME]).await;
    csi.unpublish(&in_a).await.unwrap();
    assert_eq!(f.driver.calls(), ["unpublish"]);
    f.driver.log.lock().unwrap().failing = "unstage";
    assert!(csi.unpublish(&in_b).await.unwrap_err().ends_with("NodeUnstageVolume failed: Internal: the disk is busy"));
    assert!(!has_published_volumes(&in_a) && has_published_volumes(&in_b) && f.in_use() == [UNIQUE_NAME]);

    drop((csi, agent));
    f.driver.log.lock().unwrap().failing = "";
    let (csi, _agent) = f.agent().await;
    csi.unpublish(&in_b).await.unwrap();
    assert_eq!(f.driver.calls(), ["unpublish", "unpublish", "unstage"]);
    until(|| f.in_use().is_empty()).await;
    assert!(!has_published_volumes(&in_b) && !std::path::Path::new(&stage.staging_target_path).exists());
}

#[tokio::test]
async fn an_inline_volume_is_only_published_and_what_a_driver_leaves_is_kept() {
    let f = Fixture::new("volumeLifecycleModes: [Ephemeral]");
    let (csi, _agent) = f.agent().await;
    let (volume, (pod, directory)) = (f.cluster.get::<PersistentVolume>("v"), f.pod("a"));
    let error = csi.publish(&pod, &directory, Source::Persistent(&volume, false)).await.unwrap_err();
    assert!(error.contains("does not list Persistent"), "{error}");
    let source = fairlead_typed::core_v1::CSIVolumeSource::default().with_driver("other");
    let error = csi.publish(&pod, &directory, Source::Inline("i", &source)).await.unwrap_err();
    assert!(error.contains("other not found") && !has_published_volumes(&directory), "{error}");

    let published = csi.publish(&pod, &directory, Source::Inline("i", &source.with_driver(DRIVER))).await.unwrap();
    f.driver.log.lock().unwrap().is_lying = true;
    assert!(csi.unpublish(&directory).await.unwrap_err().contains("cannot remove the mount point"));
    assert!(published.path.join("data").exists() && has_published_volumes(&directory));
    f.driver.log.lock().unwrap().is_lying = false;
    csi.unpublish(&directory).await.unwrap();
    assert_eq!(f.driver.calls(), ["publish", "unpublish", "unpublish"]);
    assert_eq!(f.cluster.requests("nodes/w/status"), [""; 0]);
}

#[tokio::test]
async fn a_driver_with_an_invalid_topology_does_not_hide_the_others() {
    let f = Fixture::new("");
    let invalid = TestDriver::start(f.root.path(), "b.sock", "other.example.com");
    invalid.log.lock().unwrap().rack = Some("not a label");
    let _agent = f.agent().await;
    until(|| f.cluster.list::<CSINode>().iter().any(|it| !it.spec().drivers().is_empty())).await;
    let csi_node = f.cluster.get::<CSINode>("w");
    assert_eq!(csi_node.spec().drivers().iter().map(|each| each.name()).collect::<Vec<_>>(), [DRIVER]);
    until(|| invalid.log.lock().unwrap().statuses.iter().any(|it| it.error.contains("not a valid label"))).await;
}

#[tokio::test]
async fn a_starting_agent_creates_the_drivers_directories_and_keeps_a_topology_label() {
    let f = Fixture::new("");
    f.cluster.edit::<Node>("w", |node| node.metadata_mut().set_labels([("example.com/rack", "r2")]));
    let (sender, node) = watch::channel(None);
    let csi = Csi::new(f.root.path().into(), f.cluster.client(), node);
    let _agent = AbortOnDropHandle::new(fairlead_task::spawn(async move { csi.run().await }));
    until(|| ["plugins", "pods"].iter().all(|name| f.root.path().join(name).is_dir())).await;
    tokio::time::sleep(MOMENT).await;
    assert!(f.driver.log.lock().unwrap().statuses.is_empty(), "it was registered before the Node was known");
    sender.send_replace(Some(Arc::new(f.cluster.get::<Node>("w"))));
    until(|| !f.driver.log.lock().unwrap().statuses.is_empty()).await;
    let status = f.driver.log.lock().unwrap().statuses[0].clone();
    assert!(!status.plugin_registered && status.error.contains("label differs"), "{status:?}");
}

#[tokio::test]
async fn a_second_pod_waits_for_a_read_write_once_pod_volume() {
    let f = Fixture::new("attachRequired: false");
    let (csi, _agent) = f.agent().await;
    let (mut volume, (a, in_a), (b, in_b)) = (f.cluster.get::<PersistentVolume>("v"), f.pod("a"), f.pod("b"));
    volume.spec_mut().set_access_modes(["ReadWriteOncePod"]);
    let source = Source::Persistent(&volume, false);
    csi.publish(&a, &in_a, source).await.unwrap();
    assert!(csi.publish(&b, &in_b, source).await.unwrap_err().ends_with("another pod uses it"));
    csi.publish(&a, &in_a, source).await.unwrap();
    csi.unpublish(&in_a).await.unwrap();
    csi.publish(&b, &in_b, source).await.unwrap();
}

#[tokio::test]
async fn a_pod_that_ends_while_its_record_is_written_leaves_no_volume_in_use() {
    let f = Fixture::new("");
    let (csi, _agent) = f.agent().await;
    let (volume, (pod, directory)) = (f.cluster.get::<PersistentVolume>("v"), f.pod("a"));
    let mut publish = Box::pin(csi.publish(&pod, &directory, Source::Persistent(&volume, false)));
    // On this runtime's one thread, the task that writes the record has been spawned by then and has not run.
    std::future::poll_fn(|context| {
        assert!(publish.as_mut().poll(context).is_pending());
        if csi.0.volumes.lock().is_empty() { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
    drop(publish);
    csi.unpublish(&directory).await.unwrap();
    assert_eq!(f.driver.calls(), ["unpublish", "unstage"]);
    assert!(!has_published_volumes(&directory) && records::attached(f.root.path(), Vec::new()).unwrap().is_empty());
}

#[tokio::test]
async fn a_corrupt_record_holds_back_its_own_volume_and_no_other() {
    let f = Fixture::new("attachRequired: false");
    let (csi, _agent) = f.agent().await;
    let volume = |name: &str, handle: &str| {
        let mut volume = f.cluster.get::<PersistentVolume>("v");
        volume.metadata_mut().set_name(name);
        volume.spec_mut().csi_mut().set_volume_handle(handle);
        volume
    };
    let (v, alias, w, x) = (volume("v", "h1"), volume("alias", "h1"), volume("w", "h2"), volume("x", "h3"));
    let (a, b, c) = (f.pod("a"), f.pod("b"), f.pod("c"));
    let publish = async |(pod, directory): &(Pod, PathBuf), volume: &PersistentVolume| {
        csi.publish(pod, directory, Source::Persistent(volume, false)).await.unwrap().path
    };
    let record = publish(&a, &v).await.with_file_name("vol_data.json");
    for (pod, volume) in [(&a, &w), (&b, &alias), (&c, &x)] {
        publish(pod, volume).await;
    }
    std::fs::write(&record, "{").unwrap();
    f.driver.calls();

    csi.unpublish(&c.1).await.unwrap();
    assert_eq!(f.driver.calls(), ["unpublish", "unstage"], "an unrelated volume");
    csi.unpublish(&b.1).await.unwrap();
    assert_eq!(f.driver.calls(), ["unpublish"], "the same volume under another name");
    let error = csi.unpublish(&a.1).await.unwrap_err();
    assert!(error.contains(&format!("{}: the CSI volume's record is unreadable", record.display())), "{error}");
    assert_eq!(f.driver.calls(), ["unpublish", "unstage"], "the pod's other volume");
    assert!(has_published_volumes(&a.1) && record.with_file_name("mount/data").exists());

    // Without its marker the record may be for any volume.
    let marker = record.with_file_name(format!("vol_id.{}", sha256(&[UNIQUE_NAME])));
    std::fs::remove_file(&marker).unwrap();
    publish(&b, &alias).await;
    assert!(csi.unpublish(&b.1).await.unwrap_err().contains("cannot tell whether another pod uses it"));
    assert_eq!(f.driver.calls(), ["stage", "publish", "unpublish"]);
    std::fs::write(&marker, "").unwrap();
    csi.unpublish(&b.1).await.unwrap();

    // A restarted agent publishes the volumes of running pods again.
    publish(&a, &v).await;
    csi.unpublish(&a.1).await.unwrap();
    assert_eq!(f.driver.calls(), ["unpublish", "stage", "publish", "unpublish", "unstage"]);
    assert!(!record.parent().unwrap().exists());
}

#[tokio::test]
async fn a_volume_with_a_corrupt_shared_record_stays_in_use_until_it_is_unstaged() {
    let f = Fixture::new("");
    f.attach();
    let (csi, _agent) = f.agent().await;
    let (root, volume, (pod, directory)) = (f.root.path(), f.cluster.get::<PersistentVolume>("v"), f.pod("a"));
    let published = csi.publish(&pod, &directory, Source::Persistent(&volume, false)).await.unwrap();
    let own = published.path.parent().unwrap();
    let record = records::read(own).unwrap().unwrap();
    std::fs::write(record.shared_directory(root).unwrap().join("vol_data.json"), "").unwrap();
    assert_eq!(records::attached(root, Vec::new()).unwrap(), [UNIQUE_NAME]);
    std::fs::write(own.join("vol_data.json"), "").unwrap();
    let reported = vec![UNIQUE_NAME.to_owned(), format!("{UNIQUE_NAME}-released")];
    assert_eq!(records::attached(root, reported).unwrap(), [UNIQUE_NAME]);

    records::write(own, &record).unwrap();
    csi.unpublish(&directory).await.unwrap();
    assert_eq!(f.driver.calls(), ["stage", "publish", "unpublish", "unstage"]);
    until(|| f.in_use().is_empty()).await;
}

#[tokio::test]
async fn a_claim_grows_only_after_its_file_system() {
    use fairlead_typed::core_v1::PersistentVolumeClaim as Claim;
    let f = Fixture::new("attachRequired: false");
    let ((csi, _running), (pod, directory)) = (f.agent().await, f.pod("p"));
    let target = csi.publish(&pod, &directory, Source::Persistent(&f.cluster.get("v"), false)).await.unwrap().path;
    let spec = "{volumeName: v, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}";
    f.cluster.create::<Claim>(parse(&format!("metadata: {{name: c}}\nspec: {spec}")));
    let expand = async || csi.expand(&pod, "c", &target, &mut None).await;
    let size = || f.cluster.get::<Claim>("c").status().capacity().get("storage").map(|size| size.value());
    assert_eq!(expand().await, Ok(None));
    f.cluster.edit_status::<Claim>("c", |claim| {
        claim.status_mut().set_allocated_resource_statuses([("storage", "NodeResizePending")])
    });
    f.driver.log.lock().unwrap().failing = "expand";
    assert!(expand().await.unwrap_err().contains("busy") && size().is_none());
    f.driver.log.lock().unwrap().failing = "";
    assert_eq!((expand().await, size(), expand().await), (Ok(Some("v".into())), Some(1 << 30), Ok(None)));
    assert_eq!(f.driver.calls(), ["stage", "publish", "expand"]);
}
