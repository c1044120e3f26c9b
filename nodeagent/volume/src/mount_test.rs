//! Tests of mount options, absent disks, and mounts across an update, on real mounts in a private namespace.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use fairlead_harness::{Cluster, parse};
use fairlead_typed::core_v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use tempfile::TempDir;

use crate::volume_test::{in_mount_namespace, read};
use crate::*;

fn write(volume: &Path, paths: &[&str], text: &str) {
    let file = atomic::File { data: text.into(), mode: 0o600, owner: None };
    atomic::write(volume, &paths.iter().map(|path| ((*path).to_owned(), file.clone())).collect(), None).unwrap();
}

fn versions(volume: &Path) -> usize {
    fs::read_dir(volume)
        .unwrap()
        .filter(|it| it.as_ref().unwrap().file_name().to_string_lossy().starts_with("..2"))
        .count()
}

#[test]
fn mount_points_outlast_updates_and_the_files_beside_them_follow() {
    let directory = TempDir::new().unwrap();
    let (volume, paths) = (directory.path(), ["top", "sub/a", "sub/deep/b", "other/c"]);
    write(volume, &paths, "first");
    let points = [("sub", true), ("sub/tls", true), ("sub/deep/new", false), ("top", false), ("plain", true)];
    let points = points.map(|(path, is_directory)| {
        atomic::add_mount_point(volume, Path::new(path), is_directory).unwrap();
        fs::File::open(volume.join(path)).unwrap()
    });
    let version = fs::read_link(volume.join("..data")).unwrap();
    write(volume, &paths, "first");
    assert_eq!(fs::read_link(volume.join("..data")).unwrap(), version);
    assert_eq!(paths.map(|path| read(volume.join(path))), ["first"; 4]);
    assert_eq!(fs::metadata(volume.join("top")).unwrap().mode() & 0o777, 0o600);

    let paths = ["top", "sub/added", "sub/deep/b", "other/c"];
    write(volume, &paths, "2nd");
    assert_eq!(paths.map(|path| read(volume.join(path))), ["2nd"; 4]);
    assert!(!volume.join("sub/a").is_symlink() && volume.join("other").is_symlink());
    write(volume, &[], "");
    assert_eq!((read(volume.join("top")).as_str(), versions(volume)), ("", 1));
    assert!(points.iter().all(|point| point.metadata().unwrap().nlink() > 0));
}

#[test]
fn a_version_stays_only_while_a_sub_path_has_one_of_its_directories() {
    if !in_mount_namespace("mount_test::a_version_stays_only_while_a_sub_path_has_one_of_its_directories") {
        return;
    }
    let top = TempDir::new().unwrap();
    let volume = top.path().join("v");
    fs::create_dir(&volume).unwrap();
    mounts::mount_tmpfs(&volume, None).unwrap();
    let bind = |sub_path: &str, target: &str| {
        let (path, target) = (atomic::resolve(&volume, Path::new(sub_path)), top.path().join(target));
        subpath::bind_sub_path(&volume, &path, &target, options::Flags::default()).map(|()| target).unwrap()
    };
    let update = |text| write(&volume, &["top", "sub/a"], text);
    update("1");
    atomic::add_mount_point(&volume, Path::new("sub/tls"), true).unwrap();
    let directory = bind("sub", "directory");
    update("2");
    let file = bind("top", "file");
    ["3", "4"].into_iter().for_each(update);
    assert_eq!([read(directory.join("a")), read(file), read(volume.join("sub/a"))], ["1", "2", "4"]);
    assert_eq!(versions(&volume), 2);
    // The container restarts.
    bind("sub", "directory");
    update("4");
    assert_eq!((read(directory.join("a")).as_str(), versions(&volume)), ("4", 1));
    remove_tree(top.path()).unwrap();
}

#[test]
fn an_update_does_not_enter_a_nested_mount_that_reaches_the_node() {
    if !in_mount_namespace("mount_test::an_update_does_not_enter_a_nested_mount_that_reaches_the_node") {
        return;
    }
    let (volume, nested) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    fs::write(nested.path().join("a"), "data").unwrap();
    write(volume.path(), &["sub/a", "top"], "1");
    for (source, path) in [(nested.path(), "sub"), (&nested.path().join("a"), "top")] {
        atomic::add_mount_point(volume.path(), Path::new(path), source.is_dir()).unwrap();
        rustix::mount::mount_bind(source, volume.path().join(path)).unwrap();
    }
    write(volume.path(), &["sub/a", "sub/b", "top"], "2");
    remove_tree(volume.path()).unwrap();
    assert_eq!((read(nested.path().join("a")).as_str(), fs::read_dir(nested.path()).unwrap().count()), ("data", 1));
}

/// A bound local volume on a disk of its own.
struct Fixture {
    cluster: Cluster,
    top: TempDir,
    disk: PathBuf,
}

impl Fixture {
    fn new() -> Fixture {
        let (cluster, top) = (Cluster::new(), TempDir::new().unwrap());
        let (disk, modes) = (top.path().join("disk"), "accessModes: [ReadWriteOnce]");
        let claim: PersistentVolumeClaim = cluster.create(parse(&format!(
            "metadata: {{name: c}}\nspec: {{{modes}, resources: {{requests: {{storage: 1Gi}}}}, volumeName: v}}"
        )));
        cluster.edit_status::<PersistentVolumeClaim>("c", |claim| claim.status_mut().set_phase("Bound"));
        cluster.create::<PersistentVolume>(parse(&format!(
            "metadata: {{name: v}}
spec:
  {modes}
  capacity: {{storage: 1Gi}}
  claimRef: {{namespace: default, name: c, uid: {}}}
  local: {{path: {}}}
  nodeAffinity: {{required: {{nodeSelectorTerms: [{{matchExpressions: [{{key: a, operator: DoesNotExist}}]}}]}}}}",
            claim.uid(),
            disk.display()
        )));
        fs::create_dir(&disk).unwrap();
        let fixture = Fixture { cluster, top, disk };
        fixture.mount_disk();
        fixture
    }

    fn mount_disk(&self) {
        mount("tmpfs", &self.disk, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV | MountFlags::SYNCHRONOUS, c"")
            .unwrap();
    }

    /// Sets the volume up as a new agent would.
    async fn set_up(&self, options: &[&str]) -> Result<Mounted, String> {
        self.cluster
            .edit::<PersistentVolume>("v", |volume| volume.spec_mut().set_mount_options(options.iter().copied()));
        let pod: Pod = parse(
            "metadata: {namespace: default, name: p}
spec:
  securityContext: {fsGroup: 7}
  containers: [{name: c, image: i, volumeMounts: [{name: v, mountPath: /v}]}]
  volumes: [{name: v, persistentVolumeClaim: {claimName: c}}]",
        );
        let (client, root) = (self.cluster.client(), self.top.path().join("root"));
        let volumes = PodVolumes::new(Some(root.join("pods/p")), SourceCache::new(client.clone()).for_pod("default"));
        let mut volumes = volumes.with_plugins(Some(Plugins::new(root, client, tokio::sync::watch::channel(None).1)));
        let failure = volumes.sync(&pod, Some(&Node::default())).await.pop();
        failure.map_or_else(|| Ok(volumes.mounted(&pod).unwrap()["v"].clone()), Err)
    }
}

#[tokio::test(start_paused = true)]
async fn mount_options_apply_to_the_volume_and_its_sub_paths_or_fail_it() {
    if !in_mount_namespace("mount_test::mount_options_apply_to_the_volume_and_its_sub_paths_or_fail_it") {
        return;
    }
    let f = Fixture::new();
    let (target, flags) =
        (f.top.path().join("target"), |path: &Path| mounts::containing(path).unwrap().own_options.join(","));
    fs::create_dir(f.disk.join("inner")).unwrap();
    mounts::mount_tmpfs(&f.disk.join("inner"), None).unwrap();
    fs::create_dir(f.disk.join("sub")).unwrap();

    let volume = f.set_up(&["ro,noexec", "noatime"]).await.unwrap();
    for sub_path in ["sub", ""] {
        let source = volume.source(Path::new(sub_path), target.clone()).unwrap();
        assert_eq!(flags(&source), "ro,nosuid,nodev,noexec,noatime");
    }
    assert_eq!([flags(&target.join("inner")), flags(&f.disk)], ["ro,nodev,noexec,noatime", "rw,nosuid,nodev,relatime"]);
    assert!(volume.source(Path::new("new"), target.clone()).is_err() && !f.disk.join("new").exists());
    assert_eq!(fs::metadata(&f.disk).unwrap().gid(), 0, "fsGroup leaves a read-only volume alone");

    let volume = f.set_up(&["noexec", "exec", "dev"]).await.unwrap();
    assert_eq!(flags(&volume.source(Path::new("new"), target.clone()).unwrap()), "rw,nosuid,relatime");
    let volume = f.set_up(&["discard", "commit=60", "sync", "x-systemd.automount"]).await.unwrap();
    assert_eq!(volume.source(Path::new(""), target).unwrap(), f.disk);
    for option in ["dirsync", "uid=5", "readonly"] {
        assert!(f.set_up(&[option]).await.unwrap_err().contains(&format!("{option:?} cannot be applied")));
    }
    remove_tree(f.top.path()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_volume_waits_for_its_disk_after_a_reboot_and_accepts_a_new_one() {
    if !in_mount_namespace("mount_test::a_volume_waits_for_its_disk_after_a_reboot_and_accepts_a_new_one") {
        return;
    }
    let f = Fixture::new();
    let (root, directory) = (f.top.path().join("root"), f.disk.join("volumes"));
    let node: Node =
        parse(&format!("metadata: {{annotations: {{fairlead.io/local-volumes: {}}}}}", directory.display()));
    let provision = |name: &str| {
        let yaml = format!("metadata: {{name: {name}}}\nspec: {{local: {{path: {}}}}}", directory.join(name).display());
        local::open(&root, &local::provisioned(&parse(&yaml), Some(&node)).unwrap()).map_err(|error| error.to_string())
    };
    f.set_up(&[]).await.unwrap();
    provision("pvc-1").unwrap();
    unmount(&f.disk, UnmountFlags::DETACH).unwrap();
    for error in [f.set_up(&[]).await.unwrap_err(), provision("pvc-2").unwrap_err()] {
        assert!(error.contains("which is not mounted"), "{error}");
    }
    assert_eq!(fs::read_dir(&f.disk).unwrap().count(), 0);

    f.mount_disk();
    f.set_up(&[]).await.unwrap();
    provision("pvc-2").unwrap();
    unmount(&f.disk, UnmountFlags::DETACH).unwrap();
    let error = f.set_up(&[]).await.unwrap_err();
    fs::remove_file(error.split_once("or delete ").unwrap().1.split_once(" if ").unwrap().0).unwrap();
    f.set_up(&[]).await.unwrap();
}
