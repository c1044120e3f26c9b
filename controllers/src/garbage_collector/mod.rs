//! Deletes what belongs to nobody that is left, and orders the ends of those who take others with them.
//!
//! ```text
//!  discovery ─▶ monitors: a metadata informer a resource ─▶ graph ─▶ queue of uids ─▶ act: ask the API, plan, do
//! ```
//!
//! Promises: nothing is deleted that has an owner; an owner counts as absent only when the API has said so, by name and uid or
//! by a deletion event, and not because an informer does not know it.
//! An object that changed since it was looked at is looked at again.
//! Does not promise: that an object made while its owner is already being deleted without it is spared, as upstream does not.
//! Source: upstream `pkg/controller/garbagecollector`.

mod act;
mod graph;
mod monitors;
mod plan;

use std::collections::HashSet;
use std::sync::Arc;

use fairlead_client::controller::{Context, Error};
use fairlead_client::workqueue::Queue;
use fairlead_sync::Mutex;

use graph::{Graph, Uid};
use monitors::Monitors;

/// The graph, and whom to look at because of it; cheap to clone.
#[derive(Clone, Debug)]
struct Relations {
    graph: Arc<Mutex<Graph>>,
    queue: Queue<Uid>,
}

impl Relations {
    /// Changes the graph, and has a look at whom that concerns.
    fn change(&self, how: impl FnOnce(&mut Graph) -> HashSet<Uid>) {
        let next = how(&mut self.graph.lock());
        next.into_iter().for_each(|uid| self.queue.add(uid));
    }
}

/// Runs until the end of the term.
///
/// # Errors
/// When it has panicked.
pub(crate) async fn run(context: Context, workers: usize) -> Result<(), Error> {
    let controller = context
        .controller("garbage_collector_attempt_to_delete", "generic-garbage-collector")?
        .logged_as("garbage_collector");
    let relations = Relations { graph: Arc::default(), queue: controller.queue().clone() };
    let client = controller.client().clone();
    let monitors = Arc::new(Monitors::new(relations.clone(), client.clone()));
    let watching = monitors.run(&context);
    tokio::pin!(watching);
    tokio::select! {
        biased;
        ended = &mut watching => return ended,
        () = monitors.complete() => {}
    }
    let recorder = controller.recorder("garbage-collector-controller");
    let collector = act::Collector::new(client, relations, Arc::clone(&monitors), recorder);
    tokio::try_join!(watching, controller.run(workers, collector)).map(drop)
}
