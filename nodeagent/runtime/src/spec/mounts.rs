//! A container's mounts: the kernel's file systems, the pod's files, and volumes.

use std::fs;
use std::path::{Path, PathBuf};

use fairlead_cri::v1::{self, MountPropagation};
use nix::mount::MsFlags;
use serde_json::{Value, json};

use super::Input;
use crate::cgroup::Cgroup;
use crate::protocol::{ROOTFS, STAGED_VOLUMES, Volume};
use crate::support::{Context, Result, failed, unsupported};

pub(super) struct Mounts {
    pub(super) list: Vec<Value>,
    pub(super) root_propagation: &'static str,
    pub(super) volumes: Vec<Volume>,
}

fn filesystem(target: &str, kind: &str, options: &str) -> Value {
    json!({"destination": target, "type": kind, "source": kind, "options": options.split(',').collect::<Vec<_>>()})
}

fn bind(source: &Path, target: &str, access: &[&str]) -> Value {
    let options = [&["rbind"], access].concat();
    json!({"destination": target, "type": "bind", "source": source.to_string_lossy(), "options": options})
}

fn standard(input: &Input<'_>, context: &v1::LinuxContainerSecurityContext) -> Vec<Value> {
    let kernel_access = if context.privileged { "rw" } else { "ro" };
    let root = input.pod.users.as_ref().map_or(0, |users| users.root);
    let mut list = vec![
        filesystem("/proc", "proc", "nosuid,noexec,nodev"),
        filesystem("/dev", "tmpfs", &format!("nosuid,strictatime,mode=755,size=65536k,uid={root},gid={root}")),
        filesystem(
            "/dev/pts",
            "devpts",
            &format!("nosuid,noexec,newinstance,ptmxmode=0666,mode=0620,gid={}", root.saturating_add(5)),
        ),
        filesystem("/dev/mqueue", "mqueue", "nosuid,noexec,nodev"),
        bind(&input.pod.shared_memory, "/dev/shm", &["rw"]),
        filesystem("/sys", "sysfs", &format!("nosuid,noexec,nodev,{kernel_access}")),
    ];
    match &input.cgroup {
        Cgroup::V2(_) => {
            list.push(filesystem("/sys/fs/cgroup", "cgroup", &format!("nosuid,noexec,nodev,{kernel_access}")))
        }
        // libcontainer's own v1 mounts are always writable, and fail in a joined PID namespace.
        Cgroup::V1(controllers) => {
            list.push(filesystem("/sys/fs/cgroup", "tmpfs", "nosuid,noexec,nodev,mode=755,size=64k"));
            list.extend(
                controllers
                    .iter()
                    .map(|(name, directory)| bind(directory, &format!("/sys/fs/cgroup/{name}"), &[kernel_access])),
            );
        }
    }
    list
}

/// The pod's files that no volume replaces. They are mounted like volumes: through the image's links, and on a volume at `/etc`.
fn pod_files(input: &Input<'_>, readonly: bool) -> Vec<v1::Mount> {
    let file = |name: &str| v1::Mount {
        container_path: format!("/etc/{name}"),
        host_path: input.pod.files.join(name).display().to_string(),
        readonly,
        ..Default::default()
    };
    let is_free = |file: &v1::Mount| !input.config.mounts.iter().any(|volume| target(volume) == target(file));
    ["hostname", "hosts", "resolv.conf"].into_iter().map(file).filter(is_free).collect()
}

/// Mounts only propagate if the node's mount takes part.
fn check_propagation(source: &Path, propagation: MountPropagation) -> Result<()> {
    if propagation == MountPropagation::PropagationPrivate {
        return Ok(());
    }
    let table = crate::mount::table()?;
    match table
        .iter()
        .filter(|mount| source.starts_with(&mount.point))
        .max_by_key(|mount| mount.point.as_os_str().len())
    {
        Some(mount)
            if !(mount.shared || (mount.slave && propagation == MountPropagation::PropagationHostToContainer)) =>
        {
            failed(format!("path {source:?} is mounted on {:?} but it is not a shared mount", mount.point))
        }
        _ => Ok(()),
    }
}

fn stage(index: usize, mount: &v1::Mount, has_own_users: bool) -> Result<Value> {
    if has_own_users && mount.propagation() == MountPropagation::PropagationBidirectional {
        return unsupported("Bidirectional mounts in a user namespace");
    }
    if !has_own_users && (!mount.uid_mappings.is_empty() || !mount.gid_mappings.is_empty()) {
        return unsupported("ID-mapped mounts without a user namespace");
    }
    let operation = format!("failed to prepare the mount of {:?}", mount.host_path);
    // A missing source is not created: an empty directory would pass for the volume's data.
    let source = fs::canonicalize(&mount.host_path).context(&operation)?;
    check_propagation(&source, mount.propagation())?;
    let access: &[&str] = match (mount.readonly, mount.recursive_read_only) {
        (_, true) => &["ro", "rro"],
        (true, false) => &["ro"],
        (false, false) => &["rw"],
    };
    Ok(bind(&source, &format!("{STAGED_VOLUMES}/{index}"), access))
}

fn target(mount: &v1::Mount) -> PathBuf {
    Path::new("/").join(&mount.container_path).components().collect()
}

fn volume(mount: &v1::Mount) -> Volume {
    let propagation = match mount.propagation() {
        MountPropagation::PropagationPrivate => Some(MsFlags::MS_PRIVATE),
        MountPropagation::PropagationHostToContainer => Some(MsFlags::MS_SLAVE),
        MountPropagation::PropagationBidirectional => None,
    };
    Volume {
        target: target(mount),
        // The layers of an image volume are mapped already.
        is_mapped: crate::layers::image_of(mount).is_none(),
        propagation: propagation.map(|flag| (flag | MsFlags::MS_REC).bits()),
    }
}

pub(super) fn build(input: &Input<'_>, context: &v1::LinuxContainerSecurityContext) -> Result<Mounts> {
    // libcontainer writes to `dev` before it changes the root, so it would follow a link onto the node.
    if fs::symlink_metadata(input.bundle.join(ROOTFS).join("dev")).is_ok_and(|found| !found.is_dir()) {
        return failed("the image's /dev is not a directory");
    }
    let files = pod_files(input, context.readonly_rootfs);
    // The files come last: a running shim of version 0.2.0 mounts a volume that contains the bundle only if it is the first.
    let mut volumes: Vec<_> = input.config.mounts.iter().chain(&files).collect();
    volumes.sort_by_key(|mount| target(mount).components().count());
    let mut list = standard(input, context);
    list.retain(|mount| {
        let destination = Path::new(mount["destination"].as_str().unwrap_or_default());
        mount["type"] != "bind" || !volumes.iter().any(|volume| target(volume) == destination)
    });
    for (index, mount) in volumes.iter().enumerate() {
        list.push(stage(index, mount, input.pod.users.is_some())?);
    }
    let is_shared = volumes.iter().any(|mount| mount.propagation() == MountPropagation::PropagationBidirectional);
    let root_propagation = if is_shared { "shared" } else { "slave" };
    Ok(Mounts { list, root_propagation, volumes: volumes.into_iter().map(volume).collect() })
}
