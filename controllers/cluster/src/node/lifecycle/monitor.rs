//! Tracks heartbeats and rations evictions by zone, without I/O.
//!
//! A node's timestamps are only compared for equality. Their age is measured on this process's monotonic clock from when they
//! were first seen, so a node's wrong clock has no effect and a new leader grants every node a full grace period.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::time::Duration;

use fairlead_client::typed::Cached;
use fairlead_typed::Kind as _;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::Node;
use tokio::time::Instant;

use super::plan::{self, Eviction};
use crate::settings::LifecycleSettings;

const EXCLUDE_LABEL: &str = "node.kubernetes.io/exclude-disruption";

/// With fewer nodes not ready, a zone is never partially disrupted.
const DISRUPTED_NODES_MIN: usize = 3;

/// The timestamps that a live kubelet keeps changing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Heartbeat {
    status: Option<fairlead_typed::Instant>,
    lease: Option<fairlead_typed::Instant>,
}

impl Heartbeat {
    pub(super) fn of(node: &Node, lease: Option<&Lease>) -> Heartbeat {
        Heartbeat {
            status: node.status().condition("Ready").and_then(|ready| ready.last_heartbeat_time()),
            lease: lease.and_then(|lease| lease.spec().renew_time()),
        }
    }

    /// A Lease that was deleted is no sign of life.
    fn is_news_after(self, known: Heartbeat) -> bool {
        self.status != known.status || (self.lease.is_some() && self.lease != known.lease)
    }
}

struct Health {
    heard_at: Instant,
    cached: Heartbeat,
    /// From the last live read. It is separate so that a stuck cache and the server do not look like alternating heartbeats.
    live: Option<Heartbeat>,
    unready_since: Option<Instant>,
    is_admitted: bool,
    /// The `Ready` status during which `marked_pods` were marked not ready.
    outage: Option<String>,
    marked_pods: HashSet<String>,
}

impl Health {
    fn new(now: Instant) -> Health {
        Health {
            heard_at: now,
            cached: Heartbeat::default(),
            live: None,
            unready_since: None,
            is_admitted: false,
            outage: None,
            marked_pods: HashSet::new(),
        }
    }
}

#[derive(Default)]
struct Zone {
    ready: usize,
    not_ready: usize,
    /// The time it was first seen not ready, name and UID of each node that has no eviction taint yet.
    waiting: VecDeque<(Instant, String, String)>,
    last_admission: Option<Instant>,
}

impl Zone {
    /// The time between two evictions; `None` if there are none.
    fn interval(&self, settings: &LifecycleSettings) -> Option<Duration> {
        let size = self.ready + self.not_ready;
        // If the whole zone is down its pods should move to other zones at the normal rate.
        let is_partially_disrupted = self.ready > 0
            && self.not_ready >= DISRUPTED_NODES_MIN
            && self.not_ready as f64 / size as f64 >= settings.unhealthy_zone_threshold;
        let rate = match is_partially_disrupted {
            false => settings.eviction_rate,
            true if size > settings.large_cluster_size => settings.secondary_eviction_rate,
            true => return None,
        };
        Duration::try_from_secs_f64(rate.recip()).ok()
    }
}

/// The region and zone of a node.
fn zone_of(node: &Node) -> (String, String) {
    let label = |beta, stable| node.label(beta).or(node.label(stable)).unwrap_or("").to_owned();
    (
        label("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
        label("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
    )
}

pub(super) struct Monitor {
    settings: LifecycleSettings,
    /// By UID.
    nodes: HashMap<String, Health>,
    zones: BTreeMap<(String, String), Zone>,
    is_suspended: bool,
}

impl Monitor {
    pub(super) fn new(settings: LifecycleSettings) -> Monitor {
        Monitor { settings, nodes: HashMap::new(), zones: BTreeMap::new(), is_suspended: false }
    }

    /// Takes in the state of all nodes, and returns the names of those that need a write.
    pub(super) fn observe(
        &mut self,
        nodes: &[Cached<Node>],
        heartbeat: impl Fn(&Node) -> Heartbeat,
        now: Instant,
    ) -> Vec<String> {
        let (mut known, old_zones) = (std::mem::take(&mut self.nodes), std::mem::take(&mut self.zones));
        for node in nodes {
            let mut health = known.remove(node.uid()).unwrap_or_else(|| Health::new(now));
            let latest = heartbeat(node);
            if latest.is_news_after(health.cached) {
                health.heard_at = now;
            }
            health.cached = latest;
            health.unready_since = plan::unready_status(node).map(|_| health.unready_since.unwrap_or(now));
            health.is_admitted &= health.unready_since.is_some() && !plan::has_eviction_taint(node);
            let zone = self.zones.entry(zone_of(node)).or_default();
            if node.label(EXCLUDE_LABEL).is_none() {
                *(if node.is_ready() { &mut zone.ready } else { &mut zone.not_ready }) += 1;
            }
            if let Some(since) = health.unready_since.filter(|_| !health.is_admitted && !plan::has_eviction_taint(node))
            {
                zone.waiting.push_back((since, node.name().to_owned(), node.uid().to_owned()));
            }
            self.nodes.insert(node.uid().to_owned(), health);
        }
        for (name, zone) in &mut self.zones {
            zone.waiting.make_contiguous().sort();
            zone.last_admission = old_zones.get(name).and_then(|old| old.last_admission);
        }
        self.update_suspension(now);
        let is_due = |node: &Node| self.is_silent(node, now) || (self.is_suspended && plan::has_eviction_taint(node));
        nodes.iter().filter(|node| is_due(node)).map(|node| node.name().to_owned()).collect()
    }

    fn update_suspension(&mut self, now: Instant) {
        let is_suspended =
            self.zones.values().all(|zone| zone.ready == 0) && self.zones.values().any(|zone| zone.not_ready > 0);
        if is_suspended == self.is_suspended {
            return;
        }
        self.is_suspended = is_suspended;
        if is_suspended {
            tracing::warn!("no node is ready; evictions are suspended");
            self.nodes.values_mut().for_each(|health| health.is_admitted = false);
        } else {
            tracing::info!("a node is ready; evictions resume");
            self.nodes.values_mut().for_each(|health| health.heard_at = now);
        }
    }

    /// The names of the nodes whose turn for an eviction taint has come, and the time until the next turn.
    pub(super) fn admit(&mut self, now: Instant) -> (Vec<String>, Option<Duration>) {
        let (mut admitted, mut waits) = (Vec::new(), Vec::new());
        if self.is_suspended {
            return (admitted, None);
        }
        for zone in self.zones.values_mut() {
            let Some(interval) = zone.interval(&self.settings) else { continue };
            let mut wait = zone.last_admission.map_or(Duration::ZERO, |last| interval.saturating_sub(now - last));
            if wait.is_zero()
                && let Some((_, name, uid)) = zone.waiting.pop_front()
            {
                self.nodes.entry(uid).and_modify(|health| health.is_admitted = true);
                admitted.push(name);
                zone.last_admission = Some(now);
                wait = interval;
            }
            if !zone.waiting.is_empty() {
                // The next monitor pass asks again anyway.
                waits.push(wait.min(self.settings.monitor_period));
            }
        }
        (admitted, waits.into_iter().min())
    }

    /// Whether the node's grace period has passed and its conditions do not show that yet.
    pub(super) fn is_silent(&self, node: &Node, now: Instant) -> bool {
        let grace_period = match node.status().condition("Ready") {
            Some(_) => self.settings.monitor_grace_period,
            None => self.settings.startup_grace_period,
        };
        self.nodes.get(node.uid()).is_some_and(|health| now - health.heard_at > grace_period) && !plan::is_unknown(node)
    }

    /// Takes in a live read, and returns whether the node is still silent.
    pub(super) fn confirm(&mut self, node: &Node, live: Heartbeat, now: Instant) -> bool {
        if let Some(health) = self.nodes.get_mut(node.uid()) {
            if live.is_news_after(health.cached) && health.live.is_none_or(|known| live.is_news_after(known)) {
                health.heard_at = now;
            }
            health.live = Some(live);
        }
        self.is_silent(node, now)
    }

    pub(super) fn eviction(&self, node: &Node) -> Eviction {
        match self.nodes.get(node.uid()) {
            _ if self.is_suspended => Eviction::Suspended,
            Some(health) if health.is_admitted => Eviction::Admitted,
            _ => Eviction::Waiting,
        }
    }

    /// The UIDs of the pods that were marked not ready since the node's `Ready` status last changed.
    pub(super) fn marked_pods(&mut self, node: &Node, now: Instant) -> &mut HashSet<String> {
        let health = self.nodes.entry(node.uid().to_owned()).or_insert_with(|| Health::new(now));
        let status = plan::unready_status(node);
        if health.outage.as_deref() != status {
            health.outage = status.map(str::to_owned);
            health.marked_pods.clear();
        }
        &mut health.marked_pods
    }
}
