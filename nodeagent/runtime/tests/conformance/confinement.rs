//! The cases in which an image or a volume points at the node. Everything that they point at is the suite's own.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use fairlead_cri::v1;
use fairlead_image::ArchiveFile;
use rustix::fs::{Mode, OFlags};

use crate::backend::STATE;
use crate::embedded::processes;
use crate::fixture::{Fixture, IDLE, context, pod_context};
use crate::isolation::is_unified;

/// A directory of the node with a file whose name libcontainer replaces in `/dev`.
fn outside(f: &Fixture) -> PathBuf {
    let path = f.volume("").0;
    fs::write(path.join("ptmx"), "kept\n").unwrap();
    path
}

#[track_caller]
fn assert_untouched(path: &Path) {
    let names: Vec<_> = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names, ["ptmx"]);
    assert_eq!(fs::read_to_string(path.join("ptmx")).unwrap(), "kept\n");
}

async fn run(f: &Fixture, change: impl FnOnce(&mut v1::ContainerConfig)) -> Result<(), fairlead_cri::Error> {
    f.runtime().start_container(&f.create(&f.pod().await, IDLE, change).await?).await
}

pub(crate) async fn dev_as_a_link_is_rejected(f: Fixture) {
    let outside = outside(&f);
    let path = outside.display().to_string();
    let image = f.import(vec![ArchiveFile::directory(&path, 0o755), ArchiveFile::symlink("dev", &path)]).await;
    let result = run(&f, |config| config.image = image).await;
    assert_untouched(&outside);
    assert!(result.unwrap_err().to_string().contains("/dev is not a directory"));
}

pub(crate) async fn volumes_cannot_replace_the_root_or_proc(f: Fixture) {
    let outside = outside(&f);
    for (link, cause) in [("/", "the container's root"), ("/proc/self", "inside /proc")] {
        let ((outer_path, outer), (inner_path, inner)) = (f.volume("/data"), f.volume("/data/link"));
        symlink(link, outer_path.join("link")).unwrap();
        symlink(&outside, inner_path.join("dev")).unwrap();
        let result = run(&f, |config| config.mounts = vec![outer, inner]).await;
        assert_untouched(&outside);
        assert!(result.as_ref().is_err_and(|error| error.to_string().contains(cause)), "{result:?}");
    }
}

pub(crate) async fn a_volume_at_dev_is_left_as_it_is(f: Fixture) {
    let (path, pod) = (outside(&f), f.pod().await);
    let mount =
        v1::Mount { container_path: "/dev".into(), host_path: path.display().to_string(), ..Default::default() };
    assert_eq!(f.output(&pod, "cat /dev/ptmx", |config| config.mounts = vec![mount]).await, "kept");
    assert_untouched(&path);
}

pub(crate) async fn mount_points_belong_to_root(f: Fixture) {
    let output = f
        .output(&f.pod().await, "stat -c %u /new /new/work; id -u; ls -A /dev | grep -c volumes", |config| {
            context(config).run_as_username = "nobody".into();
            (config.mounts, config.working_dir) = (vec![f.volume("/new/data").1], "/new/work".into());
        })
        .await;
    assert_eq!(output, "0 0 65534 0");
}

/// A container whose command is `/proc/self/exe` gets the same file as its shim has.
pub(crate) async fn the_shims_program_is_read_only(f: Fixture) {
    let pod = f.pod().await;
    let program = format!("/proc/{}/exe", processes(&pod.id)[0]);
    let unchanged = fs::metadata(&program).unwrap().permissions();
    let result = fs::set_permissions(&program, unchanged).map_err(|error| error.kind());
    assert_eq!(result, Err(std::io::ErrorKind::ReadOnlyFilesystem));
}

pub(crate) async fn the_nodes_console_is_denied(f: Fixture) {
    if is_unified() {
        return fairlead_dev::skip!("device rules can only be read with cgroup v1");
    }
    let rules = f.output(&f.pod().await, "cat /sys/fs/cgroup/devices/devices.list", |_| {}).await;
    assert!(rules.contains("c 1:3 rwm") && !rules.contains("c 5:1 "), "{rules}");
}

pub(crate) async fn a_deep_writable_layer_is_measured_and_removed(f: Fixture) {
    let id = f.start(&f.pod().await, IDLE).await;
    let directory = f.backend.directory.join(STATE).join("containers").join(&id);
    let mut level = rustix::fs::open(directory.join("upper"), OFlags::DIRECTORY, Mode::empty()).unwrap();
    for _ in 0..30_000 {
        rustix::fs::mkdirat(&level, "d", Mode::RWXU).unwrap();
        level = rustix::fs::openat(&level, "d", OFlags::DIRECTORY, Mode::empty()).unwrap();
    }
    drop(level);
    let stats = f.runtime().container_stats().await.unwrap();
    assert!(stats[0].writable_layer.as_ref().unwrap().inodes_used.unwrap().value > 30_000);
    f.runtime().remove_container(&id).await.unwrap();
    assert!(!directory.exists());
}

pub(crate) async fn an_exec_gets_its_oom_score_without_the_containers_proc(f: Fixture) {
    let pod = f.pod_with(|config| pod_context(config).privileged = true).await;
    let id = f.start_with(&pod, IDLE, |config| {
        context(config).privileged = true;
        config.linux.get_or_insert_default().resources.get_or_insert_default().oom_score_adj = 900;
    });
    let id = id.await;
    assert_eq!(f.exec(&id, "mount -o remount,bind,ro /proc && echo read-only").await, "read-only");
    assert_eq!(f.exec(&id, "cat /proc/self/oom_score_adj").await, "900");
}
