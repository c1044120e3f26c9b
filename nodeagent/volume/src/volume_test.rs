//! Tests of volumes on real directories. Those that mount run again in a private mount namespace.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use fairlead_api::status::{Reason, Status};
use fairlead_harness::{Cluster, parse};
use fairlead_typed::Kind as _;
use fairlead_typed::authentication_v1::TokenRequest;
use fairlead_typed::core_v1::{ConfigMap, PersistentVolumeClaim, Pod};
use tempfile::TempDir;

use crate::*;

/// True inside a private mount namespace. Outside, runs the test in one and returns false.
pub(crate) fn in_mount_namespace(test: &str) -> bool {
    const INSIDE: &str = "FAIRLEAD_TEST_MOUNT_NAMESPACE";
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    if !Command::new("unshare").args(["-m", "true"]).output().is_ok_and(|output| output.status.success()) {
        fairlead_dev::skip!("cannot create a mount namespace; this needs root and unshare");
        return false;
    }
    let mut command = Command::new("unshare");
    command.args(["-m", "--propagation", "private"]).arg(std::env::current_exe().unwrap());
    let output = command.args(["--exact", test]).env(INSIDE, "1").output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
    false
}

struct Fixture {
    cluster: Cluster,
    directory: TempDir,
    sources: Sources,
    volumes: PodVolumes,
    pod: Pod,
}

impl Fixture {
    /// A pod with one volume, `v`.
    fn new(volume: &str, spec: &str) -> Fixture {
        let (cluster, directory) = (Cluster::new(), TempDir::new().unwrap());
        let container = "{name: c, image: i, volumeMounts: [{name: v, mountPath: /v}]}";
        let spec = format!("{{{spec} containers: [{container}], volumes: [{{name: v, {volume}}}]}}");
        let pod = cluster.create(parse(&format!("metadata: {{name: p, labels: {{a: b}}}}\nspec: {spec}")));
        let sources = SourceCache::new(cluster.client()).for_pod("default");
        let volumes = PodVolumes::new(Some(directory.path().into()), sources.clone());
        Fixture { cluster, directory, sources, volumes, pod }
    }

    async fn sync(&mut self) -> Result<PathBuf, String> {
        match self.volumes.sync(&self.pod, None).await.pop() {
            Some(failure) => Err(failure),
            None => Ok(self.volumes.mounted(&self.pod).unwrap()["v"].path.clone()),
        }
    }
}

fn bind_sub_path(volume: &Path, sub_path: &Path, target: &Path) -> std::io::Result<()> {
    subpath::bind_sub_path(volume, sub_path, target, options::Flags::default())
}

pub(crate) fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_config_map_appears_changes_and_outlives_its_object() {
    let mut f = Fixture::new("configMap: {name: m, defaultMode: 256}", "");
    assert_eq!(f.sync().await.unwrap_err(), r#"MountVolume.SetUp failed for volume "v" : configmap "m" not found"#);
    assert_eq!(f.volumes.mounted(&f.pod), None);
    f.cluster.create::<ConfigMap>(parse("metadata: {name: m}\ndata: {a: one, b: two}"));
    f.sources.changed().await;
    let path = f.sync().await.unwrap();
    assert_eq!((read(path.join("a")), fs::metadata(path.join("a")).unwrap().mode() & 0o777), ("one".into(), 0o400));
    let version = fs::read_link(path.join("..data")).unwrap();
    f.sync().await.unwrap();
    assert_eq!(fs::read_link(path.join("..data")).unwrap(), version);

    f.cluster.edit::<ConfigMap>("m", |map| map.set_data([("a", "three")]));
    f.sources.changed().await;
    f.sync().await.unwrap();
    assert_eq!(read(path.join("a")), "three");
    assert_eq!(fs::read_dir(&path).unwrap().count(), 3, "a, ..data and one version");

    f.cluster.delete::<ConfigMap>("m");
    f.sources.changed().await;
    f.sync().await.unwrap_err();
    assert_eq!(read(path.join("a")), "three");
}

#[tokio::test(start_paused = true)]
async fn items_select_keys_and_optional_ones_may_be_missing() {
    let items = "items: [{key: a, path: x/y/z}, {key: b, path: b}]";
    for optional in [true, false] {
        let mut f = Fixture::new(&format!("configMap: {{name: m, optional: {optional}, {items}}}"), "");
        f.cluster.create::<ConfigMap>(parse("metadata: {name: m}\ndata: {a: one}"));
        match f.sync().await {
            Ok(path) => assert!(optional && read(path.join("x/y/z")) == "one"),
            Err(error) => assert!(!optional && error.ends_with("non-existent config key: b"), "{error}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_briefly_forbidden_read_is_retried_at_once() {
    let f = Fixture::new("emptyDir: {}", "");
    f.cluster.create::<ConfigMap>(parse("metadata: {name: m}"));
    f.cluster.respond("GET configmaps", Some(Status::failure(Reason::Forbidden, "no", None).to_object()));
    let started = tokio::time::Instant::now();
    let allow = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        f.cluster.respond("GET configmaps", None);
    };
    let (found, ()) = tokio::join!(f.sources.get::<ConfigMap>("m", None), allow);
    assert!(found.unwrap().is_some() && started.elapsed() < Duration::from_millis(50));
}

#[test]
fn file_names_cannot_leave_the_volume() {
    let directory = TempDir::new().unwrap();
    for path in ["../x", "/x", "a/../../x", "..data", "./..data", "", "."] {
        let files = [(path.into(), atomic::File { data: Vec::new(), mode: 0o644, owner: None })].into();
        assert!(atomic::write(directory.path(), &files, None).is_err(), "{path}");
    }
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn host_path_types_are_checked_and_other_volume_types_fail() {
    let host = TempDir::new().unwrap();
    let volume = |type_: &str| format!("hostPath: {{path: {}/d, type: {type_}}}", host.path().display());
    assert!(Fixture::new(&volume("Directory"), "").sync().await.unwrap_err().ends_with("is not a directory"));
    assert!(Fixture::new(&volume("DirectoryOrCreate"), "").sync().await.unwrap().is_dir());
    assert!(Fixture::new(&volume("FileOrCreate"), "").sync().await.unwrap_err().ends_with("is not a file"));
    let error = Fixture::new("gitRepo: {repository: r}", "").sync().await.unwrap_err();
    assert!(error.ends_with("volume type gitRepo is not supported"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn an_unmounted_disk_is_noticed_although_its_mount_point_stays() {
    if !in_mount_namespace("volume_test::an_unmounted_disk_is_noticed_although_its_mount_point_stays") {
        return;
    }
    let disk = TempDir::new().unwrap();
    mounts::mount_tmpfs(disk.path(), None).unwrap();
    let mut f = Fixture::new(&format!("hostPath: {{path: {}, type: Directory}}", disk.path().display()), "");
    f.sync().await.unwrap();
    let volume = &f.volumes.mounted(&f.pod).unwrap()["v"];
    volume.check().unwrap();
    rustix::mount::unmount(disk.path(), rustix::mount::UnmountFlags::DETACH).unwrap();
    assert!(volume.check().unwrap_err().to_string().contains("no longer mounted"));
}

#[tokio::test(start_paused = true)]
async fn a_claim_leads_to_its_volume() {
    let host = TempDir::new().unwrap();
    let mut f = Fixture::new("persistentVolumeClaim: {claimName: p-v}", "");
    let spec = "{accessModes: [ReadWriteOnce], volumeName: pv, resources: {requests: {storage: 1Gi}}}";
    let claim = f.cluster.create::<PersistentVolumeClaim>(parse(&format!("metadata: {{name: p-v}}\nspec: {spec}")));
    assert!(f.sync().await.unwrap_err().ends_with("PVC is not bound"));
    f.cluster.edit_status::<PersistentVolumeClaim>("p-v", |claim| claim.status_mut().set_phase("Bound"));
    f.cluster.apply(&format!(
        "apiVersion: v1\nkind: PersistentVolume\nmetadata: {{name: pv}}\nspec: {{accessModes: [ReadWriteOnce], \
         capacity: {{storage: 1Gi}}, hostPath: {{path: {}}}, claimRef: {{name: p-v, namespace: default, uid: {}}}}}",
        host.path().display(),
        claim.uid()
    ));
    assert_eq!(f.sync().await.unwrap(), host.path());
    let error = host::bound_volume(&f.cluster.client(), &f.pod, None, "p-v", true).await.unwrap_err();
    assert!(error.contains("pod is not owner"), "{error}");

    use fairlead_typed::core_v1::{Node, PersistentVolume};
    let mut local: PersistentVolume = parse(
        "metadata: {name: pv}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: none, operator: DoesNotExist}]}]}}",
    );
    local.spec_mut().set_claim_ref(claim.object_reference());
    local.spec_mut().local_mut().set_path(host.path().to_str().unwrap());
    f.cluster.force_delete::<PersistentVolume>("pv");
    f.cluster.create(local);
    for (options, expected) in [("noatime", false), ("noatime,ro", true), ("ro,rw", false)] {
        f.cluster.edit::<PersistentVolume>("pv", |volume| volume.spec_mut().set_mount_options([options]));
        let mut volumes = PodVolumes::new(Some(f.directory.path().join("other")), f.sources.clone());
        assert_eq!(volumes.sync(&f.pod, Some(&Node::named("", "n"))).await, [""; 0]);
        assert_eq!(volumes.mounted(&f.pod).unwrap()["v"].read_only, expected, "{options}");
    }
    let older =
        "metadata: {annotations: {volume.beta.kubernetes.io/mount-options: 'hard, ro'}}\nspec: {mountOptions: [soft]}";
    assert_eq!(host::mount_options(&parse(older)), ["hard", "ro"]);
}

#[tokio::test(start_paused = true)]
async fn a_projected_volume_is_in_memory_and_its_token_is_replaced() {
    if !in_mount_namespace("volume_test::a_projected_volume_is_in_memory_and_its_token_is_replaced") {
        return;
    }
    let labels = "{downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}]}}";
    let token = "{serviceAccountToken: {path: token, expirationSeconds: 1000}}";
    let mut f = Fixture::new(
        &format!("projected: {{sources: [{token}, {{secret: {{name: s}}}}, {labels}]}}"),
        "serviceAccountName: a, securityContext: {fsGroup: 7, runAsUser: 5},",
    );
    f.cluster.apply("apiVersion: v1\nkind: Secret\nmetadata: {name: s}\ndata: {key: aGk=}");
    let cluster = f.cluster.clone();
    let issue = |token: &str| {
        cluster
            .respond("POST /token", Some(parse::<TokenRequest>(&format!("status: {{token: {token}}}")).into_object()));
    };
    issue("first");
    let path = f.sync().await.unwrap();
    assert_eq!([read(path.join("key")), read(path.join("labels"))], ["hi", r#"a="b""#]);
    let metadata = fs::metadata(path.join("token")).unwrap();
    assert_eq!((metadata.uid(), metadata.gid(), metadata.mode() & 0o777), (5, 7, 0o640));
    assert!(volume_usage(f.directory.path())["v"].in_memory);
    issue("second");
    for (seconds, expected) in [(790, "first"), (20, "second")] {
        f.cluster.advance(seconds).await;
        assert_eq!(read(f.sync().await.unwrap().join("token")), expected);
    }
    tear_down(f.directory.path()).unwrap();
    assert!(!path.exists());
}

#[tokio::test(start_paused = true)]
async fn a_memory_volume_has_its_size_and_is_adopted() {
    if !in_mount_namespace("volume_test::a_memory_volume_has_its_size_and_is_adopted") {
        return;
    }
    let mut f = Fixture::new("emptyDir: {medium: Memory, sizeLimit: 64Ki}", "");
    let path = f.sync().await.unwrap();
    fs::write(path.join("small"), "kept").unwrap();
    assert!(fs::write(path.join("large"), vec![1; 1 << 17]).is_err());
    f.volumes = PodVolumes::new(Some(f.directory.path().into()), f.sources.clone());
    assert_eq!(read(f.sync().await.unwrap().join("small")), "kept");
    tear_down(f.directory.path()).unwrap();
}

#[test]
fn sub_paths_stay_inside_and_teardown_keeps_their_data() {
    if !in_mount_namespace("volume_test::sub_paths_stay_inside_and_teardown_keeps_their_data") {
        return;
    }
    let top = TempDir::new().unwrap();
    let (volume, pod, outside) = (top.path().join("v"), top.path().join("a pod"), top.path().join("outside"));
    fs::create_dir(&volume).unwrap();
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("file"), "private").unwrap();
    symlink(&outside, volume.join("absolute")).unwrap();
    symlink("../outside", volume.join("relative")).unwrap();
    let target = pod.join("volume-subpaths/v/c/0");
    for path in ["absolute", "relative", "relative/new", "../outside", "/"] {
        assert!(bind_sub_path(&volume, Path::new(path), &target).is_err(), "{path}");
    }
    assert!(!outside.join("new").exists() && read_beneath(&volume, Path::new("relative/file"), 99).is_err());

    bind_sub_path(&volume, Path::new("a/b"), &target).unwrap();
    fs::write(target.join("data"), "kept").unwrap();
    symlink("a/b/data", volume.join("inside")).unwrap();
    bind_sub_path(&volume, Path::new("inside"), &target).unwrap();
    assert_eq!(read(&target), "kept");
    bind_sub_path(&volume, Path::new("a"), &target).unwrap();
    tear_down(&pod).unwrap();
    assert!(!target.exists());
    assert_eq!(read_beneath(&volume, Path::new("a/b/data"), 99).unwrap(), b"kept");
}

#[test]
fn teardown_leaves_the_nodes_mounts_below_a_sub_path() {
    if !in_mount_namespace("volume_test::teardown_leaves_the_nodes_mounts_below_a_sub_path") {
        return;
    }
    let top = TempDir::new().unwrap();
    let (volume, pod) = (top.path().join("v"), top.path().join("pod"));
    fs::create_dir(&volume).unwrap();
    mounts::mount_tmpfs(&volume, None).unwrap();
    rustix::mount::mount_change(&volume, rustix::mount::MountPropagationFlags::SHARED).unwrap();
    bind_sub_path(&volume, Path::new("a"), &pod.join("volume-subpaths/v/c/0")).unwrap();
    fs::create_dir(volume.join("a/disk")).unwrap();
    mounts::mount_tmpfs(&volume.join("a/disk"), None).unwrap();
    fs::write(volume.join("a/disk/data"), "kept").unwrap();
    assert_eq!(read(pod.join("volume-subpaths/v/c/0/disk/data")), "kept");
    assert!(fairlead_tree::remove(&volume).is_err(), "it does not enter a mount");
    tear_down(&pod).unwrap();
    assert_eq!(read(volume.join("a/disk/data")), "kept");
    remove_tree(&volume).unwrap();
}

#[test]
fn fs_group_skips_files_that_cannot_be_changed() {
    if !in_mount_namespace("volume_test::fs_group_skips_files_that_cannot_be_changed") {
        return;
    }
    let volume = TempDir::new().unwrap();
    let (snapshot, file) = (volume.path().join(".snapshot"), volume.path().join("file"));
    fs::create_dir(&snapshot).unwrap();
    fs::write(&file, "").unwrap();
    rustix::mount::mount("tmpfs", &snapshot, "tmpfs", rustix::mount::MountFlags::RDONLY, c"").unwrap();
    ownership::share_with_group(volume.path(), 7, false).unwrap();
    assert_eq!([volume.path(), &file, &snapshot].map(|path| fs::metadata(path).unwrap().gid()), [7, 7, 0]);
    remove_tree(&snapshot).unwrap();
}

#[test]
fn a_deep_tree_is_removed_without_following_links() {
    use rustix::fs::{Mode, OFlags, mkdirat, open, openat, symlinkat};
    let top = TempDir::new().unwrap();
    let (tree, outside) = (top.path().join("tree"), top.path().join("outside"));
    fs::create_dir_all(tree.join("sibling")).unwrap();
    fs::create_dir_all(outside.join("kept")).unwrap();
    let mut level = open(&tree, OFlags::DIRECTORY, Mode::empty()).unwrap();
    for _ in 0..2000 {
        mkdirat(&level, "d", Mode::RWXU).unwrap();
        level = openat(&level, "d", OFlags::DIRECTORY, Mode::empty()).unwrap();
    }
    symlinkat(&outside, level, "link").unwrap();
    let small_stack = std::thread::Builder::new().stack_size(64 << 10);
    assert!(small_stack.spawn(move || remove_tree(&tree).is_ok() && !tree.exists()).unwrap().join().unwrap());
    assert!(outside.join("kept").exists());
}

#[tokio::test(start_paused = true)]
async fn repeated_items_are_limited_in_size() {
    let items: Vec<_> = (0..130).map(|index| format!("{{key: a, path: f{index}}}")).collect();
    let mut f = Fixture::new(&format!("configMap: {{name: m, items: [{}]}}", items.join(", ")), "");
    f.cluster.create(ConfigMap::named("default", "m").with_data([("a", "x".repeat(512 << 10).as_str())]));
    assert!(f.sync().await.unwrap_err().ends_with("larger than 64 MiB"));
}

#[test]
fn files_below_the_longest_path_are_measured_once() {
    use rustix::fs::{AtFlags, Mode, OFlags, linkat, mkdirat, open, openat, symlinkat};
    let (top, outside) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    fs::write(outside.path().join("file"), vec![1; 1 << 20]).unwrap();
    let (name, mut level) = ("d".repeat(200), open(top.path(), OFlags::DIRECTORY, Mode::empty()).unwrap());
    for _ in 0..50 {
        ["before", &name, "after"].into_iter().for_each(|name| mkdirat(&level, name, Mode::RWXU).unwrap());
        level = openat(&level, &name, OFlags::DIRECTORY, Mode::empty()).unwrap();
    }
    let empty = crate::directory_usage(top.path());
    let file = openat(&level, "file", OFlags::CREATE | OFlags::WRONLY, Mode::RWXU).unwrap();
    std::io::Write::write_all(&mut fs::File::from(file), &vec![1; 1 << 20]).unwrap();
    linkat(&level, "file", &level, "hard", AtFlags::empty()).unwrap();
    symlinkat(outside.path(), &level, "link").unwrap();
    let filled = crate::directory_usage(top.path());
    assert_eq!((empty.inodes, filled.inodes, (filled.bytes - empty.bytes) >> 20), (151, 153, 1));
}

#[tokio::test(start_paused = true)]
async fn a_provisioned_directory_is_created_once_and_deleted_only_by_name() {
    use fairlead_typed::core_v1::{Node, PersistentVolume};

    let f = Fixture::new("persistentVolumeClaim: {claimName: c}", "");
    let (root, outside) = (f.directory.path().join("data"), f.directory.path().join("outside"));
    let (sender, receiver) = tokio::sync::watch::channel(None);
    let (recorder, _reporter) = fairlead_client::events::recorder(&f.cluster.client(), "kubelet");
    let (agent, in_pod) = (f.directory.path().to_owned(), f.directory.path().join("pods/p"));
    let plugins = Plugins::new(agent.clone(), f.cluster.client(), receiver.clone());
    let volumes = || PodVolumes::new(Some(in_pod.clone()), f.sources.clone()).with_plugins(Some(plugins.clone()));
    let _server =
        fairlead_task::spawn(serve_local_volumes(agent, Some(root.clone()), f.cluster.client(), recorder, receiver));
    let cluster = f.cluster.clone();
    let publish = async || {
        let version = cluster.get::<Node>("n").resource_version().to_owned();
        sender.send_replace(Some(cluster.get::<Node>("n").into()));
        while cluster.get::<Node>("n").resource_version() == version {
            cluster.advance(1).await;
        }
        cluster.get::<Node>("n")
    };
    cluster.create(Node::named("", "n"));
    let node = publish().await;
    assert_eq!(node.annotation("fairlead.io/local-volumes"), root.to_str());

    let size = "accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}";
    let claim: PersistentVolumeClaim =
        cluster.create(parse(&format!("metadata: {{name: c}}\nspec: {{{size}, volumeName: pvc-1}}")));
    cluster.edit_status::<PersistentVolumeClaim>("c", |claim| claim.status_mut().set_phase("Bound"));
    let mut volume: PersistentVolume = parse(
        "metadata: {name: pvc-1}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: fairlead.io/local-volumes, operator: Exists}]}]}}",
    );
    volume.spec_mut().set_claim_ref(claim.object_reference());
    volume.spec_mut().local_mut().set_path(root.join("pvc-1").to_str().unwrap());
    // A restored cluster's volume, on a machine that has taken a lost one's name.
    const RECORDS: &str = "fairlead.io/local-volume-records";
    volume.metadata_mut().annotations_mut().insert(RECORDS, "of-the-lost-disk");
    cluster.create(volume);
    assert!(volumes().sync(&f.pod, Some(&node)).await[0].contains("reinstalled or replaced") && !root.exists());
    let id = node.annotation(RECORDS).unwrap();
    cluster.edit::<PersistentVolume>("pvc-1", |volume| volume.metadata_mut().annotations_mut().insert(RECORDS, id));
    assert_eq!(volumes().sync(&f.pod, Some(&node)).await, [""; 0]);
    assert_eq!([&root, &root.join("pvc-1")].map(|path| fs::metadata(path).unwrap().mode() & 0o777), [0o700, 0o777]);
    fs::write(root.join("pvc-1/file"), "data").unwrap();
    tear_down(&in_pod).unwrap();
    // As if its disk were not mounted.
    fs::rename(&root, &outside).unwrap();
    assert!(volumes().sync(&f.pod, Some(&node)).await[0].contains("pvc-1 is missing") && !root.exists());
    fs::rename(&outside, &root).unwrap();
    assert_eq!(volumes().sync(&f.pod, Some(&node)).await, [""; 0]);
    assert_eq!(read(root.join("pvc-1/file")), "data");

    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("file"), "kept").unwrap();
    symlink(&outside, root.join("pvc-1/link")).unwrap();
    symlink(&outside, root.join("pvc-2")).unwrap();
    fs::create_dir(root.join("pvc-3")).unwrap();
    let keys = ["pvc-1", "pvc-2", "pvc-3/../../outside", ".."].map(|name| format!("local-volume.fairlead.io/{name}"));
    for key in &keys {
        cluster.edit::<Node>("n", |node| node.metadata_mut().annotations_mut().insert(key, "Delete"));
    }
    let node = publish().await;
    assert_eq!(keys.each_ref().map(|key| node.annotation(key).unwrap()), ["Delete", "Deleted", "Delete", "Delete"]);
    assert_eq!(read(root.join("pvc-1/file")), "data");
    tear_down(&in_pod).unwrap();
    assert_eq!(publish().await.annotation(&keys[0]), Some("Deleted"));
    assert_eq!(fs::read_dir(&root).unwrap().count(), 1);
    assert_eq!(read(outside.join("file")), "kept");

    // A restore brings the claim back, and it can be deleted again.
    assert!(volumes().sync(&f.pod, Some(&node)).await[0].contains("pvc-1 is missing: its data was deleted"));
    assert!(!root.join("pvc-1").exists());
    tear_down(&in_pod).unwrap();
    local::delete(f.directory.path(), &root, "pvc-1").unwrap();
    fs::create_dir(root.join("pvc-1")).unwrap();
    assert_eq!(volumes().sync(&f.pod, Some(&node)).await, [""; 0]);
}

#[test]
fn a_volume_whose_deletion_may_be_forgotten_gets_no_directory() {
    use fairlead_typed::core_v1::{Node, PersistentVolume};
    let (top, offer) = (TempDir::new().unwrap(), "fairlead.io/local-volumes");
    let (root, directory) = (top.path(), top.path().join("data"));
    let node: Node = parse(&format!("metadata: {{annotations: {{{offer}: {}}}}}", directory.display()));
    let provision = |name: &str| {
        let volume: PersistentVolume = parse(&format!(
            "metadata: {{name: {name}, annotations: {{fairlead.io/local-volume-records: {}}}}}\nspec: {{local: {{path: {}}}}}",
            local::current_records(root, "id".to_owned()).unwrap(),
            directory.join(name).display()
        ));
        local::provisioned(&volume, Some(&node)).unwrap()
    };
    let delete = |name: &str| {
        let volume = provision(name);
        local::record_deletion(root, name, 2).unwrap();
        volume
    };
    let [forgotten, _, _, remembered] = ["pvc-1", "pvc-2", "pvc-3", "pvc-4"].map(delete);
    let unused = provision("pvc-5");
    delete("pvc-6");
    assert!(local::open(root, &forgotten).unwrap_err().to_string().contains("older than the deletions"));
    assert!(local::open(root, &remembered).unwrap_err().to_string().contains("its data was deleted"));
    local::open(root, &unused).unwrap();
    assert!(fs::read_dir(&directory).unwrap().count() == 1 && !root.join("created-volumes/deleted").exists());
}

/// Mounts with a shell script in place of `mount`, on a kernel with these file systems.
fn mount_nfs(server: &str, script: &str, file_systems: &str, target: &Path) -> Result<(), String> {
    let source = fairlead_typed::core_v1::NFSVolumeSource::default().with_server(server).with_path("/a b");
    let (mut mount, list) = (Command::new("sh"), tempfile::NamedTempFile::new().unwrap());
    mount.args(["-c", script, "mount"]);
    fs::write(&list, file_systems).unwrap();
    let export = crate::nfs::Export::new(&source.with_read_only(true), ["vers=4.2"].into_iter())?;
    export.mount_with(mount, list.path(), target).map_err(|error| error.to_string())
}

#[test]
fn a_failed_nfs_mount_names_its_cause() {
    let directory = TempDir::new().unwrap();
    let fail = |server, script, file_systems| {
        mount_nfs(server, script, file_systems, &directory.path().join("v")).unwrap_err()
    };
    let error = fail("2001:db8::1", "printf '%s|' \"$@\" >&2; exit 32", "nodev\tnfs\n");
    assert!(error.contains("mount failed: -t|nfs|-o|retry=0,vers=4.2,ro|[2001:db8::1]:/a b|"), "{error}");
    assert!(fail("s", "exit 32", "nodev\tnfsd\n").contains("kernel has no NFS client"));
    assert!(fail("s", "echo needs a helper program >&2; exit 32", "nfs").contains("mount.nfs is not installed"));
    assert!(fail("-oremount", "exit 0", "nfs").contains("not a valid NFS server"));
}

#[test]
fn an_nfs_mount_is_adopted_and_its_data_survives_teardown() {
    if !in_mount_namespace("volume_test::an_nfs_mount_is_adopted_and_its_data_survives_teardown") {
        return;
    }
    let (pod, export) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let target = pod.path().join("volumes/kubernetes.io~nfs/v");
    mount_nfs("s", &format!("mount --bind {} \"$6\"", export.path().display()), "nfs", &target).unwrap();
    mount_nfs("s", "exit 1", "nfs", &target).unwrap();
    fs::write(target.join("file"), "data").unwrap();
    assert!(volume_usage(pod.path()).is_empty());
    tear_down(pod.path()).unwrap();
    assert!(!target.exists() && read(export.path().join("file")) == "data");
}
