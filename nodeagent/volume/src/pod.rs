//! Sets up, refreshes and removes the volumes of one pod.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fairlead_csi::Source;
use fairlead_typed::Struct as _;
use fairlead_typed::core_v1::{EmptyDirVolumeSource, Node, Pod, Volume};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::content::Renderer;
use crate::nfs::Export;
use crate::options::Flags;
use crate::plugins::Plugins;
use crate::sources::Sources;
use crate::{MountedVolumes, atomic, blocking, disks, host, local, mounts, ownership, subpath};

/// How often a driver with `requiresRepublish` is called. The kubelet does so with each of its syncs.
const REPUBLISH_PERIOD: Duration = Duration::from_secs(60);

/// A volume that containers can mount.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mounted {
    /// Its path on the node.
    pub path: PathBuf,
    /// Whether it is read-only whatever a container's mount says.
    pub read_only: bool,
    /// Whether the node agent created it, so that the runtime may change its SELinux label.
    pub is_managed: bool,
    /// The name of its claim, if it has one.
    pub claim: Option<String>,
    pub(crate) claim_plugin: &'static str,
    /// Set for hostPath and local volumes.
    expected: Option<host::Expected>,
    flags: Flags,
    /// Whether its files come from the API. No container can write to it, so its links are the agent's own.
    has_versions: bool,
    /// When its CSI driver wants to publish it again.
    republish_at: Option<Instant>,
}

impl Mounted {
    /// To be called before each start of a container, since a runtime may create an empty directory in place of a missing one.
    /// Creates a hostPath whose type allows that. Blocks on the file system.
    ///
    /// # Errors
    /// If a hostPath or local volume has disappeared or changed its type, or its disk has been unmounted.
    pub fn check(&self) -> io::Result<()> {
        self.expected.as_ref().map_or(Ok(()), |expected| expected.check(&self.path))
    }

    /// The path that a runtime is to mount for `sub_path`, which may be empty. That is `target` if the volume or a part of it had to
    /// be mounted there first. Blocks on the file system.
    ///
    /// # Errors
    /// If the path leads outside of the volume, or cannot be created or mounted.
    pub fn source(&self, sub_path: &Path, target: PathBuf) -> io::Result<PathBuf> {
        if sub_path.as_os_str().is_empty() && !self.flags.need_own_mount() {
            return Ok(self.path.clone());
        }
        let sub_path = if self.has_versions { atomic::resolve(&self.path, sub_path) } else { sub_path.to_owned() };
        subpath::bind_sub_path(&self.path, &sub_path, &target, self.flags).map(|()| target)
    }

    /// Prepares a volume whose files come from the API for a mount inside it. A runtime cannot create a mount point there, and an
    /// update would delete one among the files. The caller holds [`PodVolumes::write_lock`]. Blocks on the file system.
    ///
    /// # Errors
    /// If the mount point cannot be created.
    pub fn add_mount_point(&self, relative: &Path, is_directory: bool) -> io::Result<()> {
        if self.has_versions { atomic::add_mount_point(&self.path, relative, is_directory) } else { Ok(()) }
    }
}

/// The volumes of one pod.
pub struct PodVolumes {
    directory: Option<PathBuf>,
    sources: Sources,
    plugins: Option<Plugins>,
    mounted: Arc<MountedVolumes>,
    /// Held by file system work, which goes on when the call that began it is dropped.
    writing: Arc<Mutex<()>>,
}

pub(crate) fn fs_group(pod: &Pod) -> Option<u32> {
    u32::try_from(pod.spec().security_context()?.fs_group()?).ok()
}

/// The plugin directory of a volume whose files come from the API.
fn content_plugin(volume: &Volume) -> Option<&'static str> {
    let plugins = [
        (volume.config_map().is_some(), "configmap"),
        (volume.secret().is_some(), "secret"),
        (volume.downward_api().is_some(), "downward-api"),
        (volume.projected().is_some(), "projected"),
    ];
    plugins.into_iter().find(|(is_set, _)| *is_set).map(|(_, plugin)| plugin)
}

/// The size of a memory-backed emptyDir: the least of its own limit, the pod's memory limit and the node's memory.
fn memory_size(source: &EmptyDirVolumeSource, pod: &Pod, node: Option<&Node>) -> Option<i64> {
    let spec = pod.spec();
    let is_limited = spec.resources().is_some_and(|resources| resources.limits().contains_key("memory"))
        || spec.all_containers().all(|container| container.resources().limits().contains_key("memory"));
    let of_pod = spec.limits().remove("memory").filter(|_| is_limited);
    let of_node = node.and_then(|node| node.status().allocatable().get("memory"));
    [source.size_limit(), of_pod, of_node].into_iter().flatten().map(|size| size.value()).filter(|size| *size > 0).min()
}

#[derive(Clone, Copy)]
enum Medium {
    Disk,
    Memory(Option<i64>),
}

/// Creates a volume's directory unless it exists: a container may have changed the mode of one that does.
fn prepare(path: &Path, medium: Medium, group: Option<u32>) -> io::Result<()> {
    let open_up = |path: &Path, mode: u32| {
        chown(path, None, group)?;
        fs::set_permissions(path, Permissions::from_mode(mode | if group.is_some() { 0o2000 } else { 0 }))
    };
    if !path.exists() {
        let staged = path.with_extension("new");
        DirBuilder::new().recursive(true).mode(0o750).create(&staged)?;
        open_up(&staged, 0o777)?;
        fs::rename(&staged, path)?;
    }
    if let Medium::Memory(size) = medium
        && !mounts::is_own_file_system(path)?
    {
        mounts::mount_tmpfs(path, size)?;
        open_up(path, 0o1777)?;
    }
    Ok(())
}

impl PodVolumes {
    /// Volumes in a pod's `directory`. Without one, references are checked but no file is touched and no token is requested.
    pub fn new(directory: Option<PathBuf>, sources: Sources) -> PodVolumes {
        PodVolumes { directory, sources, plugins: None, mounted: Arc::default(), writing: Arc::default() }
    }

    /// With the node's plugins, which CSI volumes and provisioned local volumes need.
    #[must_use]
    pub fn with_plugins(self, plugins: Option<Plugins>) -> PodVolumes {
        PodVolumes { plugins, ..self }
    }

    /// Sets up missing volumes and refreshes the others. Returns a `FailedMount` message for each that failed; a volume that
    /// fails to refresh keeps its files.
    pub async fn sync(&mut self, pod: &Pod, node: Option<&Node>) -> Vec<String> {
        let mut failures = Vec::new();
        for volume in pod.spec().volumes() {
            let name = volume.name();
            let began = Instant::now();
            let is_current =
                |it: &Mounted| content_plugin(volume).is_none() && it.republish_at.is_none_or(|at| began < at);
            if !is_used(pod, name) || self.mounted.get(name).is_some_and(is_current) {
                continue;
            }
            let result = self.set_up(volume, pod, node).await;
            crate::metrics::record_mount(volume, result.as_ref().ok(), began.elapsed());
            match result {
                Ok(mounted) => Arc::make_mut(&mut self.mounted).insert(name, mounted),
                Err(cause) => failures.push(format!("MountVolume.SetUp failed for volume {name:?} : {cause}")),
            }
        }
        failures
    }

    /// The volumes by name, once all that the pod's containers use are set up.
    pub fn mounted(&self, pod: &Pod) -> Option<&BTreeMap<String, Mounted>> {
        self.snapshot(pod).map(|_| self.mounted.as_map())
    }

    /// [`PodVolumes::mounted`] as a snapshot that shares its memory.
    pub fn snapshot(&self, pod: &Pod) -> Option<Arc<MountedVolumes>> {
        let mut names = pod.spec().volumes().iter().map(Volume::name);
        names.all(|name| self.mounted.get(name).is_some() || !is_used(pod, name)).then(|| Arc::clone(&self.mounted))
    }

    /// When [`PodVolumes::sync`] must run again to replace a token, or to publish a CSI volume again.
    pub fn refresh_at(&self) -> Option<Instant> {
        self.mounted.iter().filter_map(|(_, it)| it.republish_at).chain(self.sources.tokens.refresh_at()).min()
    }

    /// Waits for the file system work of a [`PodVolumes::sync`] that was cancelled.
    pub async fn settled(&self) {
        drop(self.writing.lock().await);
    }

    /// While this is locked, no volume's files are replaced.
    pub fn write_lock(&self) -> Arc<Mutex<()>> {
        self.writing.clone()
    }

    async fn on_disk<T: Default + Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        if self.directory.is_none() {
            return Ok(T::default());
        }
        let guard = self.writing.clone().lock_owned().await;
        let guarded = move || {
            let _guard = guard;
            work()
        };
        blocking(guarded).await.map_err(|error| error.to_string())
    }

    fn path(&self, plugin: &str, name: &str) -> PathBuf {
        self.directory.clone().unwrap_or_default().join(format!("volumes/kubernetes.io~{plugin}/{name}"))
    }

    async fn set_up(&self, volume: &Volume, pod: &Pod, node: Option<&Node>) -> Result<Mounted, String> {
        if let Some(plugin) = content_plugin(volume) {
            self.content(plugin, volume, pod, node).await
        } else if let Some(source) = volume.empty_dir() {
            let medium = match source.medium() {
                "" => Medium::Disk,
                "Memory" => Medium::Memory(memory_size(source, pod, node)),
                other => return Err(format!("storage medium {other:?} is not supported")),
            };
            let (path, group) = (self.path("empty-dir", volume.name()), fs_group(pod));
            let mounted = Mounted { path: path.clone(), read_only: false, is_managed: true, ..Mounted::default() };
            self.on_disk(move || prepare(&path, medium, group)).await.map(|()| mounted)
        } else if let Some(source) = volume.host_path() {
            self.host_path(source.path(), source.type_().unwrap_or_default()).await
        } else if let Some(source) = volume.nfs() {
            self.nfs(volume.name(), Export::new(source, std::iter::empty())?, source.read_only()).await
        } else if let Some(source) = volume.csi() {
            self.csi(pod, Source::Inline(volume.name(), source)).await
        } else if let Some(source) = volume.persistent_volume_claim() {
            // Volumes with the same claim share one mount.
            let mut all = pod.spec().volumes().iter().filter_map(Volume::persistent_volume_claim);
            let read_only = all.all(|each| each.claim_name() != source.claim_name() || each.read_only());
            let mounted = self.claim(pod, node, volume.name(), source.claim_name(), read_only, false).await?;
            Ok(Mounted { read_only: mounted.read_only || source.read_only(), ..mounted })
        } else if volume.image().is_some() {
            // The runtime mounts it.
            Ok(Mounted { read_only: true, ..Mounted::default() })
        } else if volume.ephemeral().is_some() {
            self.claim(pod, node, volume.name(), &format!("{}-{}", pod.name(), volume.name()), false, true).await
        } else {
            let type_ = volume.as_map().iter().map(|(key, _)| key).find(|key| *key != "name");
            Err(format!("volume type {} is not supported", type_.unwrap_or("(none)")))
        }
    }

    async fn content(&self, plugin: &str, volume: &Volume, pod: &Pod, node: Option<&Node>) -> Result<Mounted, String> {
        let (path, group) = (self.path(plugin, volume.name()), fs_group(pod));
        let mounted =
            Mounted { path: path.clone(), read_only: true, is_managed: true, has_versions: true, ..Mounted::default() };
        let has_token =
            volume.projected().is_some_and(|it| it.sources().iter().any(|each| each.service_account_token().is_some()));
        if has_token && self.directory.is_none() {
            return Ok(mounted);
        }
        let key = has_token.then(|| self.sources.token_key());
        let write = async {
            let files = Renderer { pod, node, sources: &self.sources }.files(volume).await?;
            let medium = if plugin == "configmap" { Medium::Disk } else { Medium::Memory(None) };
            self.on_disk(move || prepare(&path, medium, group).and_then(|()| atomic::write(&path, &files, group))).await
        };
        let written = write.await;
        if has_token && (written.is_ok() || mounted.path.exists()) {
            self.sources.tokens.wrote(volume.name(), key.filter(|_| written.is_ok()));
        }
        written.map(|()| mounted)
    }

    async fn host_path(&self, path: &str, type_: &str) -> Result<Mounted, String> {
        let (path, type_) = (PathBuf::from(path), type_.to_owned());
        let mounted = Mounted { path: path.clone(), ..Mounted::default() };
        let expected = self.on_disk(move || host::Expected::new(&path, type_).map(Some)).await?;
        Ok(Mounted { expected, ..mounted })
    }

    /// A PersistentVolume that is a path on the node.
    async fn on_node(&self, path: &str, type_: &str, options: &[&str]) -> Result<Mounted, String> {
        let (owned, options) = (PathBuf::from(path), options.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>());
        let flags = self.on_disk(move || Flags::checked(&options, &owned)).await?;
        Ok(Mounted { flags, ..self.host_path(path, type_).await? })
    }

    async fn check_disk(&self, path: &str) -> Result<(), String> {
        let Some(plugins) = &self.plugins else { return Ok(()) };
        let (root, path) = (plugins.root.clone(), PathBuf::from(path));
        self.on_disk(move || disks::check(&root, &path)).await
    }

    async fn nfs(&self, name: &str, export: Export, read_only: bool) -> Result<Mounted, String> {
        let path = self.path("nfs", name);
        let mounted = Mounted { path: path.clone(), read_only, ..Mounted::default() };
        self.on_disk(move || export.mount(&path)).await.map(|()| mounted)
    }

    async fn csi(&self, pod: &Pod, source: Source<'_>) -> Result<Mounted, String> {
        let Some(directory) = &self.directory else { return Ok(Mounted::default()) };
        let plugins = self.plugins.as_ref().ok_or("this node has no CSI drivers")?;
        let published = plugins.csi.publish(pod, directory, source).await?;
        if published.needs_ownership {
            // A driver creates an inline volume anew after a reboot.
            let in_pod = published.path.parent().filter(|_| matches!(source, Source::Persistent(..)));
            self.apply_fs_group(pod, &published.path, in_pod.map(Path::to_owned)).await?;
        }
        let republish_at = published.requires_republish.then(|| Instant::now() + REPUBLISH_PERIOD);
        Ok(Mounted { path: published.path, read_only: published.read_only, republish_at, ..Mounted::default() })
    }

    /// With `in_pod`, the pod's own directory for the volume, a restarted agent does not repeat it.
    async fn apply_fs_group(&self, pod: &Pod, path: &Path, in_pod: Option<PathBuf>) -> Result<(), String> {
        let Some(group) = fs_group(pod) else { return Ok(()) };
        let policy = pod.spec().security_context().and_then(|context| context.fs_group_change_policy());
        let (path, is_lazy) = (path.to_owned(), policy == Some("OnRootMismatch"));
        let share = move || ownership::share_with_group(&path, group, is_lazy);
        match in_pod {
            Some(in_pod) => self.on_disk(move || ownership::once(&in_pod, share)).await,
            None => self.on_disk(share).await,
        }
    }

    async fn claim(
        &self,
        pod: &Pod,
        node: Option<&Node>,
        name_in_pod: &str,
        claim: &str,
        read_only: bool,
        is_ephemeral: bool,
    ) -> Result<Mounted, String> {
        let volume = host::bound_volume(self.sources.client(), pod, node, claim, is_ephemeral).await?;
        let spec = volume.spec();
        let options = host::mount_options(&volume);
        let read_only = read_only || options.iter().rfind(|it| matches!(**it, "ro" | "rw")) == Some(&"ro");
        let claimed = |claim_plugin, mounted| Mounted { claim: Some(claim.to_owned()), claim_plugin, ..mounted };
        if let Some(source) = spec.host_path() {
            self.check_disk(source.path()).await?;
            let mounted = self.on_node(source.path(), source.type_().unwrap_or_default(), &options).await?;
            return Ok(claimed("host-path", Mounted { read_only, ..mounted }));
        } else if let Some(source) = spec.nfs() {
            let options = options.into_iter().chain(read_only.then_some("ro"));
            let mounted = self.nfs(name_in_pod, Export::new(source, options)?, read_only || source.read_only()).await?;
            return Ok(claimed("nfs", mounted));
        } else if spec.csi().is_some() {
            return Ok(claimed("csi", self.csi(pod, Source::Persistent(&volume, read_only)).await?));
        }
        let unsupported =
            || format!("PersistentVolume {:?} is not a hostPath, local, NFS or CSI volume", volume.name());
        let source = spec.local().ok_or_else(unsupported)?;
        let in_pod = self.path("local-volume", volume.name());
        let provisioned = local::provisioned(&volume, node);
        if provisioned.is_none() {
            self.check_disk(source.path()).await?;
        }
        if let Some(plugins) = &self.plugins {
            let (root, in_pod) = (plugins.root.clone(), in_pod.clone());
            let is_exclusive = spec.access_modes().contains("ReadWriteOncePod");
            self.on_disk(move || {
                local::add_user(&root, &in_pod, is_exclusive)?;
                provisioned.map_or(Ok(()), |volume| local::open(&root, &volume))
            })
            .await?;
        }
        let mounted = self.on_node(source.path(), "Directory", &options).await?;
        if !read_only {
            self.apply_fs_group(pod, &mounted.path, Some(in_pod)).await?;
        }
        Ok(claimed("local-volume", Mounted { read_only, ..mounted }))
    }
}

/// Whether any container refers to a volume.
fn is_used(pod: &Pod, name: &str) -> bool {
    let ephemeral = pod.spec().ephemeral_containers().iter().map(|each| each.as_container());
    pod.spec().all_containers().chain(ephemeral).any(|container| {
        let mut files = container.env().iter().filter_map(|variable| variable.value_from()?.file_key_ref());
        container.volume_mounts().iter().any(|mount| mount.name() == name)
            || container.volume_devices().iter().any(|device| device.name() == name)
            || files.any(|file| file.volume_name() == name)
    })
}

/// Removes the volumes in a pod's directory. The data of hostPath and persistent volumes stays.
///
/// # Errors
/// If something cannot be unmounted or deleted.
pub fn tear_down(pod_directory: &Path) -> io::Result<()> {
    if fairlead_csi::has_published_volumes(pod_directory) {
        return Err(io::Error::other("a CSI volume is still published"));
    }
    mounts::remove_tree(&pod_directory.join("volume-subpaths"))?;
    mounts::remove_tree(&pod_directory.join("volumes"))
}

#[cfg(test)]
mod tests {
    use fairlead_harness::{Cluster, parse};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_volume_is_published_again_when_that_is_due_and_stays_if_that_fails() {
        let (cluster, due) = (Cluster::new(), Instant::now() + REPUBLISH_PERIOD);
        let pod: Pod = parse(
            "spec:
  containers: [{name: c, volumeMounts: [{name: again}, {name: once}]}]
  volumes: [{name: again, csi: {driver: d}}, {name: once, csi: {driver: d}}]",
        );
        let mut volumes =
            PodVolumes::new(Some("pod".into()), crate::SourceCache::new(cluster.client()).for_pod("default"));
        for (name, republish_at) in [("again", Some(due)), ("once", None)] {
            Arc::make_mut(&mut volumes.mounted).insert(name, Mounted { republish_at, ..Mounted::default() });
        }
        assert_eq!((volumes.sync(&pod, None).await.len(), volumes.refresh_at()), (0, Some(due)));
        tokio::time::sleep_until(due).await;
        let failure = r#"MountVolume.SetUp failed for volume "again" : this node has no CSI drivers"#;
        assert_eq!(volumes.sync(&pod, None).await, [failure]);
        assert!(volumes.mounted(&pod).is_some());
    }
}
