//! The CPU and memory usage of nodes and their pods, read on demand from each kubelet's `/stats/summary` and cached briefly.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::to_bytes;
use fairlead_api::object::Object;
use fairlead_sync::Mutex;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Node;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};

use super::Nodes;
use super::dial::{self, Target};

/// How long a node's summary, or the failure to read it, is cached.
const CACHE_TTL: Duration = Duration::from_secs(5);
/// Nodes that are read at a time, for all requests together.
const CONCURRENCY: usize = 128;
/// After this time a request goes on with the nodes that have responded.
const DEADLINE: Duration = Duration::from_secs(15);
const SUMMARY_MAX: usize = 16 * 1024 * 1024;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Summary {
    pub(super) node: Stats,
    pub(super) pods: Option<Vec<PodStats>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PodStats {
    pub(super) pod_ref: PodReference,
    pub(super) containers: Option<Vec<Stats>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PodReference {
    pub(super) namespace: String,
    pub(super) name: String,
}

/// Of a node or a container.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Stats {
    pub(super) name: String,
    pub(super) cpu: Option<Cpu>,
    pub(super) memory: Option<Memory>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Cpu {
    pub(super) time: Option<String>,
    pub(super) usage_nano_cores: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Memory {
    pub(super) working_set_bytes: Option<u64>,
}

/// The lock is held while the node is read, so that concurrent requests share one read.
type Slot = tokio::sync::Mutex<Option<(Instant, Option<Arc<Summary>>)>>;

#[derive(Debug)]
pub(super) struct Usage {
    nodes: Arc<Nodes>,
    slots: Mutex<HashMap<String, Arc<Slot>>>,
    reading: Semaphore,
}

impl Usage {
    pub(super) fn new(nodes: Arc<Nodes>) -> Usage {
        Usage { nodes, slots: Mutex::default(), reading: Semaphore::new(CONCURRENCY) }
    }

    /// The summaries of those of `nodes` that respond, by node name.
    pub(super) async fn of(&self, nodes: &[Arc<Object>]) -> HashMap<String, Arc<Summary>> {
        let mut pending = FuturesUnordered::new();
        for (node, slot) in nodes.iter().zip(self.slots(nodes)) {
            pending.push(self.cached(Arc::clone(node), slot));
        }
        let (deadline, mut summaries) = (Instant::now() + DEADLINE, HashMap::new());
        while let Ok(Some(summary)) = timeout_at(deadline, pending.next()).await {
            summaries.extend(summary);
        }
        summaries
    }

    fn slots(&self, nodes: &[Arc<Object>]) -> Vec<Arc<Slot>> {
        let mut slots = self.slots.lock();
        let is_fresh = |slot: &Slot| {
            slot.try_lock().is_ok_and(|entry| entry.as_ref().is_some_and(|(at, _)| at.elapsed() < CACHE_TTL))
        };
        slots.retain(|_, slot| Arc::strong_count(slot) > 1 || is_fresh(slot));
        nodes.iter().map(|node| Arc::clone(slots.entry(node.name().to_owned()).or_default())).collect()
    }

    async fn cached(&self, node: Arc<Object>, slot: Arc<Slot>) -> Option<(String, Arc<Summary>)> {
        let mut entry = slot.lock().await;
        if entry.as_ref().is_none_or(|(at, _)| at.elapsed() >= CACHE_TTL) {
            let _permit = self.reading.acquire().await;
            let result = timeout(self.nodes.dialer.kubelet_timeout(), self.read(Node::from_ref(&node))).await;
            let result = result.unwrap_or_else(|_| Err("the kubelet did not respond in time".to_owned()));
            if let Err(error) = &result {
                tracing::warn!(node = node.name(), error = error.as_str(), "cannot read a node's resource usage");
            }
            *entry = Some((Instant::now(), result.ok().map(Arc::new)));
        }
        let summary = entry.as_ref()?.1.clone()?;
        Some((node.name().to_owned(), summary))
    }

    async fn read(&self, node: &Node) -> Result<Summary, String> {
        let target = Target::kubelet(self.nodes.dialer.kubelet(node).map_err(|status| status.message)?);
        let request = dial::request("/stats/summary", "only_cpu_and_memory=true").map_err(|status| status.message)?;
        let response = self.nodes.dialer.send(&target, request).await.map_err(|error| error.to_string())?;
        if !response.status().is_success() {
            let (head, body) = response.into_parts();
            let text = to_bytes(body, super::rejection::BODY_BYTES_MAX).await.unwrap_or_default();
            return Err(format!("the kubelet responded with {}: {}", head.status, String::from_utf8_lossy(&text)));
        }
        let body = to_bytes(response.into_body(), SUMMARY_MAX).await.map_err(|error| error.to_string())?;
        serde_json::from_slice(&body).map_err(|error| format!("malformed summary: {error}"))
    }
}
