//! The node's side of the Container Storage Interface: registers drivers, and has them stage and publish volumes.
//!
//! Sockets and directories are where the kubelet has them. A volume is recorded on disk before a driver hears of it, and the
//! record goes only after the driver has undone its work, so a restarted agent can finish whatever an earlier one began.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use fairlead_client::rest::Client;
use fairlead_typed::core_v1::Node;
use tokio::sync::{Mutex, Notify, watch};

mod capacity;
mod driver;
mod messages;
mod node;
mod publish;
mod records;
mod registry;
mod request;

#[cfg(test)]
mod csi_test;
#[cfg(test)]
mod test_driver;

pub use capacity::VolumeStats;
pub use publish::Published;
pub use records::has_published_volumes;
pub use request::Source;

/// The registered drivers by name.
type Drivers = BTreeMap<String, Arc<driver::Driver>>;

/// The CSI drivers and volumes of one node; cheap to clone.
#[derive(Clone, Debug)]
pub struct Csi(Arc<State>);

#[derive(Debug)]
struct State {
    root: PathBuf,
    client: Client,
    node: watch::Receiver<Option<Arc<Node>>>,
    drivers: watch::Sender<Drivers>,
    /// A driver gets one call at a time for each volume.
    volumes: fairlead_sync::Mutex<HashMap<String, Weak<Mutex<()>>>>,
    /// Held while a pod's record is written, which goes on when the call that began it is dropped.
    recording: Arc<Mutex<()>>,
    /// Held while `volumesInUse` is computed and written.
    reporting: Mutex<()>,
    /// Notified when a volume is no longer in use.
    released: Notify,
    /// Set after the first look for drivers. Until then the CSINode keeps those of the previous agent.
    scanned: AtomicBool,
}

impl State {
    fn has_scanned(&self) -> bool {
        self.scanned.load(Ordering::Relaxed)
    }
}

impl Csi {
    /// For the agent with this root directory, and its latest Node. No driver registers before [`Csi::run`].
    pub fn new(root: PathBuf, client: Client, node: watch::Receiver<Option<Arc<Node>>>) -> Csi {
        let (drivers, volumes, recording, reporting, released, scanned) = Default::default();
        Csi(Arc::new(State { root, client, node, drivers, volumes, recording, reporting, released, scanned }))
    }

    /// Registers drivers, and keeps the Node and its CSINode current. Never returns.
    #[fairlead_task::compiled_once]
    pub async fn run(&self) {
        tokio::join!(registry::watch_sockets(&self.0), node::maintain(&self.0));
    }
}

fn sha256(parts: &[&str]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, parts.concat().as_bytes()))
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> std::io::Result<T> + Send + 'static) -> Result<T, String> {
    fairlead_task::spawn_blocking(work).await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}
