//! Stops or removes the pods of an agent that no longer runs.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_cri::{Labels, Runtime as _};
use fairlead_runtime::Embedded;
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_change, unmount};

use crate::agent::embedded_settings;
use crate::{Error, files};

/// Returns the directory's canonical path too.
fn lock(root_dir: &Path) -> Result<(PathBuf, File), Error> {
    let root_dir = root_dir.canonicalize().map_err(|error| format!("cannot open {}: {error}", root_dir.display()))?;
    if !root_dir.join(files::LOCK).exists() {
        return Err(Error(format!("{} is not the root directory of a node agent", root_dir.display())));
    }
    Ok(files::lock_root(&root_dir).map(|lock| (root_dir, lock))?)
}

/// Stops the embedded runtime's pods gracefully, within `limit`, and returns their number. The next agent restarts them.
/// Before that, other nodes get the load balancers' addresses.
///
/// # Errors
/// If an agent is using the directory, or a pod cannot be stopped.
pub async fn stop_pods(root_dir: &Path, shim_command: &[OsString], limit: Duration) -> Result<usize, Error> {
    let (root_dir, _lock) = lock(root_dir)?;
    if let Err(error) = fairlead_net::hand_over_addresses(&root_dir).await {
        tracing::warn!(%error, "cannot hand the load balancers' addresses over");
    }
    let settings = embedded_settings(&root_dir, shim_command);
    if !settings.state_dir.exists() {
        return Ok(0);
    }
    let stop = async { fairlead_pods::stop_for_shutdown(&Embedded::open(settings).await?, limit).await };
    stop.await.map_err(|error| Error(format!("cannot stop the pods of {}: {error}", root_dir.display())))
}

/// Removes the embedded runtime's pods with their cgroups and interfaces, and unmounts their volumes. Images and
/// the content of volumes on disk stay. Returns the numbers of pods and of mounts.
///
/// # Errors
/// If an agent is using the directory, or something cannot be removed.
pub async fn remove_pods(root_dir: &Path, shim_command: &[OsString]) -> Result<(usize, usize), Error> {
    let (root_dir, _lock) = lock(root_dir)?;
    let (settings, mut pods) = (embedded_settings(&root_dir, shim_command), 0);
    // The pods of another runtime keep running, and need their volumes.
    if !settings.state_dir.exists() {
        return Ok((0, 0));
    }
    let remove = async {
        let runtime = Embedded::open(settings).await?;
        pods = runtime.list_sandboxes(&Labels::new()).await?.len();
        runtime.remove_all().await
    };
    remove.await.map_err(|error| format!("cannot remove the pods of {}: {error}", root_dir.display()))?;
    let mounts = volume_mounts(&root_dir)?;
    // A bind mount is a peer of its source, so an unmount below it would also take effect on the machine's own path.
    for mount in &mounts {
        match mount_change(mount, MountPropagationFlags::PRIVATE) {
            // Another mount covers it.
            Ok(()) | Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOENT) => {}
            Err(error) => return Err(Error(format!("cannot make {} private: {error}", mount.display()))),
        }
    }
    for mount in mounts.iter().rev() {
        match unmount(mount, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
            // It has gone with the mount that it was on.
            Ok(()) | Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOENT) => {}
            Err(error) => return Err(Error(format!("cannot unmount {}: {error}", mount.display()))),
        }
    }
    Ok((pods, mounts.len()))
}

/// In the order in which they were mounted.
fn volume_mounts(directory: &Path) -> Result<Vec<PathBuf>, String> {
    let table = std::fs::read("/proc/self/mountinfo").map_err(|error| format!("cannot list the mounts: {error}"))?;
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    let unescape = |text: &str| escapes.iter().fold(text.to_owned(), |text, (code, plain)| text.replace(code, plain));
    let table = String::from_utf8_lossy(&table);
    let points = table.lines().filter_map(|line| line.split(' ').nth(4)).map(|point| PathBuf::from(unescape(point)));
    Ok(points.filter(|point| ["pods", "plugins"].iter().any(|name| point.starts_with(directory.join(name)))).collect())
}
