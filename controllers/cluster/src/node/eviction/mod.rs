//! The taint eviction controller: deletes pods that do not tolerate a `NoExecute` taint of their node, or not any longer.
//!
//! `tolerationSeconds` count for each taint from when this process first sees it on the pod's node, so a new leader starts them anew.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::events::Recorder;
use fairlead_client::typed::{Delta, Lister};
use fairlead_sync::Mutex;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, Pod};
use tokio::time::Instant;

use super::{ACCOUNT, mark_disrupted};
use crate::Settings;
use crate::support::RecorderExt as _;

mod plan;

const WORKERS: usize = 8;
const REASON: &str = "TaintManagerEviction";

struct TaintEviction {
    pods: Lister<Pod>,
    nodes: Lister<Node>,
    /// The UID of each pod whose time is running, and its countdown for each taint.
    countdowns: Mutex<HashMap<Key, (String, Vec<plan::Countdown>)>>,
    clock: Clock,
    recorder: Recorder,
}

pub(crate) async fn run(context: Context, _: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("noexec_taint_pod", ACCOUNT)?;
    let pods = controller.watch::<Pod>(|delta, queue| {
        let is_same = matches!(&delta, Delta::Updated { old, new }
            if old.spec().node_name() == new.spec().node_name() && old.spec().tolerations() == new.spec().tolerations());
        if !is_same && !delta.object().spec().node_name().is_empty() {
            queue.add(delta.key());
        }
    });
    let lister = pods.clone();
    let nodes = controller.watch::<Node>(move |delta, queue| {
        let is_relevant = match &delta {
            Delta::Updated { old, new } => plan::evicting_taints(old).ne(plan::evicting_taints(new)),
            Delta::Added(node) | Delta::Deleted(node) => plan::evicting_taints(node).next().is_some(),
        };
        if is_relevant {
            lister.on_node(delta.object().name()).iter().for_each(|pod| queue.add(Key::of(pod)));
        }
    });
    let (clock, recorder) = (context.clock(), controller.recorder("taint-eviction-controller"));
    controller.run(WORKERS, TaintEviction { pods, nodes, countdowns: Mutex::default(), clock, recorder }).await
}

impl Reconciler for TaintEviction {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(pod) = self.pods.get(key).filter(|pod| !pod.is_terminating()) else {
            self.countdowns.lock().remove(key);
            return Ok(Next::Done);
        };
        let node_name = pod.spec().node_name();
        let (now, running) = (Instant::now(), self.countdowns.lock().remove(key));
        let running = running.filter(|(uid, _)| uid == pod.uid()).map(|(_, running)| running).unwrap_or_default();
        let on = |node: &Node| plan::countdowns(&pod, node, &running, now);
        let countdowns = self.nodes.named("", node_name).map(|node| on(&node)).unwrap_or_default();
        let Some(left) = plan::time_left(&countdowns, now) else {
            if !running.is_empty() {
                self.recorder.normal(&pod, REASON, format!("Cancelling deletion of Pod {key}"));
            }
            return Ok(Next::Done);
        };
        self.countdowns.lock().insert(key.clone(), (pod.uid().to_owned(), countdowns));
        if !left.is_zero() {
            return Ok(Next::After(left));
        }
        let live = writer.read::<Node>("", node_name).await?;
        if live.and_then(|node| plan::time_left(&on(&node), now)) != Some(Duration::ZERO) {
            // The cache is behind. The taint may be back before it catches up, and then there is no event.
            return Ok(Next::Retry);
        }
        let mut marked = pod.to_mut();
        let message = "Taint manager: deleting due to NoExecute taint";
        mark_disrupted(&mut marked, "DeletionByTaintManager", message, self.clock.now());
        // This fails if the pod has changed, for example by gaining a toleration.
        writer.patch_status(&*pod, &marked).await?;
        self.recorder.normal(&pod, REASON, format!("Marking for deletion Pod {key}"));
        writer.delete(&*pod).await?;
        Ok(Next::Done)
    }
}
