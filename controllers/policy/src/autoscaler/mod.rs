//! The HorizontalPodAutoscaler controller: periodically sets the scale of each target from its metrics.

mod metrics;
mod plan;
mod propose;
mod replicas;
mod round;

use std::collections::HashMap;
use std::sync::Arc;

use fairlead_api::selector::Labels;
use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::typed::{Delta, Lister};
use fairlead_sync::Mutex;
use fairlead_typed::autoscaling_v2::HorizontalPodAutoscaler;
use fairlead_typed::core_v1::Pod;

use crate::Settings;
use crate::catalog::Catalog;

/// What is remembered about one autoscaler.
struct Memory {
    uid: String,
    history: plan::History,
    /// The selector of its target, to detect autoscalers that share pods.
    selector: Option<Arc<Labels>>,
}

struct Autoscalers {
    autoscalers: Lister<HorizontalPodAutoscaler>,
    pods: Lister<Pod>,
    catalog: Catalog,
    memories: Mutex<HashMap<Key, Memory>>,
    settings: Arc<Settings>,
    recorder: Recorder,
    clock: Clock,
}

pub(crate) async fn run(context: Context, settings: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("horizontalpodautoscaler", "horizontal-pod-autoscaler")?;
    let autoscalers = controller.watch::<HorizontalPodAutoscaler>(|delta, queue| {
        if !matches!(&delta, Delta::Updated { old, new } if old.spec() == new.spec()) {
            queue.add(delta.key());
        }
    });
    let reconciler = Autoscalers {
        autoscalers,
        pods: controller.lister(),
        catalog: Catalog::new(controller.client()),
        memories: Mutex::default(),
        settings: Arc::clone(&settings),
        recorder: controller.recorder("horizontal-pod-autoscaler"),
        clock: context.clock(),
    };
    controller.run(settings.autoscaler_workers, reconciler).await
}

impl Reconciler for Autoscalers {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(autoscaler) = self.autoscalers.get(key) else {
            self.memories.lock().remove(key);
            return Ok(Next::Done);
        };
        let status = round::run(self, &autoscaler, writer.client()).await;
        // A failed write waits for the next period too: an early round would scale again on the same samples.
        if status != *autoscaler.status()
            && let Err(error) = writer.update_status(&autoscaler.to_mut().with_status(status)).await
        {
            self.recorder.record(&**autoscaler, Severity::Warning, "FailedUpdateStatus", error.to_string());
        }
        Ok(Next::After(self.settings.autoscaler_sync_period))
    }
}

#[cfg(test)]
mod autoscaler_test;
