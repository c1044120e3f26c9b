//! The worker of one pod. It observes the runtime, plans, begins what is due and publishes the status, again after every
//! change. Slow operations are tasks, so a pull or a hook delays neither the status nor a deletion.

mod ending;
mod observe;
mod resize;
mod running;
mod start;
mod stop;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use fairlead_client::typed::Cached;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, Pod, PodStatus};
use fairlead_volume::{MountedVolumes, PodVolumes, Sources};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use self::ending::Ending;
use self::resize::Resizing;
use self::start::{SandboxFailure, Waiting};
use crate::admission::Rejection;
use crate::files;
use crate::metrics::WORKERS;
use crate::observed::Observed;
use crate::plan::Start;
use crate::probe::Prober;
use crate::shared::{Desired, Shared, Slot, Stage, back_off};

const RUNTIME_RETRY_MAX: Duration = Duration::from_secs(5);

/// The result of a task.
enum Done {
    Volumes { mounted: Option<Arc<MountedVolumes>>, failures: Vec<String>, refresh_at: Option<Instant> },
    Sandbox(Result<(), SandboxFailure>),
    Start(Start, Result<(), Waiting>),
    Stop(Vec<String>),
}

/// When something that has failed is tried again.
#[derive(Clone, Copy, Default)]
struct Retry {
    failures: u32,
    at: Option<Instant>,
}

impl Retry {
    fn failed(&mut self, first: Duration, most: Duration) {
        self.at = Some(Instant::now() + back_off(first, self.failures, most));
        self.failures = self.failures.saturating_add(1);
    }
}

/// Why a container's last start failed.
struct Failure {
    waiting: Waiting,
    image: String,
    at: Instant,
    retry: Retry,
}

/// The one start that is in flight.
enum Starting {
    Sandbox,
    Container(Start),
}

struct Volumes {
    state: Arc<Mutex<PodVolumes>>,
    write_lock: Arc<Mutex<()>>,
    mounted: Option<Arc<MountedVolumes>>,
    is_syncing: bool,
    is_stale: bool,
    retry: Retry,
}

struct Worker {
    shared: Arc<Shared>,
    slot: Arc<Slot>,
    /// The desired pod, with the resources that the node has granted it.
    pod: Cached<Pod>,
    /// Why the desired resources are not granted.
    pending_resize: Option<Rejection>,
    resizing: Option<Resizing>,
    /// When a pod that has yet to run was first seen.
    seen: Option<Instant>,
    status: Arc<PodStatus>,
    /// The Node that `status` was computed with. `None` if any other input may have changed since.
    status_node: Option<Weak<Node>>,
    /// The runtime's state as it was read.
    read: Observed,
    /// The same with what the worker knows besides.
    observed: Observed,
    sources: Sources,
    volumes: Volumes,
    tasks: JoinSet<Done>,
    starting: Option<Starting>,
    sandbox_retry: Retry,
    failures: HashMap<String, Failure>,
    waiting: BTreeMap<String, Waiting>,
    /// By container ID, as are the next three.
    probers: HashMap<String, Prober>,
    stopping: HashSet<String>,
    replaced: HashSet<String>,
    in_back_off: HashSet<String>,
    ending: Option<Ending>,
    ending_began: CancellationToken,
    /// When to look again although nothing has changed.
    alarm: Option<Instant>,
}

/// Returns once the pod is gone from its source and from the node.
pub(crate) async fn run(shared: Arc<Shared>, slot: Arc<Slot>) {
    let mut desired = slot.desired.subscribe();
    let mut worker = Worker::new(shared, slot);
    let mut retry = Retry::default();
    loop {
        let wanted = desired.borrow_and_update().clone();
        worker.alarm = None;
        // Boxed, so that an idle worker does not hold its state.
        match Box::pin(worker.step(&wanted)).await {
            Ok(()) => retry = Retry::default(),
            Err(error) => {
                tracing::warn!(namespace = worker.pod.namespace(), pod = worker.pod.name(), error, "cannot sync a pod");
                retry.failed(Duration::from_millis(100), RUNTIME_RETRY_MAX);
                worker.alarm = retry.at;
            }
        }
        if wanted.is_removed && worker.slot.stage() == Stage::Cleaned {
            // The deletion's event can overtake its response. If the request were cancelled, the apiserver's change journal
            // would not learn its outcome.
            drop(worker.slot.deletion.lock().await);
            return;
        }
        worker.wait(&mut desired).await;
    }
}

impl Worker {
    fn new(shared: Arc<Shared>, slot: Arc<Slot>) -> Worker {
        let (pod, directory) = (slot.allocated(), shared.directory(&slot.uid));
        let sources = shared.sources.for_pod(pod.namespace());
        let saved = directory.as_deref().filter(|_| slot.is_static).and_then(files::load_status);
        if saved.is_some() {
            slot.advance(Stage::Admitted);
        }
        let volumes = PodVolumes::new(directory, sources.clone()).with_plugins(shared.plugins.clone());
        let (write_lock, state) = (volumes.write_lock(), Arc::new(Mutex::new(volumes)));
        Worker {
            seen: (slot.stage() == Stage::New).then(Instant::now),
            status: Arc::new(saved.unwrap_or_else(|| pod.status().clone())),
            volumes: Volumes {
                state,
                write_lock,
                mounted: None,
                is_syncing: false,
                is_stale: true,
                retry: Retry::default(),
            },
            shared,
            slot,
            pod,
            sources,
            status_node: None,
            pending_resize: None,
            resizing: None,
            read: Observed::default(),
            observed: Observed::default(),
            tasks: JoinSet::new(),
            starting: None,
            sandbox_retry: Retry::default(),
            failures: HashMap::new(),
            waiting: BTreeMap::new(),
            probers: HashMap::new(),
            stopping: HashSet::new(),
            replaced: HashSet::new(),
            in_back_off: HashSet::new(),
            ending: None,
            ending_began: CancellationToken::new(),
            alarm: None,
        }
    }

    /// Whether a time has come; if not, the worker wakes then.
    fn is_due(&mut self, at: Option<Instant>) -> bool {
        let Some(at) = at.filter(|at| *at > Instant::now()) else { return true };
        self.alarm = Some(self.alarm.map_or(at, |alarm| alarm.min(at)));
        false
    }

    /// Takes the latest pod. Once admitted, it keeps its resources until a resize is granted.
    fn accept(&mut self, pod: &Cached<Pod>) {
        let (old, new) = (self.pod.meta(), pod.meta());
        self.volumes.is_stale |= old.labels() != new.labels()
            || old.annotations() != new.annotations()
            || self.pod.generation() != pod.generation();
        if self.pod.generation() != pod.generation() || self.pod.spec() != pod.spec() {
            self.status_node = None;
        }
        self.pod = if self.slot.stage() == Stage::New { pod.clone() } else { crate::resize::sized_as(pod, &self.pod) };
        *self.slot.allocated.lock() = self.pod.clone();
    }

    async fn step(&mut self, desired: &Desired) -> Result<(), String> {
        if self.slot.stage() == Stage::Cleaned {
            return Ok(());
        }
        let operation = if self.slot.stage() == Stage::New { "create" } else { "sync" };
        let _timer = WORKERS.step_duration.with_label_values(&[operation]).start_timer();
        self.accept(&desired.pod);
        self.observe().await?;
        self.end_if_asked(desired);
        if self.ending.is_none() && self.slot.stage() == Stage::New && !self.admit().await {
            return Ok(());
        }
        if self.ending.is_none() {
            self.resize(&desired.pod).await;
            self.keep_running().await;
        }
        let result = if self.ending.is_some() { self.finish(desired).await } else { Ok(()) };
        self.publish();
        result
    }

    async fn wait(&mut self, desired: &mut watch::Receiver<Desired>) {
        let mut node = self.shared.node.clone();
        let awaits_node = node.borrow_and_update().is_none() || self.status.host_ip().is_empty();
        tokio::select! {
            Some(done) = self.tasks.join_next() => match done {
                Ok(done) => self.complete(done),
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(_) => {}
            },
            _ = desired.changed() => {}
            () = self.slot.wake.notified() => {}
            () = self.sources.changed() => self.sources_changed(),
            Ok(()) = node.changed(), if awaits_node => {}
            () = sleep_until(self.alarm.unwrap_or_else(Instant::now)), if self.alarm.is_some() => {}
        }
    }
}
