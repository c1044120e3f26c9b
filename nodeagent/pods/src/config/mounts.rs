//! A container's mounts, and the files on the node that they need.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use fairlead_cri::v1::{self, MountPropagation};
use fairlead_typed::core_v1::{Container, Pod, VolumeMount};
use fairlead_volume::MountedVolumes;

use super::env::{Variables, expand_text};
use super::network;
use crate::files;
use crate::settings::Settings;

/// Runtimes mount these of their own accord.
const RUNTIME_FILES: [&str; 2] = ["/etc/hostname", "/etc/resolv.conf"];

pub(crate) struct Mounts<'a> {
    pub(crate) settings: &'a Settings,
    /// With its current status.
    pub(crate) pod: &'a Pod,
    pub(crate) container: &'a Container,
    pub(crate) attempt: u32,
    pub(crate) volumes: &'a MountedVolumes,
    /// The images of image volumes, by volume.
    pub(crate) images: &'a BTreeMap<String, v1::ImageSpec>,
    pub(crate) variables: &'a Variables,
    pub(crate) has_recursive_read_only: bool,
}

fn plain(host: &Path, container_path: &str) -> v1::Mount {
    let host_path = host.to_string_lossy().into();
    v1::Mount { container_path: container_path.into(), host_path, selinux_relabel: true, ..Default::default() }
}

/// Writes in place, since running containers have the file mounted.
fn write(path: &Path, content: &str, mode: u32) -> io::Result<()> {
    if fs::read(path).is_ok_and(|found| found == content.as_bytes()) {
        return Ok(());
    }
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    fs::write(path, content)?;
    fs::set_permissions(path, Permissions::from_mode(mode))
}

impl Mounts<'_> {
    fn sub_path(&self, mount: &VolumeMount) -> Result<String, String> {
        let expression = mount.sub_path_expr();
        let names =
            expression.split("$$").flat_map(|part| part.split("$(").skip(1)).filter_map(|it| it.split_once(')'));
        let missing: Vec<&str> =
            names.map(|(name, _)| name).filter(|name| self.variables.get(*name).is_none_or(Vec::is_empty)).collect();
        match expression {
            "" => Ok(mount.sub_path().into()),
            _ if missing.is_empty() => expand_text(expression, self.variables),
            _ => Err(format!("missing value for {}", missing.join(", "))),
        }
    }

    fn volume(&self, index: usize, mount: &VolumeMount) -> Result<v1::Mount, String> {
        let (name, container) = (mount.name(), self.container.name());
        let volume = self
            .volumes
            .get(name)
            .ok_or_else(|| format!("cannot find volume {name:?} to mount into container {container:?}"))?;
        volume.check().map_err(|error| format!("cannot mount volume {name:?}: {error}"))?;
        let mut path = volume.path.clone();
        let sub_path = self.sub_path(mount)?;
        let image = self.images.get(name).map(|image| {
            let annotations =
                (!sub_path.is_empty()).then(|| (fairlead_cri::annotation::SUB_PATH.to_owned(), sub_path.clone()));
            v1::ImageSpec { annotations: annotations.into_iter().collect(), ..image.clone() }
        });
        if !self.settings.fake && image.is_none() {
            let target =
                self.settings.pod_directory(self.pod.uid()).join(format!("volume-subpaths/{name}/{container}/{index}"));
            // The cause stays in the log: it could tell a pod about the node's files.
            path = volume.source(Path::new(&sub_path), target).map_err(|error| {
                tracing::warn!(pod = self.pod.name(), volume = name, %error, "cannot prepare a mount");
                let what = if sub_path.is_empty() { "mountOptions" } else { "subPath" };
                format!("failed to prepare {what} for volumeMount {name:?} of container {container:?}")
            })?;
        }
        let recursive = mount.recursive_read_only().filter(|_| mount.read_only());
        if recursive == Some("Enabled") && !self.has_recursive_read_only {
            return Err(format!(
                "volume {name:?} requested recursive read-only mode, but it is not supported by the runtime"
            ));
        }
        let propagation = match mount.mount_propagation() {
            Some("HostToContainer") => MountPropagation::PropagationHostToContainer,
            Some("Bidirectional") => MountPropagation::PropagationBidirectional,
            _ => MountPropagation::PropagationPrivate,
        };
        Ok(v1::Mount {
            readonly: mount.read_only() || volume.read_only,
            selinux_relabel: volume.is_managed,
            propagation: propagation.into(),
            image,
            recursive_read_only: self.has_recursive_read_only && matches!(recursive, Some("Enabled" | "IfPossible")),
            ..plain(&path, &format!("/{}", mount.mount_path().trim_start_matches('/')))
        })
    }

    fn generated(&self, mounts: &mut Vec<v1::Mount>) -> io::Result<()> {
        let directory = self.settings.pod_directory(self.pod.uid());
        if !mounts.iter().any(|mount| mount.container_path == "/etc/hosts") {
            write(&directory.join("etc-hosts"), &network::hosts(self.settings, self.pod), 0o644)?;
            mounts.push(plain(&directory.join("etc-hosts"), "/etc/hosts"));
        }
        let message = files::message_path(&directory, self.container.name(), self.attempt);
        write(&message, "", 0o666)?;
        let inside = Some(self.container.termination_message_path()).filter(|path| !path.is_empty());
        mounts.push(plain(&message, inside.unwrap_or("/dev/termination-log")));
        fs::create_dir_all(self.settings.pod_log_directory(self.pod).join(self.container.name()))
    }

    /// Gives each mount its mount point in the closest volume around it. `prepared` begins with the container's `volumeMounts`.
    fn nested_mount_points(&self, prepared: &[v1::Mount]) -> io::Result<()> {
        let is_directory = |mount: &v1::Mount| !fs::metadata(&mount.host_path).is_ok_and(|source| !source.is_dir());
        let own = prepared.iter().map(|mount| (mount.container_path.as_str(), is_directory(mount)));
        for (inner, is_directory) in own.chain(RUNTIME_FILES.map(|path| (path, false))) {
            let around = prepared.iter().zip(self.container.volume_mounts()).filter_map(|(outer, mount)| {
                let relative = Path::new(inner).strip_prefix(&outer.container_path).ok()?;
                (!relative.as_os_str().is_empty()).then_some((relative, outer, mount))
            });
            // With a subPath the container sees one version, which stays.
            if let Some((relative, outer, mount)) = around.min_by_key(|(relative, ..)| relative.iter().count())
                && let Some(volume) = self.volumes.get(mount.name()).filter(|it| it.path == Path::new(&outer.host_path))
            {
                volume.add_mount_point(relative, is_directory)?;
            }
        }
        Ok(())
    }

    /// Blocks on the file system.
    pub(crate) fn prepare(&self) -> Result<Vec<v1::Mount>, String> {
        if !self.container.volume_devices().is_empty() {
            return Err("volumeDevices are not supported".into());
        }
        let volumes = self.container.volume_mounts().iter().enumerate().map(|(index, mount)| self.volume(index, mount));
        let mut mounts = volumes.collect::<Result<Vec<_>, _>>()?;
        if !self.settings.fake {
            self.generated(&mut mounts).map_err(|error| format!("cannot write the container's files: {error}"))?;
            self.nested_mount_points(&mounts)
                .map_err(|error| format!("cannot create a nested mount point: {error}"))?;
        }
        Ok(mounts)
    }
}
