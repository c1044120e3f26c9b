//! One member of the cluster, and what requests and probes have shown of its health.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use fairlead_stall::Stall;
use fairlead_task::SpawnBoxed as _;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::channel::Channel;
use super::cluster_check::Reported;
use super::replacement;
use super::transfer::Arrival;
use super::watch::Connections;

/// A quick member responds at least this often, if only to its probes.
const RECENT: Duration = Duration::from_millis(750);

/// How well a member serves, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    /// Nothing has failed since the last successful linearizable probe.
    Serving,
    /// It responds, but a request has failed or it has no leader.
    Failing,
    /// A probe got no response, and neither did any request.
    Unresponsive,
    /// It belongs to another cluster.
    Foreign,
}

#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) name: String,
    pub(crate) channel: Channel,
    /// When part of a large message last arrived.
    pub(crate) bulk: Arrival,
    /// A [`Health`].
    health: AtomicU8,
    /// Whether the last probe got no response in time.
    is_slow: AtomicBool,
    last_response: Mutex<Instant>,
    /// Runs from a failure, or a second of silence, until the next response.
    stall: Stall,
    /// The task that [replaces](replacement) the connection, started by the first suspicion and aborted on drop.
    replacing: OnceLock<JoinSet<()>>,
    /// How often it has done so.
    generation: watch::Sender<u64>,
    /// The generation in which the member has told its cluster, unless something has failed since.
    identified: Mutex<Option<u64>>,
    pub(super) watch_connections: Connections,
    cluster: Mutex<Option<Reported>>,
    /// Wakes the probe task when a request fails.
    failure: Notify,
    /// Signals changes of `health`; shared by all members of a client.
    changes: watch::Sender<()>,
}

impl Endpoint {
    pub(super) fn new(name: String, channel: Channel, changes: watch::Sender<()>) -> Self {
        let (health, last_response) = (AtomicU8::new(Health::Serving as u8), Mutex::new(Instant::now()));
        let (bulk, cluster, failure, stall, is_slow) = Default::default();
        let (replacing, generation, identified, watch_connections) = Default::default();
        Endpoint {
            name,
            channel,
            bulk,
            health,
            is_slow,
            last_response,
            stall,
            replacing,
            generation,
            identified,
            watch_connections,
            cluster,
            failure,
            changes,
        }
    }

    pub(super) fn health(&self) -> Health {
        [Health::Serving, Health::Failing, Health::Unresponsive, Health::Foreign]
            [usize::from(self.health.load(Ordering::Acquire))]
    }

    /// Records the result of a probe.
    pub(super) fn set_health(&self, health: Health) {
        if self.health.swap(health as u8, Ordering::AcqRel) != health as u8 {
            self.changes.send_replace(());
        }
    }

    /// Records whether a probe has timed out.
    pub(super) fn set_slow(&self, is_slow: bool) {
        self.is_slow.store(is_slow, Ordering::Release);
    }

    /// Whether it is worth giving up a request to an unresponsive member for this one. If all are slow, each in turn looks
    /// better than the others, and moving would only make every request begin again.
    pub(super) fn is_prompt(&self) -> bool {
        self.health() < Health::Unresponsive
            && !self.is_slow.load(Ordering::Acquire)
            && self.last_response().elapsed() < RECENT
    }

    /// Records that a request or a stream has failed. Only a probe makes the member [`Health::Serving`] again.
    pub(crate) fn failed(&self) {
        self.suspect_connection();
        self.set_identified(None);
        if self.health.fetch_max(Health::Failing as u8, Ordering::AcqRel) == Health::Serving as u8 {
            self.failure.notify_one();
        }
    }

    /// Has another connection tried beside this one, unless a response comes soon.
    pub(super) fn suspect_connection(&self) {
        if !self.channel.has_address() {
            return;
        }
        self.stall.begin();
        self.replacing.get_or_init(|| {
            let (name, channel, mut task) = (self.name.clone(), self.channel.clone(), JoinSet::new());
            task.spawn_boxed(replacement::run(name, channel, self.stall.clone(), self.generation.clone()));
            task
        });
    }

    pub(super) fn generation(&self) -> u64 {
        *self.generation.borrow()
    }

    /// Returns when the connection of this generation has been replaced.
    pub(super) async fn replaced(&self, generation: u64) {
        self.generation.subscribe().wait_for(|now| *now != generation).await.map(drop).expect("the sender is ours");
    }

    /// Whether the process that has told its cluster is still at the other end. Slowness does not put that in doubt.
    pub(super) fn is_identified(&self) -> bool {
        *self.identified.lock().expect("nothing panics under this lock") == Some(self.generation())
    }

    pub(super) fn set_identified(&self, generation: Option<u64>) {
        *self.identified.lock().expect("nothing panics under this lock") = generation;
    }

    pub(super) fn cluster(&self) -> MutexGuard<'_, Option<Reported>> {
        self.cluster.lock().expect("nothing panics under this lock")
    }

    /// Records a response.
    pub(crate) fn answered(&self) {
        self.stall.end();
        *self.last_response.lock().expect("nothing panics under this lock") = Instant::now();
    }

    pub(super) fn last_response(&self) -> Instant {
        *self.last_response.lock().expect("nothing panics under this lock")
    }

    /// Returns when a request has failed on a member that was serving.
    pub(super) async fn failure(&self) {
        self.failure.notified().await;
    }
}
