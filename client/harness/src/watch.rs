//! Watch streams.

use std::time::Duration;

use bytes::Bytes;
use fairlead_client::fake::wire::{Selection, Target};
use futures::stream::{self, Stream, StreamExt as _};

use crate::cluster::Cluster;

/// The events after a revision, or the current state and what follows it.
pub(crate) fn events(cluster: Cluster, selection: Selection, target: &Target) -> impl Stream<Item = Bytes> + use<> {
    let mut initial = Vec::new();
    let revision = target.parameter("resourceVersion").parse().ok();
    let revision = revision.filter(|_| !target.query.contains_key("sendInitialEvents")).unwrap_or_else(|| {
        let objects = &cluster.state().store.objects;
        initial = selection.initial_events(objects);
        objects.revision()
    });
    let seconds = target.parameter("timeoutSeconds").parse().unwrap_or(3_600);
    let watch = Watch { cluster, selection, revision };
    let following = stream::unfold(watch, async |mut watch| Some((watch.next().await, watch)));
    stream::iter(initial).chain(following).take_until(tokio::time::sleep(Duration::from_secs(seconds)))
}

struct Watch {
    cluster: Cluster,
    selection: Selection,
    revision: usize,
}

impl Watch {
    async fn next(&mut self) -> Bytes {
        let mut changed = self.cluster.subscribe();
        loop {
            if let Some((due, event)) = self.pending() {
                tokio::time::sleep_until(due).await;
                return event;
            }
            changed.changed().await.expect("the cluster holds the sender");
        }
    }

    /// The next event, and when to send it.
    fn pending(&mut self) -> Option<(tokio::time::Instant, Bytes)> {
        let state = self.cluster.state();
        if state.frozen.contains(&self.selection.resource) {
            return None;
        }
        for change in state.store.objects.changes_after(self.revision) {
            self.revision += 1;
            if let Some(event) = self.selection.event(change) {
                return Some((change.at + state.watch_delay, event));
            }
        }
        None
    }
}
