//! Containers: their records, bundles and states.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fairlead_cri::Error;
use fairlead_cri::v1::{self, ContainerState, NamespaceMode};
use fairlead_image::{Digest, Image, Lease};
use fairlead_sync::Mutex;
use prost::Message;
use tokio::sync::watch;

use crate::cgroup::Cgroup;
use crate::layers::{self, Layers};
use crate::mount;
use crate::node::{Node, RECORD};
use crate::protocol::{LAUNCH_FILE, Launch, ROOTFS, Request, Response, Status};
use crate::sandbox::Sandbox;
use crate::spec::{self, PidNamespace};
use crate::support::{
    Context, Result, blocking, create_private_directory, disk_usage, failed, new_id, now, remove_directory,
    replace_file,
};

const STATUS: &str = "status.json";
/// Holds the process's user. It is written last, so it also marks the container as complete.
const USER: &str = "user";
const KILL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the measured size of a writable layer is reused.
const USAGE_LIFETIME: Duration = Duration::from_secs(10);

#[derive(Clone, Message)]
pub(crate) struct Record {
    /// The fields that never change.
    #[prost(message, required, tag = 1)]
    pub(crate) status: v1::ContainerStatus,
    #[prost(string, tag = 2)]
    pub(crate) sandbox_id: String,
    #[prost(string, repeated, tag = 3)]
    layers: Vec<String>,
    #[prost(int32, tag = 4)]
    stop_signal: i32,
    #[prost(bool, tag = 5)]
    pub(crate) tty: bool,
    #[prost(bool, tag = 6)]
    pub(crate) stdin: bool,
    #[prost(bool, tag = 7)]
    pub(crate) stdin_once: bool,
    /// For each image volume, its layers separated by spaces.
    #[prost(string, repeated, tag = 8)]
    volume_layers: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct Container {
    pub(crate) record: Record,
    pub(crate) sandbox: Arc<Sandbox>,
    pub(crate) bundle: PathBuf,
    directory: PathBuf,
    pub(crate) cgroup: Cgroup,
    status: watch::Sender<Status>,
    user: Mutex<Option<v1::LinuxContainerUser>>,
    leases: Mutex<Vec<Lease>>,
    usage: Mutex<Option<(Instant, v1::FilesystemUsage)>>,
    was_signalled: AtomicBool,
    /// Held while the container is started or removed.
    changing: tokio::sync::Mutex<()>,
}

impl Container {
    /// A container with whatever is on disk for it.
    pub(crate) fn load(node: &Node, sandbox: Arc<Sandbox>, record: Record) -> Self {
        let id = &record.status.id;
        let directory = node.state_dir.join("containers").join(id);
        let lease = |layers: &String| {
            let layers: Vec<Digest> = layers.split(' ').filter_map(|layer| layer.to_owned().try_into().ok()).collect();
            node.images.lease(&layers)
        };
        let leases = record.volume_layers.iter().chain([&record.layers.join(" ")]).map(lease).collect();
        Self {
            bundle: sandbox.run_dir.join(id),
            cgroup: node.cgroups.child(&sandbox.cgroup_parent).child(id),
            status: watch::Sender::new(Status::load(&directory.join(STATUS)).unwrap_or_default()),
            user: Mutex::new(fs::read(directory.join(USER)).ok().and_then(|bytes| Message::decode(&bytes[..]).ok())),
            leases: Mutex::new(leases),
            usage: Mutex::default(),
            was_signalled: AtomicBool::new(false),
            changing: tokio::sync::Mutex::default(),
            directory,
            sandbox,
            record,
        }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.user.lock().is_some()
    }

    pub(crate) fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    /// The last status that the shim could write to disk.
    pub(crate) fn saved_status(&self) -> Status {
        Status::load(&self.directory.join(STATUS)).unwrap_or_default()
    }

    pub(crate) fn state(&self) -> ContainerState {
        match &*self.status.borrow() {
            status if status.has_exited() => ContainerState::ContainerExited,
            status if status.is_running() => ContainerState::ContainerRunning,
            _ => ContainerState::ContainerCreated,
        }
    }

    pub(crate) fn require_running(&self) -> Result<()> {
        match self.state() {
            ContainerState::ContainerRunning => Ok(()),
            state => failed(format!("container is in {} state", state.as_str_name())),
        }
    }

    pub(crate) fn describe(&self) -> v1::ContainerStatus {
        // The state is read first, so the details are never older than it.
        let state = self.state().into();
        let Status { started_at, finished_at, exit_code, reason, message, .. } = self.status();
        let user = Some(v1::ContainerUser { linux: self.user.lock().clone() });
        v1::ContainerStatus {
            state,
            started_at,
            finished_at,
            exit_code,
            reason,
            message,
            user,
            ..self.record.status.clone()
        }
    }

    pub(crate) fn stats(&self) -> Option<v1::ContainerStats> {
        self.require_running().ok()?;
        let (cpu, memory) = self.cgroup.usage()?;
        let mut usage = self.usage.lock();
        usage.take_if(|(measured, _)| measured.elapsed() > USAGE_LIFETIME);
        let (_, writable_layer) =
            usage.get_or_insert_with(|| (Instant::now(), disk_usage(&self.directory.join("upper"))));
        let v1::ContainerStatus { id, metadata, labels, annotations, .. } = self.record.status.clone();
        let attributes = Some(v1::ContainerAttributes { id, metadata, labels, annotations });
        Some(v1::ContainerStats {
            attributes,
            cpu: Some(cpu),
            memory: Some(memory),
            writable_layer: Some(writable_layer.clone()),
            swap: None,
        })
    }

    async fn stopped(&self) {
        drop(self.status.subscribe().wait_for(|status| !status.is_running()).await);
    }

    async fn signal(&self, signal: i32) {
        // If the shim has gone, so has the container.
        drop(self.sandbox.call(Request::Signal { id: self.record.status.id.clone(), signal }).await);
    }

    pub(crate) async fn stop(&self, grace: Duration) -> Result<()> {
        let orderly = async {
            // Many programs take a second signal as the order to skip their shutdown.
            if !self.was_signalled.swap(true, Ordering::Relaxed) {
                self.signal(self.record.stop_signal).await;
            }
            self.stopped().await;
        };
        if self.require_running().is_ok() && !grace.is_zero() && tokio::time::timeout(grace, orderly).await.is_ok() {
            return Ok(());
        }
        self.kill().await
    }

    pub(crate) async fn kill(&self) -> Result<()> {
        if self.require_running().is_err() {
            return Ok(());
        }
        let killed = async {
            self.cgroup.kill();
            // A privileged process can leave its cgroup.
            self.signal(nix::sys::signal::Signal::SIGKILL as i32).await;
            self.stopped().await;
        };
        let timeout = |_| {
            Error::Timeout(format!(
                "container {:?} has not exited {KILL_TIMEOUT:?} after SIGKILL",
                self.record.status.id
            ))
        };
        tokio::time::timeout(KILL_TIMEOUT, killed).await.map_err(timeout)
    }

    fn prepare(
        &self,
        node: &Node,
        mut config: v1::ContainerConfig,
        image: &Image,
        volumes: &[(Arc<Image>, Lease)],
        pid_namespace: PidNamespace,
    ) -> Result<()> {
        create_private_directory(&self.directory)?;
        replace_file(&self.directory.join(RECORD), &self.record.encode_to_vec())?;
        let pod = self.sandbox.pod()?;
        let layers = Layers::new(&node.images, &self.bundle, pod.users.as_ref())?;
        layers.mount(image, &self.directory, &self.bundle.join(ROOTFS))?;
        let mounts = config.mounts.iter_mut().filter(|mount| layers::image_of(mount).is_some());
        for (index, (mount, (image, _))) in mounts.zip(volumes).enumerate() {
            layers.mount_volume(index, image, &self.directory, mount)?;
        }
        let status = &self.record.status;
        let cgroup_path = format!("{}/{}", self.sandbox.cgroup_parent, status.id);
        let cgroup = node.cgroups.child(&self.sandbox.cgroup_parent).create(&status.id)?;
        if let Some(resources) = config.linux.as_ref().and_then(|linux| linux.resources.as_ref()) {
            cgroup.limit(resources)?;
        }
        let input = spec::Input {
            config: &config,
            image: &image.config,
            pod,
            pid_namespace,
            bundle: &self.bundle,
            cgroup,
            cgroup_path: &cgroup_path,
        };
        let spec::Bundle { spec, process, user } = spec::build(&input)?;
        let launch = Launch {
            process,
            cgroup: input.cgroup,
            log_path: (!status.log_path.is_empty()).then(|| status.log_path.clone().into()),
            status_path: self.directory.join(STATUS),
            tty: config.tty,
            stdin: config.stdin,
            stdin_once: config.stdin_once,
            stop_signal: Some(self.record.stop_signal),
        };
        replace_file(&self.bundle.join("config.json"), spec.to_string().as_bytes())?;
        replace_file(
            &self.bundle.join(LAUNCH_FILE),
            &serde_json::to_vec(&launch).context("failed to encode the bundle")?,
        )?;
        let supplemental_groups = user.groups.into_iter().map(i64::from).collect();
        let user = v1::LinuxContainerUser { uid: user.uid.into(), gid: user.gid.into(), supplemental_groups };
        replace_file(&self.directory.join(USER), &user.encode_to_vec())?;
        *self.user.lock() = Some(user);
        Ok(())
    }
}

fn new_record(
    sandbox: &Sandbox,
    config: &v1::ContainerConfig,
    image: &Image,
    volumes: &[(Arc<Image>, Lease)],
) -> Result<Record> {
    let layers_of = |image: &Image| image.layers.iter().map(Digest::to_string).collect::<Vec<_>>();
    let log_directory = sandbox.record.lock().config.log_directory.clone();
    let has_log = !log_directory.is_empty() && !config.log_path.is_empty();
    let log_path = has_log
        .then(|| std::path::absolute(Path::new(&log_directory).join(&config.log_path)))
        .transpose()
        .context("invalid log path")?;
    let name = image.tags.first().cloned().unwrap_or_else(|| image.id.to_string());
    let status = v1::ContainerStatus {
        id: new_id(),
        metadata: config.metadata.clone(),
        created_at: now(),
        image: Some(v1::ImageSpec { image: name, ..config.image.clone().unwrap_or_default() }),
        image_ref: image.digests.first().cloned().unwrap_or_else(|| image.id.to_string()),
        image_id: image.id.to_string(),
        labels: config.labels.clone(),
        annotations: config.annotations.clone(),
        mounts: config.mounts.clone(),
        log_path: log_path.map(|path| path.display().to_string()).unwrap_or_default(),
        resources: config
            .linux
            .as_ref()
            .map(|linux| v1::ContainerResources { linux: linux.resources.clone(), windows: None }),
        ..Default::default()
    };
    Ok(Record {
        status,
        sandbox_id: sandbox.id.clone(),
        layers: layers_of(image),
        volume_layers: volumes.iter().map(|(image, _)| layers_of(image).join(" ")).collect(),
        stop_signal: spec::stop_signal(&image.config.stop_signal)?,
        tty: config.tty,
        stdin: config.stdin,
        stdin_once: config.stdin_once,
    })
}

impl Node {
    pub(crate) async fn create_container(
        self: &Arc<Self>,
        sandbox: Arc<Sandbox>,
        config: v1::ContainerConfig,
    ) -> Result<String> {
        let _guard = sandbox.changing.read().await;
        sandbox.require_ready()?;
        let Some(metadata) = &config.metadata else { return failed("the container configuration has no metadata") };
        let name = config.image.as_ref().map_or("", |image| &image.image);
        let acquire =
            |name: &str| self.images.acquire(name).ok_or_else(|| Error::NotFound(format!("image {name:?} not found")));
        let (image, _lease) = acquire(name)?;
        let volumes = config
            .mounts
            .iter()
            .filter_map(layers::image_of)
            .map(|spec| acquire(&spec.image))
            .collect::<Result<Vec<_>>>()?;
        let pid_namespace = self.pid_namespace(&sandbox, &config)?;
        let container =
            Arc::new(Container::load(self, sandbox.clone(), new_record(&sandbox, &config, &image, &volumes)?));
        let id = container.record.status.id.clone();
        {
            let mut state = self.state.lock();
            let is_same = |other: &&Arc<Container>| {
                other.sandbox.id == sandbox.id && other.record.status.metadata == config.metadata
            };
            if let Some(other) = state.containers.values().find(is_same) {
                return failed(format!(
                    "attempt {} of the container {:?} is reserved for {:?}",
                    metadata.attempt, metadata.name, other.record.status.id
                ));
            }
            state.containers.insert(id.clone(), container.clone());
        }
        let (node, own) = (self.clone(), container.clone());
        let result = blocking(move || own.prepare(&node, config, &image, &volumes, pid_namespace)).await;
        if result.is_err()
            && let Err(error) = self.discard_container(&container).await
        {
            tracing::warn!(%error, container = id, "failed to clean up a container that was not created");
        }
        result.map(|()| id)
    }

    fn pid_namespace(&self, sandbox: &Sandbox, config: &v1::ContainerConfig) -> Result<PidNamespace> {
        let context = config.linux.as_ref().and_then(|linux| linux.security_context.as_ref());
        let options = context.and_then(|context| context.namespace_options.clone()).unwrap_or_default();
        let pause = sandbox.record.lock().pause_pid;
        match options.pid() {
            NamespaceMode::Node => Ok(PidNamespace::Node),
            NamespaceMode::Pod if pause != 0 => Ok(PidNamespace::Of(pause)),
            NamespaceMode::Pod | NamespaceMode::Container => Ok(PidNamespace::Own),
            NamespaceMode::Target => match self.container(&options.target_id)? {
                target if target.sandbox.id == sandbox.id && target.status().is_running() => {
                    Ok(PidNamespace::Of(target.status().pid as u32))
                }
                _ => failed(format!("the target container {:?} is not running in this pod", options.target_id)),
            },
        }
    }

    /// Applies a status unless the container is already further along.
    pub(crate) fn advance(&self, container: &Container, status: Status) {
        let progress = |status: &Status| (status.has_exited(), status.is_running());
        let is_newer = container.status.send_if_modified(|current| {
            let is_newer = progress(&status) > progress(current);
            if is_newer {
                *current = status;
            }
            is_newer
        });
        if is_newer {
            self.notify(&container.sandbox);
        }
    }

    pub(crate) async fn start_container(&self, container: &Container) -> Result<()> {
        let _guards = (container.sandbox.changing.read().await, container.changing.lock().await);
        let id = container.record.status.id.clone();
        self.container(&id)?;
        if container.state() != ContainerState::ContainerCreated {
            return failed(format!("container is already in {} state", container.state().as_str_name()));
        }
        let error = match container.sandbox.call(Request::Start { id, bundle: container.bundle.clone() }).await {
            Ok(Response::Status(status)) => {
                self.advance(container, status);
                return Ok(());
            }
            Ok(other) => Error::Failed(format!("unexpected response from the shim: {other:?}")),
            Err(error) => error,
        };
        // Without its cgroup and root, a start that has timed out cannot go on later.
        if let Err(error) = self.release(container).await {
            tracing::warn!(%error, container = container.record.status.id, "failed to clean up a container that did not start");
        }
        let status = Status::start_error(error.to_string());
        status.save(&container.directory.join(STATUS));
        self.advance(container, status);
        Err(error)
    }

    /// Kills what is left of a container, and removes its cgroup and mount.
    async fn release(&self, container: &Container) -> Result<()> {
        let (cgroup, bundle) = (container.cgroup.clone(), container.bundle.clone());
        blocking(move || {
            mount::unmount(&bundle.join(ROOTFS))?;
            layers::unmount_staged(&bundle)?;
            cgroup.destroy()
        })
        .await
    }

    /// Kills a container whose shim has gone, unless the shim had recorded its exit.
    pub(crate) async fn settle_without_shim(&self, container: &Container) {
        let path = container.directory.join(STATUS);
        self.advance(container, container.saved_status());
        if let Err(error) = self.release(container).await {
            tracing::warn!(%error, container = container.record.status.id, "failed to kill a container whose shim has exited");
        }
        if container.status().is_running() {
            let message = "the container was killed because its shim exited or the node restarted".into();
            let status =
                Status { finished_at: now(), exit_code: 137, reason: "Error".into(), message, ..container.status() };
            status.save(&path);
            self.advance(container, status);
        }
    }

    pub(crate) async fn remove_container(&self, container: &Container) -> Result<()> {
        let _guards = (container.sandbox.changing.read().await, container.changing.lock().await);
        self.discard_container(container).await
    }

    /// The caller keeps other changes to the container away.
    pub(crate) async fn discard_container(&self, container: &Container) -> Result<()> {
        let id = &container.record.status.id;
        container.kill().await?;
        self.release(container).await?;
        if container.sandbox.require_ready().is_ok() {
            drop(container.sandbox.call(Request::Forget { id: id.clone() }).await);
        }
        let (bundle, directory, images) = (container.bundle.clone(), container.directory.clone(), self.images.clone());
        let leases = std::mem::take(&mut *container.leases.lock());
        let may_be_last_user = leases.len() > 1 || images.find(&container.record.status.image_id).is_none();
        blocking(move || {
            // From here on, a crash leaves an incomplete container, which the next start removes.
            drop(fs::remove_file(directory.join(USER)));
            remove_directory(&bundle).and_then(|()| remove_directory(&directory))?;
            drop(leases);
            if may_be_last_user { images.collect_garbage().map_err(crate::images::error) } else { Ok(()) }
        })
        .await?;
        self.state.lock().containers.remove(id);
        Ok(())
    }
}
