//! The cases for user namespaces, image volumes and resizing.

use std::os::unix::fs::MetadataExt as _;

use fairlead_cri::{annotation, v1};
use fairlead_image::ArchiveFile;

use crate::backend::IMAGE;
use crate::fixture::{Fixture, IDLE, context, pod_context, read_until, shell, streams};
use crate::kernel::profile;

fn image_volume(image: &str, sub_path: &str, target: &str) -> v1::Mount {
    let annotations = [(annotation::SUB_PATH.into(), sub_path.into())].into();
    let image = Some(v1::ImageSpec { image: image.into(), annotations, ..Default::default() });
    v1::Mount { container_path: target.into(), image, ..Default::default() }
}

pub(crate) async fn a_user_namespace_maps_the_image_volumes_and_execs(f: Fixture) {
    let pod = f.pod_with(|config| {
        let ids = vec![v1::IdMapping { host_id: 131_072, container_id: 0, length: 65536 }];
        let users = v1::UserNamespace { uids: ids.clone(), gids: ids, ..Default::default() };
        pod_context(config).namespace_options.get_or_insert_default().userns_options = Some(users);
        config.linux.get_or_insert_default().sysctls.insert("kernel.shm_rmid_forced".into(), "1".into());
    });
    let (pod, (path, volume)) = (pod.await, f.volume("/data"));
    let id = f.start_with(&pod, IDLE, |config| {
        config.mounts = vec![
            volume.clone(),
            v1::Mount { readonly: true, ..f.volume("/data/ro").1 },
            image_volume(IMAGE, ".", "/image"),
        ];
        context(config).capabilities.get_or_insert_default().add_capabilities = vec!["ALL".into()];
        context(config).apparmor = profile(v1::security_profile::ProfileType::Unconfined, "");
    });
    let id = id.await;
    f.backend.close();
    f.backend.open().await;
    for (script, expected) in [
        ("cat /proc/1/uid_map /proc/self/gid_map; id -u", "0 131072 65536 0 131072 65536 0"),
        ("touch /data/a /etc/group && stat -c %u / /etc/group /etc/hosts /data/a /image/etc /dev/shm", "0 0 0 0 0 0"),
        ("hostname a && ip link set lo mtu 2000 && mount -t tmpfs t /tmp && echo owned", "owned"),
        ("mknod /null c 1 3 || mount -o remount,bind,rw /data/ro || touch /data/ro/a || echo denied", "denied"),
        ("cat /proc/sys/kernel/shm_rmid_forced /proc/sys/net/ipv4/ping_group_range", "1 0 65535"),
        // No masked or read-only path was requested, as with `procMount: Unmasked`.
        ("grep -q ' /proc/' /proc/mounts || echo unmasked", "unmasked"),
    ] {
        assert_eq!(f.exec(&id, script).await, expected, "{script}");
    }
    let (stdio, _stdin, mut stdout) = streams(true);
    f.runtime().exec(&id, &shell("stat -c owner=%u:%g $(tty)"), stdio).await.unwrap();
    read_until(&mut stdout, "owner=0:5").await;

    let as_user = |value| {
        let volume = volume.clone();
        move |config: &mut v1::ContainerConfig| {
            (config.mounts, context(config).run_as_user) = (vec![volume], Some(v1::Int64Value { value }))
        }
    };
    let script = "touch /data/b; id -u > /dev/stdout; grep CapEff /proc/self/status";
    assert_eq!(f.output(&pod, script, as_user(1000)).await, "1000 CapEff: 0000000000000000");
    assert_eq!(["a", "b"].map(|name| path.join(name).metadata().unwrap().uid()), [0, 1000]);
    assert!(f.create(&pod, IDLE, as_user(65536)).await.unwrap_err().to_string().contains("user namespace"));
}

pub(crate) async fn image_volumes_are_read_only_and_outlive_their_image(f: Fixture) {
    let files = vec![ArchiveFile::file("etc/model", 0o644, "weights\n"), ArchiveFile::symlink("link", "/etc")];
    let (image, pod) = (f.import(files).await.unwrap().image, f.pod().await);
    let mounts = vec![image_volume(&image, ".", "/all"), image_volume(&image, "link", "/part")];
    let id = f.start_with(&pod, IDLE, |config| config.mounts = mounts).await;
    let absent = f.create(&pod, IDLE, |config| config.mounts = vec![image_volume(&image, "absent", "/part")]).await;
    assert!(absent.unwrap_err().to_string().contains("subPath"));
    f.runtime().remove_image(&image).await.unwrap();
    f.backend.close();
    f.backend.open().await;
    assert_eq!(f.exec(&id, "touch /all/new || cat /all/etc/model /part/model").await, "weights weights");
}

pub(crate) async fn a_pod_grows_and_shrinks_in_place(f: Fixture) {
    let size = |factor: i64| v1::LinuxContainerResources {
        cpu_quota: factor * 50_000,
        memory_limit_in_bytes: factor << 26,
        ..Default::default()
    };
    let pod = f.pod_with(|config| config.linux.get_or_insert_default().resources = Some(size(2))).await;
    let limit = |config: &mut v1::ContainerConfig| config.linux.get_or_insert_default().resources = Some(size(2));
    f.exited(&f.start_with(&pod, "true", limit).await).await;
    let (runtime, id) = (f.runtime(), f.start_with(&pod, IDLE, limit).await);
    let script =
        "cd /sys/fs/cgroup; cut -d' ' -f1 cpu.max memory.max cpu/cpu.cfs_quota_us memory/memory.limit_in_bytes";
    runtime.update_sandbox_resources(&pod.id, &size(3)).await.unwrap();
    runtime.update_container_resources(&id, &size(3)).await.unwrap();
    assert_eq!(f.exec(&id, script).await, "150000 201326592");
    runtime.update_container_resources(&id, &size(1)).await.unwrap();
    runtime.update_sandbox_resources(&pod.id, &size(1)).await.unwrap();
    assert_eq!(f.exec(&id, script).await, "50000 67108864");
}
