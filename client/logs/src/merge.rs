//! Merges the nodes' responses. A slow consumer slows the nodes' reading, and nothing else.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap, VecDeque};
use std::time::Duration;

use fairlead_client::rest::{self, Client};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::node::NodeReader;
use crate::{Line, Query};

const QUEUE_ITEMS_MAX: usize = 64;
/// New lines are gathered for this long, or up to [`SORT_ITEMS_MAX`], and then sorted.
const SORT_WINDOW: Duration = Duration::from_millis(300);
const SORT_ITEMS_MAX: usize = 1024;
const NODE_LIST_PERIOD: Duration = Duration::from_secs(10);

/// Why a query cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The query is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The apiserver cannot be reached, or denies the request.
    #[error(transparent)]
    Request(#[from] rest::Error),
    /// The apiserver is upstream's, or an older Fairlead.
    #[error("this apiserver does not serve retained logs; use kubectl logs")]
    Unsupported,
}

/// What a query yields.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Item {
    /// A matching line.
    Line(Line),
    /// Lines may be missing: a node does not respond, or has a damaged block.
    Warning {
        /// The node's name.
        node: String,
        /// The cause.
        message: String,
    },
}

/// A running query. Dropping it ends its requests.
#[derive(Debug)]
pub struct Logs {
    items: Receiver<Item>,
    _task: AbortOnDropHandle<()>,
}

impl Logs {
    /// The next item; `None` at the end. Nothing is lost when the future is dropped.
    pub async fn next(&mut self) -> Option<Item> {
        self.items.recv().await
    }

    /// Whether [`Logs::next`] has an item at once.
    pub fn is_ready(&self) -> bool {
        !self.items.is_empty()
    }
}

/// Starts a query on all nodes.
///
/// # Errors
/// If it is invalid or denied. A node's failure is an [`Item::Warning`].
#[fairlead_task::compiled_once]
pub async fn read(client: &Client, query: &Query) -> Result<Logs, Error> {
    query.compile().map_err(Error::Invalid)?;
    if query.follow && query.until.is_some() {
        return Err(Error::Invalid("a query that follows has no end time".to_owned()));
    }
    let nodes = list_nodes(client, query).await?;
    let (output, items) = channel(QUEUE_ITEMS_MAX);
    let task = fairlead_task::spawn(run(client.clone(), query.clone(), nodes, output));
    Ok(Logs { items, _task: AbortOnDropHandle::new(task) })
}

async fn list_nodes(client: &Client, query: &Query) -> Result<BTreeSet<String>, Error> {
    #[derive(serde::Deserialize)]
    struct List {
        nodes: BTreeSet<String>,
    }
    // The limit is for a server that ignores `retained`, and sends the pod's log.
    match client.get_raw(query.path(), "retained=true&limitBytes=1".to_owned(), "application/json").await {
        Ok(body) => serde_json::from_slice(&body).map(|list: List| list.nodes).map_err(|_| Error::Unsupported),
        Err(error) if error.is_not_found() => Err(Error::Unsupported),
        Err(error) => Err(error.into()),
    }
}

async fn run(client: Client, query: Query, nodes: BTreeSet<String>, output: Sender<Item>) {
    let (live, arrivals) = channel(QUEUE_ITEMS_MAX);
    let start = |node: &str, query: &Query, backlog: Option<Sender<Item>>| {
        AbortOnDropHandle::new(fairlead_task::spawn(NodeReader::new(&client, query, node, backlog, live.clone()).run()))
    };
    let (mut readers, mut backlogs) = (HashMap::new(), Vec::new());
    for node in nodes {
        let (sender, backlog) = channel(QUEUE_ITEMS_MAX);
        readers.insert(node.clone(), start(&node, &query, Some(sender)));
        backlogs.push(backlog);
    }
    if merge(backlogs, query.tail, &output).await.is_none() || !query.follow {
        return;
    }
    let query = Query { tail: None, ..query };
    let track_nodes = async {
        loop {
            sleep(NODE_LIST_PERIOD).await;
            // The readers report an apiserver that is down.
            let Ok(nodes) = list_nodes(&client, &query).await else { continue };
            readers.retain(|node, _| nodes.contains(node));
            for node in nodes {
                readers.entry(node).or_insert_with_key(|node| start(node, &query, None));
            }
        }
    };
    tokio::select! {
        () = track_nodes => {}
        _ = forward(arrivals, &output) => {}
    }
}

/// Warnings sort first.
fn time_of(item: &Item) -> i64 {
    if let Item::Line(line) = item { line.time } else { i64::MIN }
}

/// Returns `None` if the output is closed.
pub(crate) async fn merge(mut inputs: Vec<Receiver<Item>>, tail: Option<usize>, output: &Sender<Item>) -> Option<()> {
    let (mut heads, mut order, mut latest) = (Vec::new(), BinaryHeap::new(), VecDeque::new());
    for (index, input) in inputs.iter_mut().enumerate() {
        heads.push(input.recv().await);
        order.extend(heads[index].as_ref().map(|item| Reverse((time_of(item), index))));
    }
    while let Some(Reverse((_, index))) = order.pop() {
        match (heads[index].take()?, tail) {
            (line @ Item::Line(_), Some(tail)) => {
                latest.push_back(line);
                latest.drain(..latest.len().saturating_sub(tail));
            }
            (item, _) => output.send(item).await.ok()?,
        }
        heads[index] = inputs[index].recv().await;
        order.extend(heads[index].as_ref().map(|item| Reverse((time_of(item), index))));
    }
    for item in latest {
        output.send(item).await.ok()?;
    }
    Some(())
}

async fn forward(mut arrivals: Receiver<Item>, output: &Sender<Item>) -> Option<()> {
    loop {
        let mut items = vec![arrivals.recv().await?];
        let deadline = Instant::now() + SORT_WINDOW;
        while items.len() < SORT_ITEMS_MAX
            && let Ok(Some(item)) = timeout_at(deadline, arrivals.recv()).await
        {
            items.push(item);
        }
        items.sort_by_key(time_of);
        for item in items {
            output.send(item).await.ok()?;
        }
    }
}
