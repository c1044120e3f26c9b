//! One member of the cluster, and what requests and probes have shown of its health.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use fairlead_stall::Stall;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::channel::Channel;
use super::cluster_check::Reported;
use super::transfer::Arrival;

/// How long a connection may only fail. The address may be a load balancer's, which leads a new connection to another member.
const RECONNECT_AFTER: Duration = Duration::from_secs(3);
/// A balancer may lead one new connection after another to the same server, so this many are tried before they become rarer.
const QUICK_RECONNECTS: u32 = 8;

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
    /// Runs from a failure until the next response.
    stall: Stall,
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
        Endpoint { name, channel, bulk, health, is_slow, last_response, stall, cluster, failure, changes }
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
        if self.is_slow.swap(is_slow, Ordering::AcqRel) != is_slow {
            self.changes.send_replace(());
        }
    }

    /// Whether it is worth giving up a request to an unresponsive member for this one. If all are slow, each in turn looks
    /// better than the others, and moving would only make every request begin again.
    pub(super) fn is_prompt(&self) -> bool {
        self.health() < Health::Unresponsive && !self.is_slow.load(Ordering::Acquire)
    }

    /// Records that a request or a stream has failed. Only a probe makes the member [`Health::Serving`] again.
    pub(crate) fn failed(&self) {
        self.stall.begin();
        if self.stall.takes_step(RECONNECT_AFTER, QUICK_RECONNECTS) {
            tracing::info!(endpoint = self.name, "the connection to the store only fails; opening another");
            self.channel.reconnect();
        }
        if self.health.fetch_max(Health::Failing as u8, Ordering::AcqRel) == Health::Serving as u8 {
            self.failure.notify_one();
        }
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
