//! The records of a history.

use serde::{Deserialize, Serialize};

use crate::api::{Request, Response, Scope, Watch};
use crate::is_default;
use crate::object::{Item, Key, Object};

/// One line of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Nanoseconds since the start of the run.
    pub at: u64,
    /// What happened.
    pub event: Event,
}

/// What a record reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// A phase begins.
    Phase(Phase),
    /// A change in the store.
    Store(Box<Change>),
    /// The store was restored from a backup.
    Restore(Restore),
    /// An API request.
    Request(Box<Request>),
    /// The response to an API request.
    Response(Box<Response>),
    /// A step of a watch stream.
    Watch(Watch),
    /// A step of an informer under test.
    Informer(Informer),
    /// A step of an elector under test.
    Elector(Elector),
    /// A step in the life of a process or in-process client.
    Process(Process),
    /// A sample of a process's memory.
    Memory(Memory),
    /// A container or sandbox starts or stops.
    Container(Box<Container>),
    /// A step of a fault.
    Fault(Fault),
    /// Something went wrong in the harness. It makes the run inconclusive.
    Doubt(String),
    /// The workload found that something it is promised does not hold. It is a violation.
    Failure(String),
}

macro_rules! into_event {
    ($($variant:ident($type:ty)),*) => {$(
        impl From<$type> for Event {
            fn from(value: $type) -> Event {
                Event::$variant(value.into())
            }
        }
    )*};
}

into_event!(Phase(Phase), Store(Change), Restore(Restore), Request(Request), Response(Response), Watch(Watch));
into_event!(Informer(Informer), Elector(Elector), Process(Process), Memory(Memory), Container(Container), Fault(Fault));

/// The phases of a run, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The cluster starts. Liveness is not checked.
    #[default]
    Setup,
    /// Workloads and faults run.
    Faults,
    /// All faults are healed, and the workloads finish.
    Healed,
    /// The cluster has converged, or its time for that is over. The end state is the store's at this record. Liveness is
    /// not checked from here on, so processes may be stopped.
    Final,
    /// The last record. The store's changes must be complete up to here. Without it the run is inconclusive.
    End,
}

/// A change of one object, recorded when the observer's watch of the store delivers it.
///
/// Changes are recorded in revision order and without gaps, from an empty store. The history of a cluster that already runs
/// starts with the last change of each object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Change {
    /// The store's revision, which is the object's resource version.
    pub revision: u64,
    /// Whether the object was removed.
    #[serde(skip_serializing_if = "is_default")]
    pub deleted: bool,
    /// The new state. Of a removed object only the key is needed.
    pub object: Object,
}

/// A restore, which starts a new epoch of revisions.
///
/// Recorded while the store is down: after the last change of the old store and before the first of the new one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restore {
    /// The revision of the backup. Later changes are undone.
    pub revision: u64,
    /// The revision at which the restored store starts: higher than `revision` if it was bumped.
    pub resumes_at: u64,
}

/// A step of an informer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Informer {
    /// From [`crate::Recorder::next_id`]. A restarted informer gets a new one.
    pub id: u64,
    /// What happened.
    pub step: InformerStep,
}

/// What an informer does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InformerStep {
    /// It starts with an empty cache.
    Start {
        /// The client whose requests feed it.
        client: String,
        /// What it selects.
        scope: Box<Scope>,
    },
    /// The handler is called for a new object.
    Add(Item),
    /// The handler is called with the new state of an object.
    Update(Item),
    /// The handler is called with the last known state of a deleted object.
    Delete(Item),
    /// It reports for the first time that it has synced. The items are its cache, read at one instant after that.
    Synced(Vec<Item>),
    /// Its cache at one instant.
    Snapshot(Vec<Item>),
    /// It is stopped.
    Stop,
}

/// A step of an elector, as it sees itself. Terms are also derived from the Lease, so components need not report these.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Elector {
    /// The process, which has an [`Election`].
    pub client: String,
    /// What happened.
    pub step: ElectorStep,
}

/// What an elector reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ElectorStep {
    /// It begins to lead.
    Acquired {
        /// Its holder identity.
        identity: String,
        /// The Lease's transitions.
        epoch: i64,
    },
    /// It has noticed that its term is over.
    Lost,
    /// It has stopped its work and is about to release the Lease.
    Releasing,
}

/// A step in the life of a process. In-process clients are recorded as processes too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// Its name. A node agent has the name of its node.
    pub name: String,
    /// What happened.
    pub step: ProcessStep,
}

/// What happens to a process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProcessStep {
    /// It is about to be started or restarted.
    Start(Box<ProcessInfo>),
    /// It is about to be killed.
    Kill,
    /// It is about to be paused.
    Pause,
    /// It has been resumed.
    Resume,
    /// It is about to be asked to stop cleanly.
    Terminate,
    /// It has exited.
    Exit {
        /// Its exit status, or `None` after a signal.
        code: Option<i32>,
        /// The line of its log that reports a panic, if any.
        panic: Option<String>,
    },
}

/// Describes a process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessInfo {
    /// What it does.
    pub role: Role,
    /// Whether it is not Fairlead's. Rules that only Fairlead promises are not applied to it.
    #[serde(skip_serializing_if = "is_default")]
    pub foreign: bool,
    /// The election that it takes part in. All its writes, except to Leases and Events, are then a leader's.
    #[serde(skip_serializing_if = "is_default")]
    pub election: Option<Election>,
}

/// What a process does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// A member of the store.
    Store,
    /// An apiserver.
    Apiserver,
    /// A controller manager or an operator.
    Controller,
    /// A scheduler.
    Scheduler,
    /// A node agent.
    Node,
    /// An elector under test.
    Elector,
    /// A client that runs informers under test.
    Informer,
    /// A client that sends valid requests without long pauses, and must keep succeeding unless a fault affects it.
    Probe,
    /// Any other client: it acts as a user does.
    #[default]
    Workload,
}

/// The settings of a candidate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Election {
    /// The Lease.
    pub lease: Key,
    /// How long others wait after the last renewal they saw.
    pub lease_duration_ms: u64,
    /// How long the leader acts after its last renewal.
    pub renew_deadline_ms: u64,
    /// The time between attempts.
    pub retry_period_ms: u64,
}

/// The resident memory of a process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// The process.
    pub name: String,
    /// Its resident set size.
    pub bytes: u64,
}

/// Ends the text of an [`Event::Failure`] about the end state that no slow machine can explain.
pub const IRREVERSIBLE: &str = "; waiting cannot repair that";

/// The value of [`Container::name`] for a pod's sandbox.
pub const SANDBOX: &str = "";

/// A start or stop in a node's container runtime.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Container {
    /// The node.
    pub node: String,
    /// The pod's key.
    pub pod: Key,
    /// The pod's UID.
    pub uid: String,
    /// The container's name, or [`SANDBOX`].
    pub name: String,
    /// The attempt in the CRI metadata, which is the restart count.
    #[serde(skip_serializing_if = "is_default")]
    pub attempt: u32,
    /// What happened.
    pub step: ContainerStep,
}

/// What happens to a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContainerStep {
    /// It runs.
    #[default]
    Start,
    /// It has exited or was stopped. Repeated stops are ignored.
    Stop,
    /// The runtime has forgotten it because of a fault, so it may be started again with the same attempt.
    Lost,
}

/// A step of a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// From [`crate::Recorder::next_id`].
    pub id: u64,
    /// What happened.
    pub step: FaultStep,
}

/// The life of a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultStep {
    /// It is about to be injected.
    Start {
        /// A short name, such as `withhold-events`.
        kind: String,
        /// The processes that it is applied to.
        targets: Vec<String>,
        /// Who may suffer from it.
        impact: Impact,
    },
    /// Evidence that it had an effect, such as `withheld 12 events`. It may come after `Healed`.
    Witness(String),
    /// It has been healed.
    Healed,
}

/// Who may suffer from a fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Impact {
    /// Every client, as when the store loses its leader or quorum.
    #[default]
    Cluster,
    /// Only its targets, and the clients of a targeted apiserver. All other probes must keep making progress.
    Targets,
}
