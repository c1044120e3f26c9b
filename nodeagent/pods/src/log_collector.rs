//! The hooks through which containers' logs are collected before the pod manager deletes them.

use std::path::{Path, PathBuf};

use fairlead_typed::core_v1::Pod;
use futures::future::BoxFuture;

use crate::files;
use crate::shared::Shared;

/// Collects containers' log files.
pub trait LogCollector: std::fmt::Debug + Send + Sync {
    /// Called before a container starts, and whenever it is observed. It must not block.
    fn track(&self, pod: &Pod, container: &str, attempt: u32, id: &str, log: &Path, has_exited: bool);

    /// Awaited before a pod's log directory, a container's log or a rotated file is deleted. It must bound its own time.
    fn drain(&self, path: PathBuf) -> BoxFuture<'static, ()>;
}

impl Shared {
    pub(crate) fn track_log(&self, pod: &Pod, container: &str, attempt: u32, id: &str, has_exited: bool) {
        if let Some(collector) = self.log_collector.get() {
            let log = self.settings.pod_log_directory(pod).join(files::log_name(container, attempt));
            collector.track(pod, container, attempt, id, &log, has_exited);
        }
    }

    pub(crate) async fn drain_log(&self, path: &Path) {
        if let Some(collector) = self.log_collector.get() {
            collector.drain(path.to_owned()).await;
        }
    }

    pub(crate) async fn drain_pod_logs(&self, uid: &str) {
        if let Some(collector) = self.log_collector.get() {
            for directory in files::log_directories(&self.settings, uid) {
                collector.drain(directory).await;
            }
        }
    }
}
