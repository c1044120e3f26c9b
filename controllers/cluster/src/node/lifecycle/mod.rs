//! The node lifecycle controller: detects silent nodes, and keeps taints and pod readiness in line with node conditions.
//!
//! A periodic pass over the caches feeds [`Monitor`] and writes nothing. All writes happen under the key of their node.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Controller, Error, Next, Reconciler, Writer};
use fairlead_client::events::Recorder;
use fairlead_client::rest::{ListOptions, Selection};
use fairlead_client::typed::{Api, Delta, Lister};
use fairlead_client::workqueue::Queue;
use fairlead_sync::Mutex;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{Node, Pod};
use tokio::time::Instant;

use self::monitor::{Heartbeat, Monitor};
use super::ACCOUNT;
use crate::Settings;
use crate::support::RecorderExt as _;

mod monitor;
mod plan;

const LEASE_NAMESPACE: &str = "kube-node-lease";
const WORKERS: usize = 8;

#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Work {
    /// Checks heartbeats and the health of zones.
    Monitor,
    /// Admits waiting nodes to eviction, at their zone's rate.
    Admit,
    Node(String),
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Work::Monitor => f.write_str("(monitor)"),
            Work::Admit => f.write_str("(eviction queue)"),
            Work::Node(name) => f.write_str(name),
        }
    }
}

struct Lifecycle {
    nodes: Lister<Node>,
    leases: Lister<Lease>,
    /// Lists with the manager's own client: on older servers the role `node-controller` does not grant reading Leases.
    live_leases: Api<Lease>,
    pods: Lister<Pod>,
    monitor: Mutex<Monitor>,
    period: Duration,
    queue: Queue<Work>,
    clock: Clock,
    recorder: Recorder,
}

pub(crate) async fn run(context: Context, settings: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Work>("node_lifecycle_controller", ACCOUNT)?;
    let recorder = controller.recorder("node-controller");
    let nodes = watch_nodes(&mut controller, recorder.clone());
    let leases = context.partial_informer::<Lease>(LEASE_NAMESPACE, Selection::default());
    let leases = controller.watch_partial(&leases, |_, _| {});
    let lister = nodes.clone();
    let pods = controller.watch::<Pod>(move |delta, queue| {
        let name = delta.object().spec().node_name();
        if !matches!(delta, Delta::Deleted(_))
            && delta.object().is_ready()
            && lister.named("", name).is_some_and(|node| plan::unready_status(&node).is_some())
        {
            queue.add(Work::Node(name.to_owned()));
        }
    });
    let queue = controller.queue().clone();
    queue.add(Work::Monitor);
    let monitor = Mutex::new(Monitor::new(settings.lifecycle.clone()));
    let (period, clock) = (settings.lifecycle.monitor_period, context.clock());
    let live_leases = Api::new(context.client()).within(LEASE_NAMESPACE);
    controller
        .run(WORKERS, Lifecycle { nodes, leases, live_leases, pods, monitor, period, queue, clock, recorder })
        .await
}

fn watch_nodes(controller: &mut Controller<Work>, recorder: Recorder) -> Lister<Node> {
    controller.watch::<Node>(move |delta, queue| {
        let name = delta.object().name();
        match &delta {
            Delta::Added(node) => {
                recorder.normal(
                    node,
                    "RegisteredNode",
                    format!("Node {name} event: Registered Node {name} in Controller"),
                );
            }
            Delta::Deleted(node) => {
                recorder.normal(
                    node,
                    "RemovingNode",
                    format!("Node {name} event: Removing Node {name} from Controller"),
                );
            }
            Delta::Updated { old, new } if plan::is_same_state(old, new) => return,
            Delta::Updated { old, new } if old.is_ready() && !new.is_ready() => {
                recorder.normal(new, "NodeNotReady", format!("Node {name} status is now: NodeNotReady"));
            }
            Delta::Updated { .. } => {}
        }
        queue.add(Work::Node(name.to_owned()));
    })
}

impl Reconciler for Lifecycle {
    type Key = Work;

    async fn reconcile(&self, work: &Work, writer: &Writer) -> Result<Next, Error> {
        match work {
            Work::Monitor => {
                let heartbeat =
                    |node: &Node| Heartbeat::of(node, self.leases.named(LEASE_NAMESPACE, node.name()).as_deref());
                let due = self.monitor.lock().observe(&self.nodes.list(), heartbeat, Instant::now());
                due.into_iter().for_each(|name| self.queue.add(Work::Node(name)));
                self.queue.add(Work::Admit);
                Ok(Next::After(self.period))
            }
            Work::Admit => {
                let (admitted, wait) = self.monitor.lock().admit(Instant::now());
                admitted.into_iter().for_each(|name| self.queue.add(Work::Node(name)));
                Ok(wait.map_or(Next::Done, Next::After))
            }
            Work::Node(name) => self.reconcile_node(name, writer).await.map(|()| Next::Done),
        }
    }
}

impl Lifecycle {
    async fn reconcile_node(&self, name: &str, writer: &Writer) -> Result<(), Error> {
        let Some(node) = self.nodes.named("", name) else { return Ok(()) };
        let is_silent = self.monitor.lock().is_silent(&node, Instant::now());
        if is_silent && self.confirm_silence(name, writer).await? {
            // The event of that write queues the node again.
            return Ok(());
        }
        let eviction = self.monitor.lock().eviction(&node);
        let patched = match plan::with_taints_and_labels(&node, eviction, self.clock.now()) {
            Some(new) => writer.patch(&*node, &new).await.map(drop),
            None => Ok(()),
        };
        self.mark_pods_not_ready(&node, writer).await?;
        Ok(patched?)
    }

    /// Sets the conditions to `Unknown` unless the server has a heartbeat that the caches lack. Returns whether it wrote.
    async fn confirm_silence(&self, name: &str, writer: &Writer) -> Result<bool, Error> {
        let Some(node) = writer.read::<Node>("", name).await? else { return Ok(false) };
        // The Lease is read last: the write fails if the Node has changed meanwhile, but not if the Lease has.
        let selection = Selection { fields: format!("metadata.name={name}"), ..Selection::default() };
        let lease = self.live_leases.list(&ListOptions { selection, ..ListOptions::default() }).await?.pop();
        let is_silent = self.monitor.lock().confirm(&node, Heartbeat::of(&node, lease.as_ref()), Instant::now());
        if !is_silent || plan::is_unknown(&node) {
            return Ok(false);
        }
        writer.update_status(&plan::with_unknown_conditions(node, self.clock.now())).await?;
        Ok(true)
    }

    /// Marks each pod once per outage: a kubelet that is alive may report it ready again, and has the last word.
    async fn mark_pods_not_ready(&self, node: &Node, writer: &Writer) -> Result<(), Error> {
        let status = plan::unready_status(node);
        let mut pods = if status.is_some() { self.pods.on_node(node.name()) } else { Vec::new() };
        {
            let mut monitor = self.monitor.lock();
            let marked = monitor.marked_pods(node, Instant::now());
            pods.retain(|pod| pod.is_ready() && !marked.contains(pod.uid()));
        }
        if pods.is_empty() || writer.read::<Node>("", node.name()).await?.is_none_or(|live| live.is_ready()) {
            return Ok(());
        }
        let mut result = Ok(());
        for pod in pods {
            match writer.update_status(&plan::not_ready(&pod, self.clock.now())).await {
                Ok(_) => {
                    self.recorder.warning(&pod, "NodeNotReady", "Node is not ready");
                    self.monitor.lock().marked_pods(node, Instant::now()).insert(pod.uid().to_owned());
                }
                Err(error) if error.is_not_found() => {}
                Err(error) => result = Err(error.into()),
            }
        }
        result
    }
}
