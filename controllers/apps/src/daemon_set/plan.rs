//! Decides on which nodes a DaemonSet's pods are created and deleted, and computes its status.

use std::collections::HashMap;

use fairlead_client::typed::Cached;
use fairlead_typed::apps_v1::{DaemonSet, DaemonSetStatus};
use fairlead_typed::core_v1::{Node, Pod};
use fairlead_typed::{IntOrString, Kind as _};

use super::backoff::Backoff;
use super::placement::{self, Fit, GENERATION_ANNOTATION, GENERATION_LABEL};
use crate::pods::{Health, Timer};
use crate::revision::{History, POD_LABEL};

/// The most pods that one reconcile creates, and the most that it deletes.
const BURST: usize = 250;

#[derive(Default)]
pub(super) struct Plan<'a> {
    /// Names of nodes.
    pub(super) create: Vec<&'a str>,
    pub(super) delete: Vec<&'a Pod>,
    pub(super) status: DaemonSetStatus,
}

struct Daemon<'a> {
    pod: &'a Pod,
    health: Health,
    is_updated: bool,
    is_active: bool,
}

/// A node and the set's pods on it.
struct Slot<'a> {
    node: &'a str,
    fit: Fit,
    /// Bound pods first, then oldest first.
    daemons: Vec<Daemon<'a>>,
}

impl<'a> Slot<'a> {
    fn active(&self) -> impl Iterator<Item = &Daemon<'a>> {
        self.daemons.iter().filter(|daemon| daemon.is_active)
    }

    /// The oldest outdated pod and the oldest updated one.
    fn old_and_new(&self) -> (Option<&Daemon<'a>>, Option<&Daemon<'a>>) {
        (self.active().find(|daemon| !daemon.is_updated), self.active().find(|daemon| daemon.is_updated))
    }
}

pub(super) fn plan<'a>(
    set: &DaemonSet,
    nodes: &'a [Cached<Node>],
    pods: &'a [Cached<Pod>],
    history: &History,
    backoff: &mut Backoff,
    timer: &mut Timer,
) -> Plan<'a> {
    let mut by_node = group_by_node(set, pods, history, timer);
    let spec = set.spec().template().spec();
    let slot = |node: &'a Cached<Node>| Slot {
        node: node.name(),
        fit: placement::fit(spec, node),
        daemons: by_node.remove(node.name()).unwrap_or_default(),
    };
    let slots: Vec<Slot<'a>> = nodes.iter().map(slot).collect();
    let mut plan = Plan { status: status(set, &slots, history), ..Plan::default() };

    // Bound pods of a deleted node are left to the pod garbage collector.
    let homeless = by_node.into_values().flatten().map(|daemon| daemon.pod);
    plan.delete.extend(homeless.filter(|pod| pod.spec().node_name().is_empty() && !pod.is_terminating()));

    let is_rolling = set.spec().update_strategy().type_() != "OnDelete";
    let rolling = set.spec().update_strategy().rolling_update().filter(|_| is_rolling);
    let desired = plan.status.desired_number_scheduled();
    let resolve = |bound: Option<IntOrString>| bound.and_then(|bound| bound.scaled(desired.max(1), true)).unwrap_or(0);
    let max_surge = resolve(rolling.and_then(|rolling| rolling.max_surge()));
    for slot in &slots {
        plan.converge(slot, max_surge > 0, backoff, timer);
    }
    // The budgets are counted only when every node has the pods that it should have.
    if is_rolling && plan.create.is_empty() && plan.delete.is_empty() {
        if max_surge > 0 {
            plan.surge(&slots, max_surge);
        } else {
            plan.replace(&slots, resolve(rolling.and_then(|rolling| rolling.max_unavailable())).max(1));
        }
    }
    plan.create.truncate(BURST);
    plan.delete.truncate(BURST);
    plan
}

fn group_by_node<'a>(
    set: &DaemonSet,
    pods: &'a [Cached<Pod>],
    history: &History,
    timer: &mut Timer,
) -> HashMap<&'a str, Vec<Daemon<'a>>> {
    let (generation, min_ready_seconds) = (set.annotation(GENERATION_ANNOTATION), set.spec().min_ready_seconds());
    let mut by_node = HashMap::<_, Vec<_>>::with_capacity(pods.len());
    // A pod that has both stopped and been deleted does not occupy its node, even if a finalizer holds it.
    for pod in pods.iter().map(|pod| &**pod).filter(|pod| !(pod.is_terminating() && pod.is_finished())) {
        let is_updated = pod.label(POD_LABEL).is_some_and(|hash| history.is_up_to_date(hash))
            || (generation.is_some() && pod.label(GENERATION_LABEL) == generation);
        let daemon =
            Daemon { pod, health: timer.health(pod, min_ready_seconds), is_updated, is_active: pod.is_active() };
        by_node.entry(placement::node_of(pod)).or_default().push(daemon);
    }
    by_node.remove("");
    for daemons in by_node.values_mut().filter(|daemons| daemons.len() > 1) {
        daemons
            .sort_by_cached_key(|daemon| (daemon.pod.spec().node_name().is_empty(), daemon.pod.creation_timestamp()));
    }
    by_node
}

fn status(set: &DaemonSet, slots: &[Slot<'_>], history: &History) -> DaemonSetStatus {
    let count = |counts: fn(&Slot<'_>) -> bool| slots.iter().map(|slot| i64::from(counts(slot))).sum::<i64>();
    let count_pods = |counts: fn(&Daemon<'_>) -> bool| {
        let oldest = slots.iter().filter(|slot| slot.fit == Fit::Run).filter_map(|slot| slot.daemons.first());
        oldest.map(|daemon| i64::from(counts(daemon))).sum::<i64>()
    };
    let desired = count(|slot| slot.fit == Fit::Run);
    let available = count_pods(|daemon| daemon.health == Health::Available);
    let status = (set.status().clone())
        .with_observed_generation(set.generation())
        .with_desired_number_scheduled(desired)
        .with_current_number_scheduled(count_pods(|_| true))
        .with_number_misscheduled(count(|slot| slot.fit != Fit::Run && !slot.daemons.is_empty()))
        .with_number_ready(count_pods(|daemon| daemon.health >= Health::Ready))
        .with_updated_number_scheduled(count_pods(|daemon| daemon.is_updated))
        .with_number_available(available)
        .with_number_unavailable(desired - available);
    if history.collisions > 0 { status.with_collision_count(history.collisions) } else { status }
}

impl<'a> Plan<'a> {
    /// Leaves a node with one pod if it is eligible, or with an old and a new one during a surge.
    fn converge(&mut self, slot: &Slot<'a>, may_surge: bool, backoff: &mut Backoff, timer: &mut Timer) {
        let kept = match slot.old_and_new() {
            _ if !may_surge => [slot.active().next(), None],
            (Some(old), Some(new)) if old.health == Health::NotReady || new.health == Health::Available => {
                [None, Some(new)]
            }
            (old, new) => [old, new],
        };
        for daemon in &slot.daemons {
            let pod = daemon.pod;
            let is_surplus = match daemon.is_active {
                true => slot.fit == Fit::Evict || !kept.iter().flatten().any(|kept| std::ptr::eq(*kept, daemon)),
                false if pod.is_terminating() => false,
                false => slot.fit == Fit::Evict || pod.status().phase() != "Failed" || backoff.admit(slot.node, timer),
            };
            if is_surplus {
                self.delete.push(pod);
            }
        }
        // Without a surge, a pod must be gone before its successor starts.
        let is_vacant = slot.daemons.iter().all(|daemon| may_surge && daemon.pod.is_terminating());
        if slot.fit == Fit::Run && is_vacant {
            self.create.push(slot.node);
        }
    }

    /// Deletes outdated pods while fewer than `max_unavailable` nodes lack an available one.
    fn replace(&mut self, slots: &[Slot<'a>], max_unavailable: i64) {
        let (mut budget, mut candidates) = (max_unavailable, Vec::new());
        for slot in slots.iter().filter(|slot| slot.fit == Fit::Run || !slot.daemons.is_empty()) {
            match slot.active().next() {
                Some(daemon) if daemon.health == Health::Available => {
                    candidates.extend((!daemon.is_updated).then_some(daemon.pod));
                }
                unavailable => {
                    budget -= 1;
                    self.delete.extend(unavailable.filter(|daemon| !daemon.is_updated).map(|daemon| daemon.pod));
                }
            }
        }
        self.delete.extend(candidates.into_iter().take(usize::try_from(budget).unwrap_or(0)));
    }

    /// Starts updated pods beside outdated ones while fewer than `max_surge` nodes have both.
    fn surge(&mut self, slots: &[Slot<'a>], max_surge: i64) {
        let (mut budget, mut candidates) = (max_surge, Vec::new());
        for slot in slots {
            // A failed pod that is waiting out its back-off holds its place.
            let has_failed = slot.daemons.iter().any(|daemon| !daemon.is_active && !daemon.pod.is_terminating());
            match slot.old_and_new() {
                (None, _) => {}
                (Some(_), new) if new.is_some() || has_failed => budget -= 1,
                _ if slot.fit != Fit::Run => {}
                (Some(old), _) if old.health == Health::Available => candidates.push(slot.node),
                _ => self.create.push(slot.node),
            }
        }
        self.create.extend(candidates.into_iter().take(usize::try_from(budget).unwrap_or(0)));
    }
}
