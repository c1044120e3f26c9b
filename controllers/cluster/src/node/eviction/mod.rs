//! The taint eviction controller: deletes pods that do not tolerate a `NoExecute` taint of their node, or not any longer.
//!
//! `tolerationSeconds` count from when this process first sees the pod on the tainted node, so a new leader starts them anew.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::events::Recorder;
use fairlead_client::typed::{Delta, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, Pod};
use tokio::time::Instant;

use super::{ACCOUNT, mark_disrupted};
use crate::Settings;
use crate::support::{RecorderExt as _, lock};

mod plan;

const WORKERS: usize = 8;
const REASON: &str = "TaintManagerEviction";

/// Longer waits are split, since `tolerationSeconds` can exceed what a timer holds.
const WAIT_MAX: Duration = Duration::from_secs(24 * 3600);

struct TaintEviction {
    pods: Lister<Pod>,
    nodes: Lister<Node>,
    /// The UID of each pod whose time is running, and since when.
    countdowns: Mutex<HashMap<Key, (String, Instant)>>,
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
            lock(&self.countdowns).remove(key);
            return Ok(Next::Done);
        };
        let node_name = pod.spec().node_name();
        let Some(tolerated) = self.nodes.named("", node_name).and_then(|node| plan::tolerated_for(&pod, &node)) else {
            if lock(&self.countdowns).remove(key).is_some_and(|(uid, _)| uid == pod.uid()) {
                self.recorder.normal(&pod, REASON, format!("Cancelling deletion of Pod {key}"));
            }
            return Ok(Next::Done);
        };
        let elapsed = self.elapsed(key, &pod);
        if elapsed < tolerated {
            return Ok(Next::After((tolerated - elapsed).min(WAIT_MAX)));
        }
        let live = writer.read::<Node>("", node_name).await?;
        if live.and_then(|node| plan::tolerated_for(&pod, &node)).is_none_or(|tolerated| elapsed < tolerated) {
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

impl TaintEviction {
    fn elapsed(&self, key: &Key, pod: &Pod) -> Duration {
        let mut countdowns = lock(&self.countdowns);
        if let Some((_, since)) = countdowns.get(key).filter(|(uid, _)| uid == pod.uid()) {
            return since.elapsed();
        }
        countdowns.insert(key.clone(), (pod.uid().to_owned(), Instant::now()));
        Duration::ZERO
    }
}
