//! Stages and publishes a pod's volumes, and undoes both.
//!
//! A pod's record is the first thing written and the last removed. The volume is in `volumesInUse` before the node looks whether
//! it is attached, and until it is unstaged; the controller does the reverse, so it never detaches a volume under a mount.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, Pod, Secret};
use fairlead_typed::storage_v1::{CSIDriver, VolumeAttachment};
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::driver::Driver;
use crate::messages::{Publish, STAGE_UNSTAGE_VOLUME, Stage, Strings};
use crate::records::{self, Record, STAGING, TARGET};
use crate::request::{Request, SecretName, Source, strings};
use crate::{Csi, blocking, node};

/// How long one attempt waits for a driver to register, as after a restart of the agent.
const DRIVER_WAIT: Duration = Duration::from_secs(2);
/// How long one attempt waits for an attachment.
const ATTACH_WAIT: Duration = Duration::from_secs(15);

/// A volume that its driver has published.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Published {
    /// Where it is mounted.
    pub path: PathBuf,
    /// Whether it is read-only.
    pub read_only: bool,
    /// Whether the caller must apply the pod's `fsGroup`.
    pub needs_ownership: bool,
    /// Whether the caller must publish it again periodically, so that the driver can refresh its content.
    pub requires_republish: bool,
}

pub(crate) type Turn = Arc<OwnedMutexGuard<()>>;

/// Runs `work` to its end even if the caller is cancelled. Whoever locks the volume next waits for it.
pub(crate) async fn finish(
    turn: &Turn,
    work: impl Future<Output = Result<(), String>> + Send + 'static,
) -> Result<(), String> {
    let turn = turn.clone();
    let task = fairlead_task::spawn(async move {
        let _turn = turn;
        work.await
    });
    task.await.map_err(|error| error.to_string())?
}

pub(crate) fn text(path: &Path) -> String {
    path.to_string_lossy().into()
}

impl Csi {
    /// Has a volume's driver mount it in a pod's directory. It can be repeated, and cancelled.
    ///
    /// # Errors
    /// A message for the pod's events, if the driver is missing or fails, or the volume is not attached yet.
    #[fairlead_task::compiled_once]
    pub async fn publish(&self, pod: &Pod, pod_directory: &Path, source: Source<'_>) -> Result<Published, String> {
        let driver = self.driver(source.driver()).await?;
        let object = Api::<CSIDriver>::new(&self.0.client).get(&driver.name).await.map_err(|error| chain(&error))?;
        let request = Request::new(pod, source, &driver, object.as_ref())?;
        let stage_secrets = self.secret(request.stage_secret.as_ref()).await?;
        let publish_secrets = self.secret(request.publish_secret.as_ref()).await?;
        let record = request.record(&driver.name, pod.spec().node_name());
        let directory = records::directory_in_pod(pod_directory, &request.name);
        let (target, shared) = (directory.join(TARGET), record.shared_directory(&self.0.root));
        let staging = shared.as_ref().filter(|_| driver.can(STAGE_UNSTAGE_VOLUME)).map(|shared| shared.join(STAGING));

        let turn = self.lock(&record).await;
        let (root, copy, mount_point) = (self.0.root.clone(), record.clone(), staging.clone());
        let recording = self.0.recording.clone().lock_owned().await;
        let write = move || {
            if request.is_for_one_pod
                && matches!(records::read(&directory), Ok(None))
                && records::is_shared(&root, &directory, &copy)?
            {
                return Err(std::io::Error::other("the volume is ReadWriteOncePod, and another pod uses it"));
            }
            std::iter::once(directory).chain(shared).try_for_each(|directory| records::write(&directory, &copy))?;
            // The mount of another pod may hang.
            drop(recording);
            mount_point.as_deref().map_or(Ok(()), records::create_directory)
        };
        finish(&turn, blocking(write)).await?;
        let publish_context = if request.needs_attachment { self.attachment(&record).await? } else { Strings::new() };

        let stage = staging.as_deref().map(|path| Stage {
            volume_id: request.handle.clone(),
            publish_context: publish_context.clone(),
            staging_target_path: text(path),
            volume_capability: Some(request.capability.clone()),
            secrets: stage_secrets,
            volume_context: request.attributes.clone(),
        });
        let publish = Publish {
            volume_id: request.handle,
            publish_context,
            staging_target_path: staging.as_deref().map(text).unwrap_or_default(),
            target_path: text(&target),
            volume_capability: Some(request.capability),
            readonly: request.read_only,
            secrets: publish_secrets,
            volume_context: request.attributes.into_iter().chain(request.pod_info).collect(),
        };
        let calls = async move {
            if let Some(stage) = stage {
                driver.send("/csi.v1.Node/NodeStageVolume", stage).await?;
            }
            driver.send("/csi.v1.Node/NodePublishVolume", publish).await
        };
        finish(&turn, calls).await?;
        let requires_republish = object.is_some_and(|it| it.spec().requires_republish() == Some(true));
        Ok(Published {
            path: target,
            read_only: request.read_only,
            needs_ownership: request.needs_ownership,
            requires_republish,
        })
    }

    /// Unpublishes the volumes in a pod's directory, and unstages those that no other pod uses.
    ///
    /// # Errors
    /// If a driver is missing or fails, or a volume's record is unreadable. The other volumes are done all the same.
    #[fairlead_task::compiled_once]
    pub async fn unpublish(&self, pod_directory: &Path) -> Result<(), String> {
        let (pod_directory, mut result) = (pod_directory.to_owned(), Ok(()));
        // A record that appeared later would keep its volume attached for ever.
        drop(self.0.recording.lock().await);
        for (directory, record) in blocking(move || records::of_pod(&pod_directory)).await? {
            let record = match record {
                Ok(record) => record,
                Err(error) => {
                    result = result.and(Err(format!("cannot unmount a CSI volume: {error}")));
                    continue;
                }
            };
            let (turn, handle) = (self.lock(&record).await, record.volume_handle.clone());
            let undone = finish(&turn, self.clone().undo(directory, record)).await;
            result = result.and(undone.map_err(|error| format!("cannot unmount CSI volume {handle:?}: {error}")));
        }
        result
    }

    async fn undo(self, directory: PathBuf, record: Record) -> Result<(), String> {
        let (driver, handle) = (self.driver(&record.driver_name).await?, &record.volume_handle);
        driver.undo("/csi.v1.Node/NodeUnpublishVolume", handle, &directory.join(TARGET)).await?;
        let (root, own, copy) = (self.0.root.clone(), directory.clone(), record.clone());
        let is_shared = blocking(move || {
            records::remove_mount_point(&own.join(TARGET))?;
            Ok(copy.shared_directory(&root).is_some() && records::is_shared(&root, &own, &copy)?)
        });
        let is_last = !is_shared.await?;
        if let Some(shared) = record.shared_directory(&self.0.root).filter(|_| is_last) {
            if driver.can(STAGE_UNSTAGE_VOLUME) {
                driver.undo("/csi.v1.Node/NodeUnstageVolume", handle, &shared.join(STAGING)).await?;
            }
            blocking(move || {
                records::remove_mount_point(&shared.join(STAGING)).and_then(|()| records::remove(&shared))
            })
            .await?;
            self.0.released.notify_one();
        }
        blocking(move || records::remove(&directory)).await
    }

    pub(crate) async fn lock(&self, record: &Record) -> Turn {
        let lock = {
            let mut volumes = self.0.volumes.lock();
            volumes.retain(|_, lock| lock.strong_count() > 0);
            let slot = volumes.entry(record.unique_name()).or_default();
            let lock = Weak::upgrade(slot).unwrap_or_else(|| Arc::new(Mutex::new(())));
            *slot = Arc::downgrade(&lock);
            lock
        };
        Arc::new(lock.lock_owned().await)
    }

    pub(crate) async fn driver(&self, name: &str) -> Result<Arc<Driver>, String> {
        let mut drivers = self.0.drivers.subscribe();
        let registered =
            async { drivers.wait_for(|drivers| drivers.contains_key(name)).await.ok()?.get(name).cloned() };
        let found = tokio::time::timeout(DRIVER_WAIT, registered).await.ok().flatten();
        found.ok_or_else(|| format!("driver name {name} not found in the list of registered CSI drivers"))
    }

    pub(crate) async fn secret(&self, name: Option<&SecretName>) -> Result<Strings, String> {
        let Some((namespace, name)) = name else { return Ok(Strings::new()) };
        let fail = |cause: &str| format!("cannot use secret {namespace}/{name}: {cause}");
        let secret = Api::<Secret>::new(&self.0.client).within(namespace).get(name).await;
        let secret = secret.map_err(|error| fail(&chain(&error)))?.ok_or_else(|| fail("it does not exist"))?;
        let entries = secret.data().iter().map(|(key, value)| match String::from_utf8(value) {
            Ok(value) => Ok((key.to_owned(), value)),
            Err(_) => Err(fail(&format!("{key} is not UTF-8"))),
        });
        entries.collect()
    }

    /// Waits until a volume is attached, and returns what the attacher has to tell the driver.
    async fn attachment(&self, record: &Record) -> Result<Strings, String> {
        let name = record.unique_name();
        let is_attached = |node: &Node| node.status().volumes_attached().iter().any(|each| each.name() == name);
        let pending =
            || format!("the volume is not attached to this node yet; see VolumeAttachment {}", record.attachment);
        let mut nodes = self.0.node.clone();
        let wait = async {
            // Only a Node that has the volume in use counts; the watch may be behind.
            while !is_attached(&node::report_in_use(&self.0).await?) {
                nodes.changed().await.map_err(|_| pending())?;
            }
            Ok::<_, String>(())
        };
        tokio::time::timeout(ATTACH_WAIT, wait).await.map_err(|_| pending())??;
        let found = Api::<VolumeAttachment>::new(&self.0.client).get(&record.attachment).await;
        let found = found.map_err(|error| chain(&error))?.filter(|it| it.status().attached() && !it.is_terminating());
        Ok(strings(found.ok_or_else(pending)?.status().attachment_metadata().iter()))
    }
}
