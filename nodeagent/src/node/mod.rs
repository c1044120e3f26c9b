//! The Node and its Lease.
//!
//! Requests are those that the Node authorizer and NodeRestriction allow: the node's own Node is created, read, watched by name
//! and patched, and its own Lease is created, read and updated.

pub(crate) mod lease;
pub(crate) mod owner;
pub(crate) mod plan;
pub(crate) mod reporter;
mod runtime_state;

use std::collections::HashMap;
use std::sync::Arc;

use fairlead_client::cache::InformerOptions;
use fairlead_client::events::{Recorder, Reference, Severity};
use fairlead_client::rest::{Client, Selection};
use fairlead_client::typed::{Api, Delta, Informer};
use fairlead_typed::core_v1::Node;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The registered Node; `None` until there has been one.
pub(crate) type NodeWatch = watch::Receiver<Option<Arc<Node>>>;

/// The latest change that the watch has shown, for each node's name.
pub(crate) type Subscribers = HashMap<String, watch::Sender<Option<Delta<Node>>>>;

/// Records events about a node.
#[derive(Clone, Debug)]
pub(crate) struct NodeEvents {
    pub(crate) recorder: Recorder,
    pub(crate) node: String,
}

impl NodeEvents {
    pub(crate) fn normal(&self, reason: &'static str, message: String) {
        self.recorder.record(self.reference(), Severity::Normal, reason, message);
    }

    pub(crate) fn warning(&self, reason: &'static str, message: String) {
        self.recorder.record(self.reference(), Severity::Warning, reason, message);
    }

    /// `kubectl describe node` looks for events whose UID is the node's name.
    fn reference(&self) -> Reference {
        Reference { uid: self.node.clone(), ..Reference::from(&*Node::named("", &self.node)) }
    }
}

/// One watch for all nodes of the agent. Never returns.
pub(crate) async fn watch_nodes(client: &Client, subscribers: Subscribers) {
    let fields = match subscribers.keys().next() {
        Some(name) if subscribers.len() == 1 => format!("metadata.name={name}"),
        _ => String::new(),
    };
    let options = InformerOptions { selection: Selection { fields, ..Selection::default() }, ..Default::default() };
    let informer = Informer::<Node>::new(&Api::new(client), options);
    let mut changes = informer.changes(None);
    let dispatch = async {
        while let Some(delta) = changes.next().await {
            if let Some(subscriber) = subscribers.get(delta.object().name()) {
                subscriber.send_replace(Some(delta));
            }
        }
    };
    tokio::join!(informer.run(CancellationToken::new()), dispatch);
}
