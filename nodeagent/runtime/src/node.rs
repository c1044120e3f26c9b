//! The runtime's state in the agent, and its recovery from disk.
//!
//! A sandbox's or container's record is written before anything that it describes is created, and removed last. One that was
//! never marked complete belongs to an interrupted call, and is removed at the next start.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fairlead_cni::{HostPorts, Veth};
use fairlead_cri::{Error, Event, v1};
use fairlead_image::{Digest, Store};
use fairlead_sync::Mutex;
use tokio::sync::{Semaphore, broadcast};
use tokio_util::sync::CancellationToken;

use crate::Settings;
use crate::cgroup::Cgroup;
use crate::container::Container;
use crate::sandbox::Sandbox;
use crate::support::{Context, Result, blocking, create_private_directory, failed, is_id, remove_directory};

pub(crate) const RECORD: &str = "record";
const MAX_EXECS: usize = 1024;
const QUEUED_EVENTS: usize = 1024;

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) state_dir: PathBuf,
    pub(crate) run_dir: PathBuf,
    shim_command: Vec<OsString>,
    /// The shim's program, read-only: a container reaches that file through `/proc/self/exe`, and may be its owner.
    shim_program: fs::File,
    pub(crate) images: Store,
    pub(crate) registries: fairlead_image::Registries,
    pub(crate) cgroups: Cgroup,
    pub(crate) events: broadcast::Sender<Event>,
    pub(crate) execs: Semaphore,
    /// Apart from `execs`, so that clients cannot hold up probes and hooks.
    pub(crate) sync_execs: Semaphore,
    /// Stops the tasks that watch shims.
    pub(crate) closed: CancellationToken,
    pub(crate) network: fairlead_cni::Settings,
    pub(crate) host_ports: tokio::sync::Mutex<HostPorts>,
    /// What this process has last written to the file of [`crate::address_history`].
    pub(crate) stored_addresses: Arc<tokio::sync::Mutex<Vec<std::net::IpAddr>>>,
    pub(crate) state: Mutex<State>,
    /// The store's usage, and the images that it was measured with.
    pub(crate) image_usage: Mutex<Option<(Vec<Digest>, v1::FilesystemUsage)>>,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) sandboxes: BTreeMap<String, Arc<Sandbox>>,
    pub(crate) containers: BTreeMap<String, Arc<Container>>,
    /// `None` until the node has a pod CIDR.
    pub(crate) veth: Option<Veth>,
    /// The cgroups above those of pods, such as `/kubepods`.
    pub(crate) cgroup_ancestors: BTreeSet<String>,
}

fn prepare_directory(path: &Path) -> Result<PathBuf> {
    create_private_directory(path)?;
    match fs::canonicalize(path).context(format!("failed to resolve {}", path.display()))? {
        path if path.to_str().is_some() => Ok(path),
        path => failed(format!("the path {path:?} is not valid UTF-8")),
    }
}

/// The records below `directory` by ID. What is named by an ID and has no readable record is removed.
fn read_records<T: prost::Message + Default>(directory: &Path) -> Result<Vec<(String, T)>> {
    create_private_directory(directory)?;
    let mut records = Vec::new();
    for entry in fs::read_dir(directory).context(format!("failed to list {}", directory.display()))? {
        let entry = entry.context(format!("failed to list {}", directory.display()))?;
        if !is_id(entry.file_name().as_encoded_bytes()) {
            continue;
        }
        let bytes = match fs::read(entry.path().join(RECORD)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            result => result.context(format!("failed to read the record in {}", entry.path().display()))?,
        };
        match T::decode(&bytes[..]) {
            Ok(record) if !bytes.is_empty() => records.push((entry.file_name().to_string_lossy().into_owned(), record)),
            _ => remove_directory(&entry.path())?,
        }
    }
    Ok(records)
}

impl Node {
    /// Reads the state from disk. The file locks the state directory.
    pub(crate) fn load(settings: &Settings) -> Result<(Arc<Self>, fs::File)> {
        if settings.shim_command.is_empty()
            || settings.state_dir.as_os_str().is_empty()
            || settings.run_dir.as_os_str().is_empty()
        {
            return failed("the embedded runtime needs a state directory, a run directory and a shim command");
        }
        let state_dir = prepare_directory(&settings.state_dir)?;
        let file =
            fs::File::create(state_dir.join("lock")).context(format!("failed to lock {}", state_dir.display()))?;
        file.try_lock()
            .context(format!("failed to lock {}; another node agent may be using it", state_dir.display()))?;
        let shim_program =
            crate::mount::read_only_view(Path::new(&settings.shim_command[0]), &state_dir.join("program"))?;
        let node = Self {
            images: Store::open(&state_dir.join("images"), &settings.insecure_registries)
                .map_err(crate::images::error)?,
            state_dir,
            run_dir: prepare_directory(&settings.run_dir)?,
            shim_program,
            shim_command: settings.shim_command.clone(),
            registries: settings.registries.clone(),
            cgroups: Cgroup::root()?,
            events: broadcast::channel(QUEUED_EVENTS).0,
            execs: Semaphore::new(MAX_EXECS),
            sync_execs: Semaphore::new(MAX_EXECS),
            closed: CancellationToken::new(),
            network: settings.network.clone(),
            host_ports: tokio::sync::Mutex::default(),
            stored_addresses: Arc::default(),
            state: Mutex::default(),
            image_usage: Mutex::default(),
        };
        let mut state = State::default();
        for (id, record) in read_records(&node.state_dir.join("sandboxes"))? {
            state.sandboxes.insert(id.clone(), Arc::new(Sandbox::new(&node, id, record)));
        }
        for (id, record) in read_records::<crate::container::Record>(&node.state_dir.join("containers"))? {
            match state.sandboxes.get(&record.sandbox_id) {
                Some(sandbox) => {
                    drop(state.containers.insert(id, Arc::new(Container::load(&node, sandbox.clone(), record))))
                }
                None => remove_directory(&node.state_dir.join("containers").join(id))?,
            }
        }
        *node.state.lock() = state;
        node.images.collect_garbage().map_err(crate::images::error)?;
        for archive in &settings.image_archives {
            node.images.import(archive).map_err(crate::images::error)?;
        }
        Ok((Arc::new(node), file))
    }

    /// Connects to the shims that still run, and cleans up after the others and after interrupted calls.
    pub(crate) async fn recover(self: &Arc<Self>) {
        let recover = async |sandbox: Arc<Sandbox>| -> Result<()> {
            self.adopt(&sandbox).await;
            if !sandbox.is_complete() {
                return self.remove_sandbox(&sandbox).await;
            }
            for container in self.containers_of(&sandbox).into_iter().filter(|container| !container.is_complete()) {
                self.discard_container(&container).await?;
            }
            Ok(())
        };
        for result in futures::future::join_all(self.sandboxes().into_iter().map(recover)).await {
            if let Err(error) = result {
                tracing::warn!(%error, "failed to clean up after an interrupted call");
            }
        }
    }

    pub(crate) async fn remove_all(self: &Arc<Self>) -> Result<()> {
        let sandboxes = self.sandboxes();
        let results = futures::future::join_all(sandboxes.iter().map(|sandbox| self.remove_sandbox(sandbox))).await;
        let veth = self.state.lock().veth.take();
        if let Some(veth) = veth {
            veth.remove().await.map_err(crate::network::error)?;
        }
        let (ancestors, root) = (std::mem::take(&mut self.state.lock().cgroup_ancestors), self.cgroups.clone());
        blocking(move || {
            ancestors.iter().rev().for_each(|path| root.child(path).remove_if_empty());
            results.into_iter().collect()
        })
        .await
    }

    pub(crate) fn sandboxes(&self) -> Vec<Arc<Sandbox>> {
        self.state.lock().sandboxes.values().cloned().collect()
    }

    pub(crate) fn containers(&self) -> Vec<Arc<Container>> {
        self.state.lock().containers.values().filter(|container| container.is_complete()).cloned().collect()
    }

    pub(crate) fn containers_of(&self, sandbox: &Sandbox) -> Vec<Arc<Container>> {
        self.state.lock().containers.values().filter(|container| container.sandbox.id == sandbox.id).cloned().collect()
    }

    pub(crate) fn sandbox(&self, id: &str) -> Result<Arc<Sandbox>> {
        self.state.lock().sandboxes.get(id).cloned().ok_or_else(|| Error::NotFound(format!("sandbox {id:?} not found")))
    }

    pub(crate) fn container(&self, id: &str) -> Result<Arc<Container>> {
        self.state
            .lock()
            .containers
            .get(id)
            .cloned()
            .ok_or_else(|| Error::NotFound(format!("container {id:?} not found")))
    }

    pub(crate) fn notify(&self, sandbox: &Sandbox) {
        drop(self.events.send(Event { pod_uid: sandbox.metadata().uid }));
    }

    /// Starts a helper process with `socket` as its stdin. `label` identifies it in process listings. Returns its PID.
    pub(crate) fn spawn_helper(&self, mode: &str, label: &str, socket: OwnedFd) -> Result<u32> {
        let Some((program, leading)) = self.shim_command.split_first() else { return failed("no shim command is set") };
        let view = format!("/proc/self/fd/{}", self.shim_program.as_raw_fd());
        let mut command = tokio::process::Command::from(crate::shim::command(view.as_ref(), leading, mode));
        command.arg0(program);
        let mut child =
            command.arg(label).stdin(socket).spawn().context(format!("failed to start the shim {program:?}"))?;
        let pid = child.id().unwrap_or(0);
        fairlead_task::spawn(async move { child.wait().await });
        Ok(pid)
    }
}
