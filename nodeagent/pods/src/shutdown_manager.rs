//! Graceful node shutdown: terminates pods for good, by priority, while the agent and the network still run.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::watch;

use crate::PodManager;
use crate::shared::{Slot, Stage, Verdict};

/// How long after its grace period a group may take to be unmounted and reported.
const CLEANUP_TIME: Duration = Duration::from_secs(2);

async fn terminate(slot: &Slot, grace: Duration) {
    let verdict = Verdict::new("Terminated", "Pod was terminated in response to imminent node shutdown.");
    slot.evict(Verdict { grace: Some(grace), is_disruption: true, ..verdict }).await;
    // Its CSI plugin may be in the next group.
    drop(slot.view.subscribe().wait_for(|view| view.volumes.is_none()).await);
    drop(slot.desired.subscribe().wait_for(|it| slot.is_static || it.is_removed || it.pod.is_finished()).await);
}

impl PodManager {
    /// Rejects new pods from now on, and terminates the others in groups. `periods` has each group's lowest priority and
    /// longest grace period; pods below all priorities join the first group.
    #[fairlead_task::compiled_once]
    pub async fn shut_down(&self, periods: &BTreeMap<i64, Duration>) {
        self.0.is_shutting_down.send_replace(true);
        let mut left = self.0.slots();
        for (index, period) in periods.values().enumerate() {
            let next = periods.keys().nth(index + 1).copied().unwrap_or(i64::MAX);
            left.retain(|slot| slot.stage() < Stage::Stopped);
            let group: Vec<_> = left.extract_if(.., |slot| slot.pod().spec().priority().unwrap_or(0) < next).collect();
            let stopped = join_all(group.iter().map(|slot| terminate(slot, *period)));
            if tokio::time::timeout(*period + CLEANUP_TIME, stopped).await.is_err() {
                tracing::warn!(
                    ?period,
                    "some pods were not stopped, unmounted and reported within their shutdown grace period"
                );
            }
        }
    }

    /// Admits pods again after a shutdown was cancelled.
    pub fn cancel_shutdown(&self) {
        self.0.is_shutting_down.send_if_modified(std::mem::take);
    }

    /// Whether the node is shutting down.
    pub fn shutting_down(&self) -> watch::Receiver<bool> {
        self.0.is_shutting_down.subscribe()
    }
}
