//! What the server needs from the node agent.

use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;
use fairlead_cri::Runtime;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Container, ContainerStatus, Pod};
use futures::stream::BoxStream;

/// The node that a server presents.
#[async_trait]
pub trait Host: Send + Sync + 'static {
    /// The name of the Node object.
    fn node_name(&self) -> String;

    /// The node's pods with their latest status. Each has the UID that its containers are labelled with.
    fn pods(&self) -> Vec<Arc<Pod>>;

    /// The runtime that has their containers.
    fn runtime(&self) -> Arc<dyn Runtime>;

    /// The usage of the whole machine.
    async fn node_usage(&self) -> NodeUsage;

    /// The usage of a pod's volumes.
    async fn volume_usage(&self, _pod: &Pod) -> Vec<VolumeUsage> {
        Vec::new()
    }

    /// The `syncloop` health check.
    ///
    /// # Errors
    /// Why the agent is unhealthy.
    fn health(&self) -> Result<(), String>;

    /// The `KubeletConfiguration` in effect.
    fn configz(&self) -> serde_json::Value;

    /// The state of the built-in network, if it runs.
    async fn network(&self) -> Option<serde_json::Value> {
        None
    }

    /// The response to a query of the retained logs, or why the query is rejected. `None` if the node retains none.
    fn retained_logs(
        &self,
        _namespace: &str,
        _pod: &str,
        _query: &str,
    ) -> Option<Result<BoxStream<'static, Vec<u8>>, String>> {
        None
    }

    /// The progress of log shipping, as JSON.
    fn log_shipping(&self) -> Option<String> {
        None
    }

    /// Further metrics for `/metrics`, in Prometheus' text format.
    fn metrics(&self) -> String {
        String::new()
    }
    /// `/metrics/cadvisor`.
    ///
    /// # Errors
    /// If the runtime does not respond.
    async fn cadvisor_metrics(&self) -> Result<String, String> {
        Ok(String::new())
    }
    /// `/metrics/probes`.
    fn probe_metrics(&self) -> String {
        String::new()
    }
}

/// The usage of a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeUsage {
    /// When it booted.
    pub start_time: Option<SystemTime>,
    /// The CPU time used since then, on all cores.
    pub cpu_usage_nanos: u64,
    /// Memory in use, with all caches.
    pub memory_usage_bytes: u64,
    /// Memory in use, without inactive file pages.
    pub memory_working_set_bytes: u64,
    /// The capacity less the working set.
    pub memory_available_bytes: u64,
    /// The file system of the agent's root directory.
    pub filesystem: Option<FilesystemUsage>,
}

/// The usage of a file system, or of a directory in it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilesystemUsage {
    /// The size of the file system.
    pub capacity_bytes: u64,
    /// Its free space.
    pub available_bytes: u64,
    /// The space that the file system or the directory uses.
    pub used_bytes: u64,
    /// The file system's number of inodes.
    pub inodes: u64,
    /// Its free inodes.
    pub inodes_free: u64,
    /// The inodes that the file system or the directory uses.
    pub inodes_used: u64,
}

/// The usage of one volume of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeUsage {
    /// The volume's name in the pod's spec.
    pub name: String,
    /// The name of its PersistentVolumeClaim, if it has one.
    pub claim: Option<String>,
    /// What it uses.
    pub usage: FilesystemUsage,
}

pub(crate) fn find_pod(host: &dyn Host, namespace: &str, name: &str) -> Option<Arc<Pod>> {
    let matching = host.pods().into_iter().filter(|pod| pod.namespace() == namespace && pod.name() == name);
    // A deleted pod may still be stopping while its replacement of the same name starts.
    matching.max_by_key(|pod| pod.meta().creation_timestamp())
}

/// A regular, init or ephemeral container.
pub(crate) fn find_container<'a>(pod: &'a Pod, name: &str) -> Option<&'a Container> {
    let ephemeral = pod.spec().ephemeral_containers().iter().map(|each| each.as_container());
    pod.spec().all_containers().chain(ephemeral).find(|each| each.name() == name)
}

pub(crate) fn container_status<'a>(pod: &'a Pod, name: &str) -> Option<&'a ContainerStatus> {
    let status = pod.status();
    let lists = [status.container_statuses(), status.init_container_statuses(), status.ephemeral_container_statuses()];
    lists.into_iter().flat_map(|list| list.iter()).find(|status| status.name() == name)
}
