//! Which pods are garbage.

use std::collections::BTreeMap;

use fairlead_client::typed::Cached;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, Pod};

#[derive(Default)]
pub(super) struct Garbage {
    /// Finished pods beyond the threshold, and terminating pods that no kubelet will confirm because they have no node.
    pub(super) unconditional: Vec<Cached<Pod>>,
    /// By node name: pods whose node is not in the cache.
    pub(super) orphaned: BTreeMap<String, Vec<Cached<Pod>>>,
    /// By node name: terminating pods on nodes that are out of service.
    pub(super) stranded: BTreeMap<String, Vec<Cached<Pod>>>,
}

pub(super) fn is_out_of_service(node: &Node) -> bool {
    !node.is_ready() && node.spec().taints().iter().any(|taint| taint.key() == "node.kubernetes.io/out-of-service")
}

/// A `threshold` that is not positive keeps all finished pods.
pub(super) fn garbage(
    pods: Vec<Cached<Pod>>,
    find_node: impl Fn(&str) -> Option<Cached<Node>>,
    threshold: i64,
) -> Garbage {
    let (mut garbage, mut finished) = (Garbage::default(), Vec::new());
    for pod in pods {
        // Only finalizers hold such a pod.
        if pod.is_finished() && pod.deletion_grace_period_seconds() == Some(0) && pod.finalizers().next().is_some() {
            continue;
        }
        let name = pod.spec().node_name();
        match find_node(name) {
            None if name.is_empty() && pod.is_terminating() => garbage.unconditional.push(pod),
            None if !name.is_empty() => garbage.orphaned.entry(name.to_owned()).or_default().push(pod),
            Some(node) if pod.is_terminating() && is_out_of_service(&node) => {
                garbage.stranded.entry(name.to_owned()).or_default().push(pod);
            }
            _ if pod.is_finished() => finished.push(pod),
            _ => {}
        }
    }
    if let Ok(threshold @ 1..) = usize::try_from(threshold)
        && finished.len() > threshold
    {
        finished.sort_by_cached_key(|pod| (pod.status().reason() != "Evicted", pod.creation_timestamp()));
        finished.truncate(finished.len() - threshold);
        garbage.unconditional.append(&mut finished);
    }
    garbage
}
