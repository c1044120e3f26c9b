//! What the volumes of all pods on a node share.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use fairlead_client::rest::Client;
use fairlead_csi::{Csi, VolumeStats};
use fairlead_typed::Quantity;
use fairlead_typed::core_v1::{Node, Pod};
use tokio::sync::watch;

use crate::{Mounted, blocking, mounts};

/// A node's root directory and CSI drivers; cheap to clone.
#[derive(Clone, Debug)]
pub struct Plugins {
    pub(crate) root: PathBuf,
    pub(crate) csi: Csi,
}

impl Plugins {
    /// For the agent with this root directory, and its latest Node.
    pub fn new(root: PathBuf, client: Client, node: watch::Receiver<Option<Arc<Node>>>) -> Plugins {
        Plugins { csi: Csi::new(root.clone(), client, node), root }
    }

    /// Registers CSI drivers. Never returns.
    pub async fn run(&self) {
        self.csi.run().await;
    }

    /// The usage of a claim's volume: what its CSI driver reports, or else that of its whole file system.
    pub async fn stats(&self, volume: &Mounted) -> Option<VolumeStats> {
        let path = volume.path.clone();
        let measure = move || {
            let (found, mut stats) = (rustix::fs::statvfs(&path)?, VolumeStats::default());
            stats.bytes = [found.f_blocks, found.f_bavail, found.f_blocks.saturating_sub(found.f_bfree)]
                .map(|blocks| blocks.saturating_mul(found.f_frsize));
            stats.inodes = [found.f_files, found.f_ffree, found.f_files.saturating_sub(found.f_ffree)];
            Ok(Some(stats))
        };
        let stats = match volume.claim_plugin {
            "csi" => self.csi.stats(&volume.path).await,
            _ => blocking(measure).await.map_err(|error| error.to_string()),
        };
        stats.inspect_err(|error| tracing::warn!(claim = volume.claim, error, "cannot measure a volume")).ok()?
    }

    /// [`Csi::expand`], for a writable claim of a CSI driver. Other volumes need nothing from the node.
    ///
    /// # Errors
    /// If the driver or a request fails.
    pub async fn expand(
        &self,
        pod: &Pod,
        volume: &Mounted,
        known: &mut Option<Quantity>,
    ) -> Result<Option<String>, String> {
        match &volume.claim {
            Some(claim) if volume.claim_plugin == "csi" && !volume.read_only => {
                self.csi.expand(pod, claim, &volume.path, known).await
            }
            _ => Ok(None),
        }
    }

    /// Has drivers unmount a pod's volumes, which must precede [`crate::tear_down`].
    ///
    /// # Errors
    /// If a driver is missing or fails.
    pub async fn unpublish(&self, pod_directory: &Path) -> Result<(), String> {
        let sub_paths = pod_directory.join("volume-subpaths");
        blocking(move || mounts::remove_tree(&sub_paths)).await.map_err(|error| error.to_string())?;
        self.csi.unpublish(pod_directory).await
    }
}
