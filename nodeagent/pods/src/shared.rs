//! The state that the manager's tasks share.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use fairlead_cause::Cause;
use fairlead_client::cache::InformerOptions;
use fairlead_client::clock::Clock;
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::rest::Client;
use fairlead_client::typed::{Api, Cached, Informer};
use fairlead_cri::Runtime;
use fairlead_csi::VolumeStats;
use fairlead_sync::Mutex;
use fairlead_typed::core_v1::{Node, Pod, PodStatus, Service};
use fairlead_volume::{MountedVolumes, Plugins, SourceCache};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;

use crate::devices::Devices;
use crate::metrics::Probes;
use crate::pull_records::PullRecords;
use crate::settings::{Dependencies, Settings};

/// The annotation that says where a pod comes from: `file` or `api`.
pub(crate) const SOURCE: &str = "kubernetes.io/config.source";

const PARALLEL_PULLS: usize = 5;

/// A duration from a count of seconds in an object, small enough to add to any time.
pub(crate) fn seconds(count: i64) -> Duration {
    Duration::from_secs(count.clamp(0, i64::from(u32::MAX)).unsigned_abs())
}

/// Doubles from `first` with each failure, up to `most`.
pub(crate) fn back_off(first: Duration, failures: u32, most: Duration) -> Duration {
    first.saturating_mul(1 << failures.min(20)).min(most)
}

/// Why a pod fails although its containers may not have.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Verdict {
    pub(crate) reason: String,
    pub(crate) message: String,
    /// Shortens the pod's grace period.
    pub(crate) grace: Option<Duration>,
    pub(crate) is_disruption: bool,
}

impl Verdict {
    pub(crate) fn new(reason: &str, message: impl Into<String>) -> Verdict {
        Verdict { reason: reason.into(), message: message.into(), grace: None, is_disruption: false }
    }
}

/// What a worker is asked for.
#[derive(Clone, Debug)]
pub(crate) struct Desired {
    pub(crate) pod: Cached<Pod>,
    /// The mirror of a static pod.
    pub(crate) mirror: Option<Cached<Pod>>,
    /// The pod's source no longer has it.
    pub(crate) is_removed: bool,
    pub(crate) eviction: Option<Verdict>,
}

/// How far a pod has come. It only moves forward.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    #[default]
    New,
    /// It holds its share of the node.
    Admitted,
    /// Nothing of it runs or will run.
    Stopped,
    /// Nothing of it is left on the node.
    Cleaned,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ContainerView {
    pub(crate) name: String,
    pub(crate) id: String,
    pub(crate) is_running: bool,
    pub(crate) log: PathBuf,
    pub(crate) previous_log: Option<PathBuf>,
}

/// What a worker has found.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct View {
    pub(crate) stage: Stage,
    /// It has only the conditions that the node owns.
    pub(crate) status: Option<Arc<PodStatus>>,
    /// Work is in flight that will change the status again.
    pub(crate) is_busy: bool,
    pub(crate) containers: Vec<Arc<ContainerView>>,
    /// Set while all its volumes are mounted.
    pub(crate) volumes: Option<Arc<MountedVolumes>>,
}

/// One pod's channel to and from its worker.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) uid: String,
    pub(crate) is_static: bool,
    /// Rises with each new slot. It is the order in which pods get their share of the node.
    pub(crate) arrival: u64,
    pub(crate) desired: watch::Sender<Desired>,
    pub(crate) view: watch::Sender<View>,
    /// The runtime's state or a probe's result may have changed.
    pub(crate) wake: Notify,
    /// The pod with the resources that the node has granted it.
    pub(crate) allocated: Mutex<Cached<Pod>>,
    /// The claim's name and its last measurement, by volume.
    pub(crate) claims: Mutex<BTreeMap<String, (String, VolumeStats)>>,
    /// The change of the pod that is being carried out, and the steps so far.
    pub(crate) cause: Cause,
    /// Held while the request that deletes the pod is in flight.
    pub(crate) deletion: tokio::sync::Mutex<()>,
}

impl Slot {
    pub(crate) fn pod(&self) -> Cached<Pod> {
        self.desired.borrow().pod.clone()
    }

    pub(crate) fn allocated(&self) -> Cached<Pod> {
        self.allocated.lock().clone()
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.desired.borrow().is_removed
    }

    pub(crate) fn stage(&self) -> Stage {
        self.view.borrow().stage
    }

    pub(crate) fn advance(&self, stage: Stage) {
        self.view.send_modify(|view| view.stage = view.stage.max(stage));
    }

    pub(crate) async fn reached(&self, stage: Stage) {
        // The sender is in `self`, so the channel stays open.
        let _ = self.view.subscribe().wait_for(|view| view.stage >= stage).await;
    }

    /// Fails the pod, and waits until its containers have stopped.
    pub(crate) async fn evict(&self, verdict: Verdict) {
        self.desired.send_modify(|desired| {
            let first = desired.eviction.get_or_insert_with(|| verdict.clone());
            first.grace = first.grace.into_iter().chain(verdict.grace).min();
        });
        self.reached(Stage::Stopped).await;
    }
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) settings: Settings,
    pub(crate) client: Client,
    pub(crate) clock: Clock,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) node: watch::Receiver<Option<Arc<Node>>>,
    recorder: Recorder,
    pub(crate) sources: SourceCache,
    pub(crate) log_collector: OnceLock<Box<dyn crate::LogCollector>>,
    /// Permits that the nodes of one agent share; unset for a single node.
    pub(crate) status_writes: OnceLock<Arc<Semaphore>>,
    /// `None` on a fake node.
    pub(crate) plugins: Option<Plugins>,
    /// `None` on a fake node.
    pub(crate) devices: Option<Devices>,
    pub(crate) probes: OnceLock<Probes>,
    pub(crate) is_shutting_down: watch::Sender<bool>,
    pub(crate) services: Option<Informer<Service>>,
    pub(crate) slots: Mutex<BTreeMap<String, Arc<Slot>>>,
    /// The static pods that the runtime had when the agent started, by namespace and name. Set once each has a worker.
    pub(crate) inherited_static_pods: OnceLock<Vec<(String, String, Arc<Slot>)>>,
    pub(crate) runtime_name: OnceLock<String>,
    pub(crate) last_relist: Mutex<Option<Instant>>,
    /// The node's pressure conditions that hold.
    pub(crate) pressure: Mutex<Vec<&'static str>>,
    /// Held while a pod is admitted, so that two cannot take the same share.
    pub(crate) admitting: tokio::sync::Mutex<()>,
    /// Held from choosing a range of user IDs until a sandbox has it.
    pub(crate) mapping_users: tokio::sync::Mutex<()>,
    pub(crate) pulls: Semaphore,
    pub(crate) pull_records: PullRecords,
    pub(crate) pod_added: Notify,
}

impl Shared {
    pub(crate) fn new(
        settings: Settings,
        Dependencies { client, recorder, clock, runtime, node }: Dependencies,
    ) -> Shared {
        let watches_services = !settings.fake && !settings.standalone;
        Shared {
            services: watches_services.then(|| Informer::new(&Api::new(&client), InformerOptions::default())),
            sources: SourceCache::new(client.clone()),
            plugins: (!settings.fake).then(|| Plugins::new(settings.root_dir.clone(), client.clone(), node.clone())),
            devices: (!settings.fake).then(|| Devices::load(&settings.root_dir)),
            probes: OnceLock::new(),
            log_collector: OnceLock::new(),
            status_writes: OnceLock::new(),
            is_shutting_down: watch::Sender::new(false),
            pull_records: PullRecords::new(&settings, runtime.clone()),
            settings,
            client,
            clock,
            runtime,
            node,
            recorder,
            slots: Mutex::default(),
            inherited_static_pods: OnceLock::new(),
            runtime_name: OnceLock::new(),
            last_relist: Mutex::default(),
            pressure: Mutex::default(),
            admitting: tokio::sync::Mutex::default(),
            mapping_users: tokio::sync::Mutex::default(),
            pulls: Semaphore::new(PARALLEL_PULLS),
            pod_added: Notify::new(),
        }
    }

    pub(crate) fn node(&self) -> Option<Arc<Node>> {
        self.node.borrow().clone()
    }

    /// Waits for the first Node. Until then the client may have no credentials, and a watch would only back off.
    pub(crate) async fn registered(&self) {
        if self.node.clone().wait_for(Option::is_some).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    pub(crate) fn slots(&self) -> Vec<Arc<Slot>> {
        self.slots.lock().values().cloned().collect()
    }

    pub(crate) fn slot(&self, uid: &str) -> Option<Arc<Slot>> {
        self.slots.lock().get(uid).cloned()
    }

    pub(crate) fn wake(&self, uid: &str) {
        if let Some(slot) = self.slot(uid) {
            slot.wake.notify_one();
        }
    }

    /// A pod's directory; a fake node has none.
    pub(crate) fn directory(&self, uid: &str) -> Option<PathBuf> {
        (!self.settings.fake).then(|| self.settings.pod_directory(uid))
    }

    pub(crate) fn note(&self, pod: &Pod, reason: &'static str, message: impl Into<String>) {
        self.record(pod, Severity::Normal, reason, message.into());
    }

    pub(crate) fn warn(&self, pod: &Pod, reason: &'static str, message: impl Into<String>) {
        self.record(pod, Severity::Warning, reason, message.into());
    }

    fn record(&self, pod: &Pod, severity: Severity, reason: &'static str, message: String) {
        tracing::debug!(namespace = pod.namespace(), pod = pod.name(), reason, message);
        if !self.settings.standalone && !is_orphan(pod) {
            self.recorder.record(&**pod, severity, reason, message);
        }
    }
}

/// Whether a pod is known only from what it left on the node.
pub(crate) fn is_orphan(pod: &Pod) -> bool {
    pod.name().is_empty()
}
