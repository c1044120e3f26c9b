//! The public face of the pod manager.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fairlead_cri::{Labels, label, v1};
use fairlead_csi::VolumeStats;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Pod, PodStatus};
use fairlead_volume::{Usage, blocking, directory_usage, plugin_name, volume_usage};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::settings::{Dependencies, Settings};
use crate::shared::{ContainerView, SOURCE, Shared, Slot, Stage, Verdict, is_orphan};
use crate::{dispatch, files, range, relist};

const RELIST_AGE_MAX: Duration = Duration::from_secs(180);
/// More than the apiserver executes at once, and fewer than the 250 streams of a connection.
pub(crate) const SHARED_STATUS_WRITES_MAX: usize = 128;

/// The disk space that a pod uses outside of its containers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskUsage {
    /// By volume, without hostPath and persistent ones.
    pub volumes: BTreeMap<String, Usage>,
    /// By container.
    pub logs: BTreeMap<String, Usage>,
}

/// Runs the pods of one node; cheap to clone. Wherever it takes a UID, that of a mirror pod stands for its static pod.
#[derive(Clone, Debug)]
pub struct PodManager(pub(crate) Arc<Shared>);

fn with_local_status(slot: &Slot) -> Option<Arc<Pod>> {
    let mut pod = crate::resize::sized_as(&slot.pod(), &slot.allocated()).to_mut();
    if let Some(status) = slot.view.borrow().status.as_deref() {
        pod.set_status(PodStatus::clone(status));
    }
    // Eviction spares static pods, so a pod must not claim its own source.
    pod.meta_mut().annotations_mut().insert(SOURCE, if slot.is_static { "file" } else { "api" });
    (!is_orphan(&pod)).then(|| Arc::new(pod))
}

impl PodManager {
    /// A manager that does nothing until it runs.
    pub fn new(settings: Settings, dependencies: Dependencies) -> PodManager {
        PodManager(Arc::new(Shared::new(settings, dependencies)))
    }

    /// Sets what collects containers' logs, before the manager runs. Later calls have no effect.
    pub fn collect_logs_with(&self, collector: Box<dyn crate::LogCollector>) {
        self.0.log_collector.get_or_init(|| collector);
    }

    /// Limits the status writes that several nodes on one client have in flight together. The others wait before their status is
    /// read: under overload a pod then writes only its latest one, and its request does not time out in the client's queue.
    pub fn limit_status_writes(managers: &[PodManager]) {
        let permits = Arc::new(Semaphore::new(SHARED_STATUS_WRITES_MAX));
        for manager in managers.iter().filter(|_| managers.len() > 1) {
            manager.0.status_writes.get_or_init(|| Arc::clone(&permits));
        }
    }

    /// Runs pods until `shutdown`, and leaves their containers running. A manager runs once.
    #[fairlead_task::compiled_once]
    pub async fn run(&self, shutdown: CancellationToken) {
        let shared = &self.0;
        let (found, listed) = watch::channel(None);
        let services = async {
            if let Some(services) = &shared.services {
                shared.registered().await;
                services.run(shutdown.clone()).await;
            }
        };
        let plugins = async {
            if let Some((plugins, devices)) = shared.plugins.as_ref().zip(shared.devices.as_ref()) {
                tokio::join!(plugins.run(), Box::pin(devices.run()));
            }
        };
        let all = async {
            tokio::join!(
                services,
                plugins,
                range::wake_on_changes(shared),
                Box::pin(crate::token_key::follow(shared)),
                relist::run(shared, found),
                dispatch::run(shared, listed),
                files::maintain_logs(shared)
            )
        };
        shutdown.run_until_cancelled(Box::pin(all)).await;
    }

    fn slot(&self, uid: &str) -> Option<Arc<Slot>> {
        let mirrors =
            |slot: &Arc<Slot>| slot.desired.borrow().mirror.as_ref().is_some_and(|mirror| mirror.uid() == uid);
        self.0.slot(uid).or_else(|| self.0.slots().into_iter().find(mirrors))
    }

    fn container(&self, uid: &str, name: &str) -> Option<ContainerView> {
        self.slot(uid)?
            .view
            .borrow()
            .containers
            .iter()
            .find(|view| view.name == name)
            .map(|view| ContainerView::clone(view))
    }

    /// The node's pods with their latest local statuses. Finished and static pods are included, mirror pods are not.
    pub fn pods(&self) -> Vec<Arc<Pod>> {
        self.0.slots().iter().filter_map(|slot| with_local_status(slot)).collect()
    }

    /// The pod of a name; the newer one while an older one is still being removed.
    pub fn pod(&self, namespace: &str, name: &str) -> Option<Arc<Pod>> {
        let mut slots = self.0.slots();
        slots.retain(|slot| (slot.pod().namespace(), slot.pod().name()) == (namespace, name));
        with_local_status(slots.iter().min_by_key(|slot| slot.is_removed())?)
    }

    /// The runtime's ID of a container's latest instance.
    pub fn container_id(&self, uid: &str, container: &str) -> Option<String> {
        self.container(uid, container).map(|view| view.id)
    }

    /// The log file of a container's latest instance, or of the one that its `lastState` describes.
    pub fn log_path(&self, uid: &str, container: &str, previous: bool) -> Option<PathBuf> {
        self.container(uid, container).and_then(|view| if previous { view.previous_log } else { Some(view.log) })
    }

    /// Fails a pod as `Evicted`, and returns once its containers have stopped. False if there is no such pod.
    pub async fn evict(&self, uid: &str, message: &str, grace: Duration) -> bool {
        self.fail(uid, message, grace, true).await
    }

    /// Like [`PodManager::evict`], for a pod that exceeded its own limit: it gets no `DisruptionTarget` condition.
    pub async fn evict_over_limit(&self, uid: &str, message: &str, grace: Duration) -> bool {
        self.fail(uid, message, grace, false).await
    }

    async fn fail(&self, uid: &str, message: &str, grace: Duration, is_disruption: bool) -> bool {
        let Some(slot) = self.slot(uid) else { return false };
        slot.evict(Verdict { grace: Some(grace), is_disruption, ..Verdict::new("Evicted", message) }).await;
        true
    }

    /// Measures a pod's volumes and logs.
    pub async fn disk_usage(&self, uid: &str) -> DiskUsage {
        let Some(slot) = self.slot(uid) else { return DiskUsage::default() };
        let Some(directory) = self.0.directory(&slot.uid) else { return DiskUsage::default() };
        let logs = self.0.settings.pod_log_directory(&slot.pod());
        let measure = move || {
            let logs = files::entries(&logs).into_iter().map(|(name, path)| (name, directory_usage(&path))).collect();
            Ok(DiskUsage { volumes: volume_usage(&directory), logs })
        };
        blocking(measure).await.unwrap_or_default()
    }

    /// A running pod's claims with their last measurements, by the names of its volumes.
    pub fn claim_usage(&self, uid: &str) -> BTreeMap<String, (String, VolumeStats)> {
        self.slot(uid)
            .filter(|slot| slot.stage() < Stage::Stopped)
            .map(|slot| slot.claims.lock().clone())
            .unwrap_or_default()
    }

    /// The numbers of desired and of mounted volumes, by plugin.
    pub fn volume_counts(&self) -> BTreeMap<String, [u64; 2]> {
        let mut counts = BTreeMap::<String, [u64; 2]>::new();
        for slot in self.0.slots().iter().filter(|slot| slot.stage() == Stage::Admitted) {
            let (pod, all) = (slot.pod(), slot.view.borrow().volumes.clone());
            for volume in pod.spec().volumes() {
                let mounted = all.as_ref().and_then(|all| all.get(volume.name()));
                let [desired, actual] = counts.entry(plugin_name(volume, mounted)).or_default();
                *desired += u64::from(all.is_none() || mounted.is_some());
                *actual += u64::from(mounted.is_some());
            }
        }
        counts
    }

    /// The numbers of all and of healthy devices, by the resources of device plugins.
    pub fn device_counts(&self) -> BTreeMap<String, [u64; 2]> {
        self.0.devices.as_ref().map(crate::devices::Devices::counts).unwrap_or_default()
    }

    /// The results of probes, in Prometheus' text format.
    pub fn probe_metrics(&self) -> String {
        self.0.probes.get().map(crate::metrics::Probes::text).unwrap_or_default()
    }

    /// Frees disk space by removing exited containers with their logs: all of a finished pod, and all but the latest instances
    /// of other pods.
    pub async fn remove_dead_containers(&self) {
        let Ok(all) = self.0.runtime.list_containers(&Labels::new()).await else { return };
        for container in all.iter().filter(|each| each.state() == v1::ContainerState::ContainerExited) {
            let read = |key: &str| container.labels.get(key).map_or("", String::as_str);
            let (Some(slot), name) = (self.0.slot(read(label::POD_UID)), read(label::CONTAINER_NAME)) else { continue };
            let latest = self.container_id(&slot.uid, name);
            let latest = all.iter().find(|each| Some(&each.id) == latest.as_ref());
            // Until the API has the final phase, only its containers keep a pod from running again.
            let is_finished = slot.stage() >= Stage::Stopped && slot.pod().is_finished();
            if !is_finished && latest.is_none_or(|latest| latest.created_at <= container.created_at) {
                continue;
            }
            if let Err(error) = self.0.runtime.remove_container(&container.id).await {
                tracing::warn!(container = container.id, %error, "cannot remove an exited container");
            } else if let (Some(directory), Some(metadata)) = (self.0.directory(&slot.uid), &container.metadata) {
                let log = self.0.settings.pod_log_directory(&slot.pod()).join(files::log_name(name, metadata.attempt));
                self.0.drain_log(&log).await;
                files::remove_instance(&log, &files::message_path(&directory, name, metadata.attempt));
            }
        }
    }

    /// Sets the node's pressure conditions, under which new pods are rejected.
    pub fn set_pressure(&self, memory: bool, disk: bool, pid: bool) {
        let conditions = [(memory, "MemoryPressure"), (disk, "DiskPressure"), (pid, "PIDPressure")];
        *self.0.pressure.lock() = conditions.into_iter().filter_map(|(holds, name)| holds.then_some(name)).collect();
    }

    /// Whether the runtime's containers were listed in the last three minutes.
    ///
    /// # Errors
    /// The message for the Node's `Ready` condition.
    pub fn health(&self) -> Result<(), String> {
        let age = self.0.last_relist.lock().map(|at| at.elapsed());
        match age {
            None => Err("PLEG is not healthy: pleg has yet to be successful".into()),
            Some(age) if age > RELIST_AGE_MAX => {
                Err(format!("PLEG is not healthy: pleg was last seen active {}s ago; threshold is 3m0s", age.as_secs()))
            }
            Some(_) => Ok(()),
        }
    }
}
