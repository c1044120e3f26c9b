//! What is known of the way to each peer, and its families: connected or not, bytes, failures, round trips.
//!
//! A peer is active once it has answered a call of ours, and lost when a call finds no way to it or an answer breaks off.
//! Labels are member ids in hexadecimal, as etcd writes them, and only members have any.
//! Source: etcd `server/etcdserver/api/rafthttp/metrics.go`, `peer_status.go`.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use prometheus::{Histogram, IntCounter, IntGauge};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::links::Link;
use crate::base::metrics;
use crate::raft::base::types::{LogId, term_of};
use crate::state::member::version;

/// One measurement raises the time limits by no more than this round trip: a longer one is rather a peer that was paused.
const SUDDEN_ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

/// The way to one peer.
pub(crate) struct Contact {
    pub(super) sent_bytes: IntCounter,
    pub(super) received_bytes: IntCounter,
    pub(super) sent_failures: IntCounter,
    pub(super) received_failures: IntCounter,
    round_trip: Histogram,
    /// The round trip without the delays of load, once it has been measured.
    least_round_trip: Mutex<Option<Duration>>,
    /// The round trip that time limits allow for, in microseconds. It follows a link that has become slow at once.
    latest_round_trip: AtomicU64,
    active: IntGauge,
    lost: IntCounter,
    is_active: AtomicBool,
    start: Instant,
    /// Milliseconds since `start`; 0 never.
    appended: AtomicU64,
    /// Its longest recent sync, as it last reported that to this member as the leader.
    slowest_sync: Mutex<Duration>,
    /// The version in its last call or response.
    version: AtomicU32,
    /// Which of its URLs calls use.
    url: AtomicUsize,
    /// A call to that URL has failed and there are others, or the peer has called while it counts as down.
    pub(super) probe_now: Notify,
    link: Mutex<Link>,
    /// The last entry that it acknowledged while this member led the entry's term.
    acknowledged: Mutex<Option<LogId>>,
    /// Cancelled when a peer responds that this member has been removed. Shared by all contacts.
    pub(super) removed: CancellationToken,
}

impl Contact {
    fn new(families: &metrics::Network, me: u64, peer: u64, removed: CancellationToken) -> Contact {
        let (local, remote) = (format!("{me:x}"), format!("{peer:x}"));
        families.known_peers.with_label_values(&[&local, &remote]).set(1);
        Contact {
            sent_bytes: families.peer_sent_bytes_total.with_label_values(&[&remote]),
            received_bytes: families.peer_received_bytes_total.with_label_values(&[&remote]),
            sent_failures: families.peer_sent_failures_total.with_label_values(&[&remote]),
            received_failures: families.peer_received_failures_total.with_label_values(&[&remote]),
            round_trip: families.peer_round_trip_time_seconds.with_label_values(&[&remote]),
            least_round_trip: Mutex::new(None),
            latest_round_trip: AtomicU64::new(0),
            active: families.active_peers.with_label_values(&[&local, &remote]),
            lost: families.disconnected_peers_total.with_label_values(&[&local, &remote]),
            is_active: AtomicBool::new(false),
            start: Instant::now(),
            appended: AtomicU64::new(0),
            slowest_sync: Mutex::default(),
            version: AtomicU32::new(version::FIRST),
            url: AtomicUsize::new(0),
            probe_now: Notify::new(),
            link: Mutex::default(),
            acknowledged: Mutex::new(None),
            removed,
        }
    }

    pub(super) fn link(&self) -> MutexGuard<'_, Link> {
        self.link.lock().expect("no holder panics")
    }

    pub(super) fn acknowledge(&self, id: LogId) {
        let mut acknowledged = self.acknowledged.lock().expect("no holder panics");
        *acknowledged = Some(id).max(*acknowledged);
    }

    pub(super) fn acknowledged(&self) -> Option<LogId> {
        *self.acknowledged.lock().expect("no holder panics")
    }

    /// The peer has told the leader of `term` that it lacks the entry `missing`.
    pub(super) fn report_if_forgotten(&self, peer: u64, term: u64, missing: LogId) {
        if term_of(&missing) == term && self.acknowledged() == Some(missing) {
            tracing::warn!(
                target: "raft",
                peer = %format_args!("{peer:x}"),
                acknowledged_index = missing.index(),
                "the peer has lost entries that it acknowledged: was its disk rolled back? Sending them again"
            );
        }
    }

    pub(crate) fn version(&self) -> u32 {
        self.version.load(Ordering::Relaxed)
    }

    pub(super) fn set_version(&self, version: u32) {
        self.version.store(version, Ordering::Relaxed);
    }

    pub(super) fn url(&self) -> usize {
        self.url.load(Ordering::Relaxed)
    }

    pub(super) fn select_url(&self, url: usize) {
        self.url.store(url, Ordering::Relaxed);
    }

    /// The peer has answered.
    pub(super) fn answered(&self) {
        if !self.is_active.load(Ordering::Relaxed) && !self.is_active.swap(true, Ordering::AcqRel) {
            self.active.set(1);
        }
    }

    /// There is no way to the peer now.
    pub(super) fn is_lost(&self) {
        if self.is_active.swap(false, Ordering::AcqRel) {
            self.active.set(0);
            self.lost.inc();
        }
    }

    /// A round trip took so long.
    pub(super) fn took(&self, round_trip: Duration) {
        self.round_trip.observe(round_trip.as_secs_f64());
    }

    /// Records the shortest of some round trips. The estimate rises slowly, since a longer one is more often load than distance.
    fn measured(&self, shortest: Duration) {
        let mut least = self.least_round_trip.lock().expect("no holder panics");
        let estimate = least.map_or(shortest, |least| shortest.min(least + least / 4));
        *least = Some(estimate);
        let latest = shortest.min(SUDDEN_ROUND_TRIP_MAX).max(estimate);
        self.latest_round_trip.store(latest.as_micros() as u64, Ordering::Relaxed);
    }

    pub(super) fn slowest_sync(&self) -> MutexGuard<'_, Duration> {
        self.slowest_sync.lock().expect("no holder panics")
    }

    /// An append or a heartbeat goes out; how long after the one before.
    pub(super) fn appends(&self) -> Option<Duration> {
        let now = u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX).max(1);
        let before = self.appended.swap(now, Ordering::Relaxed);
        (before > 0).then(|| Duration::from_millis(now.saturating_sub(before)))
    }
}

/// The ways to all members that this one has been told of.
#[derive(Clone)]
pub(crate) struct Contacts {
    me: u64,
    families: metrics::Network,
    all: Arc<Mutex<HashMap<u64, Arc<Contact>>>>,
    /// The longest of the latest round trips, in microseconds. Reads and renewals use it, so it takes no lock.
    farthest: Arc<AtomicU64>,
    pub(super) removed: CancellationToken,
}

impl Contacts {
    pub(crate) fn new(me: u64, families: metrics::Network) -> Contacts {
        // As in etcd, a member is one of its own known peers.
        let local = format!("{me:x}");
        families.known_peers.with_label_values(&[&local, &local]).set(1);
        Contacts { me, families, all: Arc::default(), farthest: Arc::default(), removed: CancellationToken::new() }
    }

    /// The way to a member.
    pub(crate) fn to(&self, member: u64) -> Arc<Contact> {
        let mut all = self.all.lock().expect("no holder panics");
        let new = || Arc::new(Contact::new(&self.families, self.me, member, self.removed.clone()));
        Arc::clone(all.entry(member).or_insert_with(new))
    }

    pub(super) fn least_round_trip(&self, member: u64) -> Option<Duration> {
        if member == self.me {
            return Some(Duration::ZERO);
        }
        let all = self.all.lock().expect("no holder panics");
        *all.get(&member)?.least_round_trip.lock().expect("no holder panics")
    }

    /// Records the shortest of some round trips to a member.
    pub(super) fn measured(&self, contact: &Contact, shortest: Duration) {
        contact.measured(shortest);
        let all = self.all.lock().expect("no holder panics");
        let farthest = all.values().map(|it| it.latest_round_trip.load(Ordering::Relaxed)).max();
        self.farthest.store(farthest.unwrap_or(0), Ordering::Relaxed);
    }

    pub(super) fn farthest(&self) -> Duration {
        Duration::from_micros(self.farthest.load(Ordering::Relaxed))
    }

    /// Drops these members and their series.
    pub(super) fn forget(&self, members: &BTreeSet<u64>) {
        let (mut all, families) = (self.all.lock().expect("no holder panics"), &self.families);
        for member in members.iter().filter(|member| all.remove(member).is_some()) {
            let (local, remote) = (format!("{:x}", self.me), format!("{member:x}"));
            // An error means that there is no such series.
            for counters in [
                &families.peer_sent_bytes_total,
                &families.peer_received_bytes_total,
                &families.peer_sent_failures_total,
                &families.peer_received_failures_total,
            ] {
                counters.remove_label_values(&[&remote]).ok();
            }
            families.peer_round_trip_time_seconds.remove_label_values(&[&remote]).ok();
            families.known_peers.remove_label_values(&[&local, &remote]).ok();
            families.active_peers.remove_label_values(&[&local, &remote]).ok();
            families.disconnected_peers_total.remove_label_values(&[&local, &remote]).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use prometheus::Registry;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_peer_is_active_from_its_answer_until_it_is_lost_and_lost_once() {
        let families = metrics::Metrics::new(Registry::new()).unwrap().network;
        let contacts = Contacts::new(1, families.clone());
        assert_eq!(families.known_peers.with_label_values(&["1", "1"]).get(), 1, "a member knows itself");
        let contact = contacts.to(0xbe);
        let seen = || {
            let of = ["1", "be"];
            let lost = families.disconnected_peers_total.with_label_values(&of).get();
            (families.active_peers.with_label_values(&of).get(), lost)
        };
        contact.is_lost();
        assert_eq!(seen(), (0, 0), "what was never there is not lost");
        contact.answered();
        contact.answered();
        assert_eq!(seen(), (1, 0));
        contact.is_lost();
        contact.is_lost();
        assert_eq!(seen(), (0, 1));
    }

    #[test]
    fn the_least_round_trip_falls_at_once_and_rises_slowly() {
        let contacts = Contacts::new(1, metrics::Metrics::new(Registry::new()).unwrap().network);
        for (measured, least) in [(100, 100), (16, 16), (100, 20), (100, 25), (26, 26)] {
            contacts.to(2).measured(Duration::from_millis(measured));
            assert_eq!(contacts.least_round_trip(2), Some(Duration::from_millis(least)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_between_two_appends_is_known_from_the_second_on() {
        let contact = Contacts::new(1, metrics::Metrics::new(Registry::new()).unwrap().network).to(2);
        assert_eq!(contact.appends(), None);
        tokio::time::advance(Duration::from_millis(250)).await;
        assert_eq!(contact.appends(), Some(Duration::from_millis(249)), "the first moment counts as one millisecond");
    }
}
