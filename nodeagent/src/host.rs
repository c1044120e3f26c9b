//! One node's pods, runtime and machine, as the HTTPS port sees them.

use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;
use fairlead_cri::Runtime;
use fairlead_pods::PodManager;
use fairlead_server::{FilesystemUsage, Host, NodeUsage, VolumeUsage};
use fairlead_typed::core_v1::Pod;
use futures::stream::BoxStream;

use crate::Config;
use crate::machine::cgroup::Cgroups;
use crate::machine::usage;
use crate::node::plan::Profile;

#[derive(Clone)]
pub(crate) struct NodeHost {
    pub(crate) name: String,
    pub(crate) config: Arc<Config>,
    pub(crate) profile: Arc<Profile>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) pods: PodManager,
    /// `None` for a fake node.
    pub(crate) cgroups: Option<Cgroups>,
    pub(crate) network: Option<Arc<fairlead_net::Network>>,
    pub(crate) logs: Option<Arc<fairlead_logs::Archive>>,
    pub(crate) started: SystemTime,
}

impl NodeHost {
    /// Runs a measurement that may block.
    pub(crate) async fn blocking<T: Default + Send + 'static>(
        &self,
        measure: impl FnOnce(&NodeHost) -> T + Send + 'static,
    ) -> T {
        let host = self.clone();
        fairlead_task::spawn_blocking(move || measure(&host)).await.unwrap_or_default()
    }

    async fn filesystem(&self) -> Option<FilesystemUsage> {
        self.blocking(|host| usage::filesystem(&host.config.root_dir)).await
    }
}

#[async_trait]
impl Host for NodeHost {
    fn node_name(&self) -> String {
        self.name.clone()
    }

    fn pods(&self) -> Vec<Arc<Pod>> {
        self.pods.pods()
    }

    fn runtime(&self) -> Arc<dyn Runtime> {
        Arc::clone(&self.runtime)
    }

    async fn node_usage(&self) -> NodeUsage {
        let mut node = NodeUsage { start_time: Some(self.started), ..NodeUsage::default() };
        if let Some(cgroups) = &self.cgroups {
            let memory = usage::memory(cgroups).unwrap_or_default();
            (node.memory_usage_bytes, node.memory_working_set_bytes) = (memory.usage, memory.working_set);
            node.cpu_usage_nanos = usage::cpu_nanos();
            node.filesystem = self.filesystem().await;
        } else {
            // A fake node uses what its containers claim to.
            for stats in self.runtime.container_stats().await.unwrap_or_default() {
                node.cpu_usage_nanos += stats.cpu.and_then(|cpu| cpu.usage_core_nano_seconds).unwrap_or_default().value;
                node.memory_usage_bytes +=
                    stats.memory.and_then(|memory| memory.working_set_bytes).unwrap_or_default().value;
            }
            node.memory_working_set_bytes = node.memory_usage_bytes;
        }
        node.memory_available_bytes = self.profile.machine.memory.saturating_sub(node.memory_working_set_bytes);
        node
    }

    async fn volume_usage(&self, pod: &Pod) -> Vec<VolumeUsage> {
        let (volumes, claims) = (self.pods.disk_usage(pod.uid()).await.volumes, self.pods.claim_usage(pod.uid()));
        if volumes.is_empty() && claims.is_empty() {
            return Vec::new();
        }
        let filesystem = self.filesystem().await.unwrap_or_default();
        let usage_of = |volume: &fairlead_typed::core_v1::Volume| {
            if let Some((claim, stats)) = claims.get(volume.name()) {
                let ([capacity_bytes, available_bytes, used_bytes], [inodes, inodes_free, inodes_used]) =
                    (stats.bytes, stats.inodes);
                let usage =
                    FilesystemUsage { capacity_bytes, available_bytes, used_bytes, inodes, inodes_free, inodes_used };
                return Some(VolumeUsage { name: volume.name().to_owned(), claim: Some(claim.clone()), usage });
            }
            let used = volumes.get(volume.name())?;
            let base = if used.in_memory { FilesystemUsage::default() } else { filesystem.clone() };
            Some(VolumeUsage {
                name: volume.name().to_owned(),
                claim: None,
                usage: FilesystemUsage { used_bytes: used.bytes, inodes_used: used.inodes, ..base },
            })
        };
        pod.spec().volumes().iter().filter_map(usage_of).collect()
    }

    fn health(&self) -> Result<(), String> {
        self.pods.health()
    }

    async fn network(&self) -> Option<serde_json::Value> {
        serde_json::to_value(self.network.as_ref()?.status().await).ok()
    }

    fn retained_logs(
        &self,
        namespace: &str,
        pod: &str,
        query: &str,
    ) -> Option<Result<BoxStream<'static, Vec<u8>>, String>> {
        // Simulated containers print nothing, so an empty response is complete.
        (self.logs.is_some() || self.config.pods.fake)
            .then(|| fairlead_logs::search(self.logs.clone(), namespace, pod, query))
    }

    fn log_shipping(&self) -> Option<String> {
        self.logs.as_ref().map(|archive| archive.report())
    }

    fn metrics(&self) -> String {
        crate::metrics::text(self)
    }

    async fn cadvisor_metrics(&self) -> Result<String, String> {
        crate::metrics::cadvisor::text(self).await.map_err(|error| format!("cannot list containers: {error}"))
    }

    fn probe_metrics(&self) -> String {
        self.pods.probe_metrics()
    }

    fn configz(&self) -> serde_json::Value {
        self.config.document.clone()
    }
}
