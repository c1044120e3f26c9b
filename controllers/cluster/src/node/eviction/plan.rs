//! How long a pod may stay on a tainted node.

use std::time::Duration;

use fairlead_typed::core_v1::{Node, Pod, Taint};

use crate::node::NO_EXECUTE;

pub(super) fn evicting_taints(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec().taints().iter().filter(|taint| taint.effect() == NO_EXECUTE)
}

/// `None` is forever. As upstream, the first toleration that matches a taint counts.
pub(super) fn tolerated_for(pod: &Pod, node: &Node) -> Option<Duration> {
    let seconds = |taint: &Taint| match pod.spec().tolerations().iter().find(|each| each.tolerates(taint)) {
        Some(toleration) => toleration.toleration_seconds(),
        None => Some(0),
    };
    let least = evicting_taints(node).filter_map(seconds).min()?;
    Some(Duration::from_secs(least.try_into().unwrap_or(0)))
}
