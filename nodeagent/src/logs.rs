//! Connects a node's pods to its retained logs.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use fairlead_client::rest::Client;
use fairlead_logs::Archive;
use fairlead_pods::LogCollector;
use fairlead_typed::core_v1::Pod;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::watch;

use crate::Config;
use crate::config::RuntimeChoice;
use crate::host::NodeHost;

/// A file system refuses writes somewhat before its last block is used.
const CRI_ROOM_BYTES_MIN: u64 = 1 << 20;

#[derive(Debug)]
struct Collector(Arc<Archive>);

impl LogCollector for Collector {
    fn track(&self, pod: &Pod, container: &str, attempt: u32, id: &str, log: &Path, has_exited: bool) {
        self.0.track(pod, container, attempt, id, log, has_exited);
    }

    fn drain(&self, path: PathBuf) -> BoxFuture<'static, ()> {
        Arc::clone(&self.0).drain(path).boxed()
    }
}

/// `None` if the node retains no logs. An unreadable archive must not keep it from running pods.
pub(crate) fn open(config: &Config) -> Option<Arc<Archive>> {
    let mut settings = config.logs.clone()?;
    if matches!(config.runtime, RuntimeChoice::Cri { .. }) {
        settings.runtime_room_bytes_min = CRI_ROOM_BYTES_MIN;
    }
    let opened = Archive::open(settings.clone());
    opened.inspect_err(|error| tracing::error!(path = %settings.directory.display(), %error, "cannot retain logs")).ok()
}

/// Installs the hooks, and returns the task that collects and ships.
pub(crate) fn start(
    host: &NodeHost,
    client: &Client,
    joined: &watch::Receiver<bool>,
) -> Option<BoxFuture<'static, ()>> {
    let (archive, client, mut joined) = (host.logs.clone()?, client.with_own_rate(), joined.clone());
    host.pods.collect_logs_with(Box::new(Collector(Arc::clone(&archive))));
    let collect = Arc::clone(&archive).run();
    let ship = async move {
        if joined.wait_for(|joined| *joined).await.is_ok() {
            fairlead_logs::ship(archive, client).await;
        }
    };
    Some(futures::future::join(collect, ship).map(drop).boxed())
}
