//! Pod volumes: emptyDir, hostPath, configMap, secret, downwardAPI, projected, NFS, CSI, and claims.
//!
//! Files are laid out as the kubelet's are, in `<pod directory>/volumes/<plugin>/<name>`. Setting up is idempotent, so it also
//! refreshes contents and adopts what an earlier process left. No path that a pod controls is followed out of its volume, and
//! nothing is deleted through a mount.

mod atomic;
mod content;
mod disks;
pub mod downward;
mod host;
mod local;
mod metrics;
mod mounted_volumes;
mod mounts;
mod nfs;
mod options;
mod ownership;
mod plugins;
mod pod;
mod sources;
mod subpath;
mod tokens;
mod usage;

pub use local::serve_local_volumes;
pub use metrics::plugin_name;
pub use mounted_volumes::MountedVolumes;
pub use mounts::remove_tree;
pub use plugins::Plugins;
pub use pod::{Mounted, PodVolumes, tear_down};
pub use sources::{SourceCache, Sources, retry_forbidden};
pub use subpath::read_beneath;
pub use usage::{Usage, directory_usage, volume_usage};

/// Runs file system work off the async threads.
///
/// # Errors
/// The work's own error.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> std::io::Result<T> {
    fairlead_task::spawn_blocking(work).await.map_err(std::io::Error::other)?
}

#[cfg(test)]
mod mount_test;
#[cfg(test)]
mod ownership_test;
#[cfg(test)]
mod volume_test;
