//! The node IPAM controller: gives each node a pod CIDR of each IP family.
//!
//! A failed write may still take effect, so it never frees a reservation. Only the node's deletion does, or its showing other CIDRs.

use std::collections::BTreeSet;
use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::events::Recorder;
use fairlead_client::typed::{Delta, Lister};
use fairlead_sync::Mutex;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Node;
use ipnet::IpNet;

pub(crate) use self::allocator::Allocator;
use super::ACCOUNT;
use crate::Settings;
use crate::support::RecorderExt as _;

mod allocator;

const WORKERS: usize = 30;

struct State {
    allocator: Allocator,
    /// Nodes for which no block was left.
    starved: BTreeSet<Key>,
}

struct Ipam {
    nodes: Lister<Node>,
    state: Arc<Mutex<State>>,
    recorder: Recorder,
}

fn pod_cidrs(node: &Node) -> Vec<IpNet> {
    node.spec().pod_cidrs().iter().filter_map(|text| text.parse().ok()).collect()
}

pub(crate) async fn run(context: Context, settings: Arc<Settings>) -> Result<(), Error> {
    if !settings.ipam.is_enabled {
        return Ok(());
    }
    let allocator = Allocator::new(&settings.ipam).map_err(Error::Other)?;
    let state = Arc::new(Mutex::new(State { allocator, starved: BTreeSet::new() }));
    let mut controller = context.controller::<Key>("cidrallocator_node", ACCOUNT)?;
    // Workers start after this handler has seen every node, so all existing CIDRs are occupied before the first allocation.
    let shared = Arc::clone(&state);
    let nodes = controller.watch::<Node>(move |delta, queue| {
        let node = delta.object();
        match &delta {
            Delta::Deleted(_) => {
                let mut state = shared.lock();
                state.allocator.release(node.uid());
                std::mem::take(&mut state.starved).into_iter().for_each(|key| queue.add(key));
            }
            Delta::Updated { old, new } if old.spec().pod_cidrs() == new.spec().pod_cidrs() => {}
            _ if node.spec().pod_cidrs().is_empty() => queue.add(delta.key()),
            _ => shared.lock().allocator.occupy(node.uid(), pod_cidrs(node)),
        }
    });
    let recorder = controller.recorder("cidrAllocator");
    controller.run(WORKERS, Ipam { nodes, state, recorder }).await
}

impl Reconciler for Ipam {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let (node, cidrs) = {
            // The node is read under the lock, so that the handler of its deletion runs after the reservation and frees it.
            let mut state = self.state.lock();
            let needs_cidrs = |node: &Node| node.spec().pod_cidrs().is_empty() && !node.is_terminating();
            let Some(node) = self.nodes.get(key).filter(|node| needs_cidrs(node)) else { return Ok(Next::Done) };
            let Some(cidrs) = state.allocator.reserve(node.uid()) else {
                state.starved.insert(key.clone());
                self.report(&node, "CIDRNotAvailable");
                return Err(Error::Other("there are no remaining CIDRs left to allocate".to_owned()));
            };
            (node, cidrs.iter().map(IpNet::to_string).collect::<Vec<_>>())
        };
        let mut assigned = node.to_mut();
        assigned.spec_mut().set_pod_cidr(cidrs.first().cloned().unwrap_or_default());
        assigned.spec_mut().set_pod_cidrs(cidrs);
        writer.patch(&*node, &assigned).await.inspect_err(|error| {
            if !error.is_conflict() && !error.is_not_found() {
                self.report(&node, "CIDRAssignmentFailed");
            }
        })?;
        Ok(Next::Done)
    }
}

impl Ipam {
    fn report(&self, node: &Node, reason: &'static str) {
        self.recorder.normal(node, reason, format!("Node {} status is now: {reason}", node.name()));
    }
}
