//! How long a pod may stay on a tainted node.

use std::time::Duration;

use fairlead_typed::core_v1::{Node, Pod, Taint};
use tokio::time::Instant;

use crate::node::NO_EXECUTE;

pub(super) fn evicting_taints(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec().taints().iter().filter(|taint| taint.effect() == NO_EXECUTE)
}

/// The time for which a pod tolerates one taint.
pub(super) struct Countdown {
    taint: Taint,
    since: Instant,
    tolerated: Duration,
}

/// The countdowns of the taints that a pod does not tolerate forever. Those among `running` go on, and the others start `now`.
pub(super) fn countdowns(pod: &Pod, node: &Node, running: &[Countdown], now: Instant) -> Vec<Countdown> {
    let countdown = |taint: &Taint| {
        let tolerated = tolerated_for(pod, taint)?;
        let is_same = |each: &&Countdown| each.taint.key() == taint.key() && each.taint.value() == taint.value();
        // Otherwise a node that alternates between not ready and unreachable would keep its pods forever.
        let is_swapped = |each: &&Countdown| is_outage(&each.taint) && is_outage(taint) && each.tolerated == tolerated;
        let earlier = running.iter().find(is_same).or_else(|| running.iter().find(is_swapped));
        Some(Countdown { taint: taint.clone(), since: earlier.map_or(now, |each| each.since), tolerated })
    };
    evicting_taints(node).filter_map(countdown).collect()
}

/// The time until the first countdown ends; `None` if there is none.
pub(super) fn time_left(countdowns: &[Countdown], now: Instant) -> Option<Duration> {
    countdowns.iter().map(|each| each.tolerated.saturating_sub(now - each.since)).min()
}

fn is_outage(taint: &Taint) -> bool {
    matches!(taint.key(), "node.kubernetes.io/not-ready" | "node.kubernetes.io/unreachable")
}

/// `None` is forever. As upstream, the first toleration that matches a taint counts.
fn tolerated_for(pod: &Pod, taint: &Taint) -> Option<Duration> {
    let seconds = match pod.spec().tolerations().iter().find(|each| each.tolerates(taint)) {
        Some(toleration) => toleration.toleration_seconds()?,
        None => 0,
    };
    Some(Duration::from_secs(seconds.try_into().unwrap_or(0)))
}
