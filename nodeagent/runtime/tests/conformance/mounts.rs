//! The cases with the mounts and links of real workloads and images.

use fairlead_cri::v1::{self, MountPropagation};
use fairlead_image::ArchiveFile;

use crate::fixture::{Fixture, IDLE, context, pod_context};

pub(crate) fn host_path(source: &str, target: &str) -> v1::Mount {
    v1::Mount { host_path: source.into(), container_path: target.into(), readonly: true, ..Default::default() }
}

/// The mounts of node-exporter, and those of a CSI node plugin.
pub(crate) async fn a_volume_may_contain_the_runtimes_directories(f: Fixture) {
    let pod = f.pod_with(|config| pod_context(config).privileged = true).await;
    let mut mounts =
        [("/proc", "/host/proc"), ("/sys", "/host/sys"), ("/", "/host/root")].map(|(a, b)| host_path(a, b));
    mounts[2].set_propagation(MountPropagation::PropagationHostToContainer);
    let files = "/host/proc/stat /host/root/proc/stat /host/sys/kernel";
    assert_eq!(f.output(&pod, &format!("ls -d {files}"), |config| config.mounts = mounts.into()).await, files);

    // A shim of version 0.2.0 fails if a staging point stays.
    let alone = |config: &mut v1::ContainerConfig| config.mounts = vec![host_path("/", "/host/root")];
    assert_eq!(f.output(&pod, "test -e /dev/.volumes; echo $?", alone).await, "1");

    let ((path, own), root) = (f.volume("/csi"), f.backend.directory.display().to_string());
    let mut shared = v1::Mount { readonly: false, ..host_path(&root, &root) };
    shared.set_propagation(MountPropagation::PropagationBidirectional);
    let plugin =
        |config: &mut v1::ContainerConfig| (config.mounts, context(config).privileged) = (vec![own, shared], true);
    let id = f.start_with(&pod, IDLE, plugin).await;
    f.exec(&id, &format!("mkdir /csi/new; cd {path:?} && mount -t tmpfs t new && touch new/file")).await;
    let other = f.start(&f.pod().await, IDLE).await;
    for id in [other, id] {
        f.runtime().remove_container(&id).await.unwrap();
    }
    assert!(path.join("new/file").exists(), "a plugin's mount reaches the node and outlives the plugin");
}

pub(crate) async fn links_to_missing_mount_points_are_followed(f: Fixture) {
    let links = [
        ("etc/resolv.conf", "../run/systemd/resolve/stub-resolv.conf"),
        ("var/lock", "../lock/"),
        ("app/data", "/data/app"),
        ("app/work", "again"),
        ("app/again", "/work"),
        ("loop", "missing/../loop"),
    ];
    let image = f.import(links.map(|(path, target)| ArchiveFile::symlink(path, target)).into()).await;
    let dns = v1::DnsConfig { servers: vec!["192.0.2.1".into()], ..Default::default() };
    let pod = f.pod_with(|config| config.dns_config = Some(dns)).await;
    let ((first_path, first), (second_path, second)) = (f.volume("/var/lock/a/b"), f.volume("/app/data"));
    let script = "cat /run/systemd/resolve/stub-resolv.conf; touch /lock/a/b/file /data/app/file; pwd -P";
    let output = f.output(&pod, script, |config| {
        (config.image, config.mounts, config.working_dir) = (image.clone(), vec![first, second], "/app/work".into());
        config.mounts.push(f.volume("/work").1);
    });
    assert_eq!(output.await, "nameserver 192.0.2.1 /work");
    assert!(first_path.join("file").exists() && second_path.join("file").exists());

    let id = f.create(&pod, IDLE, |config| (config.image, config.mounts) = (image, vec![f.volume("/loop").1])).await;
    let error = f.runtime().start_container(&id.unwrap()).await.unwrap_err();
    assert!(error.to_string().to_lowercase().contains("too many levels"), "{error}");
}

pub(crate) async fn a_volume_at_etc_gets_the_pods_files(f: Fixture) {
    let pod = f.pod().await;
    let output = f.output(&pod, "ls /etc; cat /etc/hostname", |config| config.mounts = vec![f.volume("/etc").1]);
    assert_eq!(output.await, "hostname hosts resolv.conf pod");
}
