//! The pod garbage collector: force-deletes pods that no kubelet will remove, and the oldest finished pods when there are too many.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::rest::{self, DeleteOptions};
use fairlead_client::typed::{Cached, Lister};
use fairlead_errors::chain;
use fairlead_sync::Mutex;
use fairlead_typed::core_v1::{Node, Pod};
use futures::StreamExt as _;
use tokio::time::Instant;

use super::mark_disrupted;
use crate::Settings;

mod plan;

const PERIOD: Duration = Duration::from_secs(20);

/// How long a node must be missing. A kubelet registers again within this time if only its Node object was deleted.
const QUARANTINE: Duration = Duration::from_secs(40);

const CONCURRENT_DELETES: usize = 16;

struct PodGc {
    pods: Lister<Pod>,
    nodes: Lister<Node>,
    threshold: i64,
    missing_since: Mutex<HashMap<String, Instant>>,
    clock: Clock,
}

pub(crate) async fn run(context: Context, settings: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<&'static str>("pod_garbage_collector", "pod-garbage-collector")?;
    controller.queue().add("pods");
    let reconciler = PodGc {
        pods: controller.lister(),
        nodes: controller.lister(),
        threshold: settings.pod_gc.terminated_threshold,
        missing_since: Mutex::default(),
        clock: context.clock(),
    };
    controller.run(1, reconciler).await
}

impl Reconciler for PodGc {
    type Key = &'static str;

    /// Failures are logged and left to the next pass, so that one pod cannot hold up the others.
    async fn reconcile(&self, _: &&'static str, writer: &Writer) -> Result<Next, Error> {
        let mut garbage = plan::garbage(self.pods.list(), |name| self.nodes.named("", name), self.threshold);
        {
            let mut since = self.missing_since.lock();
            since.retain(|name, _| garbage.orphaned.contains_key(name));
            garbage
                .orphaned
                .retain(|name, _| since.entry(name.clone()).or_insert_with(Instant::now).elapsed() >= QUARANTINE);
        }
        for (name, pods) in garbage.orphaned {
            if confirm(writer, &name, |node| node.is_none()).await {
                self.delete_all(writer, pods, true).await;
            }
        }
        for (name, pods) in garbage.stranded {
            if confirm(writer, &name, |node| node.is_some_and(plan::is_out_of_service)).await {
                self.delete_all(writer, pods, false).await;
            }
        }
        self.delete_all(writer, garbage.unconditional, false).await;
        Ok(Next::After(PERIOD))
    }
}

/// Whether a live read of the node confirms what the cache shows.
async fn confirm(writer: &Writer, name: &str, holds: fn(Option<&Node>) -> bool) -> bool {
    match writer.read::<Node>("", name).await {
        Ok(node) => holds(node.as_ref()),
        Err(error) => {
            tracing::warn!(node = name, error = chain(&error), "cannot read the node; keeping its pods");
            false
        }
    }
}

impl PodGc {
    async fn delete_all(&self, writer: &Writer, pods: Vec<Cached<Pod>>, are_orphans: bool) {
        let delete = |pod: Cached<Pod>| async move {
            if let Err(error) = self.delete(writer, &pod, are_orphans).await
                && !error.is_not_found()
            {
                tracing::warn!(
                    namespace = pod.namespace(),
                    pod = pod.name(),
                    error = chain(&error),
                    "cannot delete the pod"
                );
            }
        };
        futures::stream::iter(pods).for_each_concurrent(CONCURRENT_DELETES, delete).await;
    }

    async fn delete(&self, writer: &Writer, pod: &Pod, is_orphan: bool) -> Result<(), rest::Error> {
        // Owners such as Jobs wait for a final phase.
        if !pod.is_finished() {
            let mut failed = pod.clone();
            failed.status_mut().set_phase("Failed");
            failed.status_mut().set_observed_generation(pod.generation());
            if is_orphan {
                mark_disrupted(&mut failed, "DeletionByPodGC", "PodGC: node no longer exists", self.clock.now());
            }
            writer.patch_status(pod, &failed).await?;
        }
        writer.delete_with(pod, DeleteOptions { grace_seconds: Some(0), ..DeleteOptions::default() }).await
    }
}
