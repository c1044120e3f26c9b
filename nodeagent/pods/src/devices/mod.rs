//! Device plugins: their registration, their devices, and which container has which.
//!
//! Devices are allocated when a container first starts, so after a reboot a pod waits for its plugin. An allocation is on disk
//! before its container is created, and lasts until the pod has stopped.

mod allocate;
#[cfg(test)]
mod devices_test;
mod messages;
mod plugin;
mod registration;

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, FileTypeExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::selector::label_words::key_problems;
use fairlead_files::{DEFAULT_MODE, Durability};
use fairlead_sync::Mutex;
use fairlead_volume::blocking;
use futures::StreamExt as _;
use prost::Message as _;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::messages::{Checkpoint, RegisterRequest};
use self::plugin::Plugin;
#[cfg(any(fuzzing, test))]
pub(crate) use self::registration::parse_registration;

const DIRECTORY: &str = "device-plugins";
const CHECKPOINT: &str = "device-allocations";
const RESOURCES_MAX: usize = 256;
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
struct Resource {
    /// `None` while it is not connected.
    plugin: Option<Plugin>,
    /// Whether each is healthy, by ID.
    devices: BTreeMap<String, bool>,
    /// Cancelled by the resource's next registration.
    replaced: CancellationToken,
    allocating: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug)]
pub(crate) struct Devices {
    root: PathBuf,
    resources: Mutex<BTreeMap<String, Resource>>,
    /// What is on disk. If that is unreadable, no device is known to be free.
    checkpoint: tokio::sync::Mutex<Result<Checkpoint, String>>,
}

/// Removes all sockets first: that is how plugins learn that they must register again.
fn listen(directory: &Path) -> io::Result<UnixListener> {
    DirBuilder::new().recursive(true).mode(0o750).create(directory)?;
    for entry in fs::read_dir(directory)?.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_socket()) {
            drop(fs::remove_file(entry.path()));
        }
    }
    // The directory's own path may be too long for a socket.
    let directory = File::open(directory)?;
    UnixListener::bind(format!("/proc/self/fd/{}/kubelet.sock", directory.as_raw_fd()))
}

fn check(request: &RegisterRequest) -> Result<(), &'static str> {
    let name = &request.resource_name;
    if request.version != "v1beta1" {
        Err("the version of the device plugin API must be v1beta1")
    } else if !name.contains('/')
        || name.contains("kubernetes.io/")
        || name.starts_with("requests.")
        || !key_problems(name).is_empty()
    {
        Err("the resource name must have the form vendor.example/name")
    } else if request.endpoint.is_empty() || request.endpoint.split('/').any(|part| part == "..") {
        Err("the endpoint must be a socket in the directory of device plugins")
    } else {
        Ok(())
    }
}

impl Devices {
    pub(crate) fn load(root: &Path) -> Devices {
        let path = root.join(CHECKPOINT);
        let checkpoint = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Checkpoint::default()),
            Ok(bytes) if bytes.is_empty() => Err(io::Error::other("it is empty")),
            bytes => bytes.and_then(|bytes| Ok(Checkpoint::decode(&bytes[..])?)),
        };
        let advice = "delete it and the pods that have devices, and restart the node agent";
        let checkpoint = checkpoint.map_err(|error| format!("cannot read {}: {error}; {advice}", path.display()));
        let resources = checkpoint.iter().flat_map(|it| &it.resources).map(|name| (name.clone(), Resource::default()));
        Devices { root: root.to_owned(), resources: Mutex::new(resources.collect()), checkpoint: checkpoint.into() }
    }

    /// The numbers of all and of usable devices, by resource.
    pub(crate) fn counts(&self) -> BTreeMap<String, [u64; 2]> {
        let count = |(name, resource): (&String, &Resource)| {
            let usable = resource.devices.values().filter(|is_healthy| **is_healthy && resource.plugin.is_some());
            (name.clone(), [resource.devices.len() as u64, usable.count() as u64])
        };
        self.resources.lock().iter().map(count).collect()
    }

    async fn record(&self, change: &(dyn Fn(&mut Checkpoint) + Sync)) -> Result<(), String> {
        let mut stored = self.checkpoint.lock().await;
        let mut changed = stored.clone()?;
        change(&mut changed);
        if stored.as_ref() == Ok(&changed) {
            return Ok(());
        }
        let path = self.root.join(CHECKPOINT);
        let bytes = changed.encode_to_vec();
        let write = move || {
            fairlead_files::replace(&path, &path.with_extension("new"), &bytes, DEFAULT_MODE, Durability::Synced)
        };
        blocking(write).await.map_err(|error| format!("cannot write {CHECKPOINT}: {error}"))?;
        *stored = Ok(changed);
        Ok(())
    }

    /// Never returns.
    pub(crate) async fn run(&self) {
        let listener = loop {
            match listen(&self.root.join(DIRECTORY)) {
                Ok(listener) => break listener,
                Err(error) => tracing::warn!(%error, "cannot listen for device plugins"),
            }
            sleep(REGISTRATION_TIMEOUT).await;
        };
        let connections = futures::stream::poll_fn(|context| listener.poll_accept(context).map(Some));
        let serve = |accepted: io::Result<(UnixStream, _)>| async move {
            if let Err(error) = async { self.serve(accepted?.0).await }.await {
                tracing::debug!(%error, "a connection for device plugins ended without a registration");
                sleep(RETRY_DELAY).await;
            }
        };
        connections.for_each_concurrent(2 * RESOURCES_MAX, serve).await;
    }

    /// Returns when another plugin has taken over the resource.
    async fn serve(&self, mut connection: UnixStream) -> io::Result<()> {
        let (request, stream) = timeout(REGISTRATION_TIMEOUT, registration::receive(&mut connection)).await??;
        let registered = self.register(&request).await;
        let error = registered.as_ref().err().copied();
        tracing::info!(resource = request.resource_name, error, "a device plugin registers");
        // Closing first could make the client miss the response.
        let respond = timeout(REGISTRATION_TIMEOUT, async move {
            registration::respond(&mut connection, stream, error).await?;
            tokio::io::copy(&mut connection, &mut tokio::io::sink()).await
        });
        let watch = async {
            if let Ok(replaced) = registered {
                tokio::select! { biased; () = replaced.cancelled() => {}, () = self.watch(&request) => {} }
            }
        };
        drop(tokio::join!(respond, watch));
        Ok(())
    }

    async fn register(&self, request: &RegisterRequest) -> Result<CancellationToken, &'static str> {
        check(request)?;
        let name = &request.resource_name;
        if self.resources.lock().keys().filter(|other| *other != name).count() >= RESOURCES_MAX {
            return Err("the node has too many resources of device plugins");
        }
        let add = |checkpoint: &mut Checkpoint| {
            if !checkpoint.resources.contains(name) {
                checkpoint.resources.push(name.clone());
            }
        };
        if let Err(error) = self.record(&add).await {
            tracing::error!(resource = name, error, "cannot register a device plugin");
            return Err("the resource cannot be recorded; see the log of the node agent");
        }
        let mut resources = self.resources.lock();
        let resource = resources.entry(name.clone()).or_default();
        std::mem::take(&mut resource.replaced).cancel();
        Ok(resource.replaced.clone())
    }

    /// Never returns. A plugin may register before it listens.
    async fn watch(&self, RegisterRequest { endpoint, resource_name: name, .. }: &RegisterRequest) {
        let mut has_warned = false;
        loop {
            let follow = async {
                let (plugin, mut lists) =
                    Plugin::connect(self.root.join(DIRECTORY).join(endpoint.trim_start_matches('/'))).await?;
                while let Some(list) = lists.message().await.map_err(|status| status.message().to_owned())? {
                    let mut resources = self.resources.lock();
                    let resource = resources.entry(name.clone()).or_default();
                    resource.devices = list.devices.into_iter().map(|it| (it.id, it.health == "Healthy")).collect();
                    (resource.plugin, has_warned) = (Some(plugin.clone()), false);
                }
                Ok::<_, String>(())
            };
            let error = follow.await.err();
            self.resources.lock().entry(name.clone()).or_default().plugin = None;
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(resource = name, error, "lost the connection to a device plugin");
            }
            sleep(RETRY_DELAY).await;
        }
    }
}
