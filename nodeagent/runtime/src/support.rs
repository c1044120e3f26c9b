//! Errors, time and files, as the agent's side and the shim both use them.

use std::fmt::Display;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, io};

use fairlead_cri::{Error, v1};
use fairlead_files::{DEFAULT_MODE, Durability};

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// Names the operation that failed.
pub(crate) trait Context<T> {
    fn context(self, operation: impl Display) -> Result<T>;
}

impl<T, E: Display> Context<T> for std::result::Result<T, E> {
    fn context(self, operation: impl Display) -> Result<T> {
        self.map_err(|cause| Error::Failed(format!("{operation}: {cause}")))
    }
}

pub(crate) fn failed<T>(message: impl Into<String>) -> Result<T> {
    Err(Error::Failed(message.into()))
}

pub(crate) fn unsupported<T>(what: impl Display) -> Result<T> {
    Err(Error::Unsupported(format!("the embedded runtime does not support {what}")))
}

/// Nanoseconds since the epoch.
pub(crate) fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_nanos() as i64)
}

pub(crate) fn new_id() -> String {
    format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>())
}

pub(crate) fn is_id(name: &[u8]) -> bool {
    name.len() == 64 && name.iter().all(u8::is_ascii_hexdigit)
}

pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    fairlead_task::spawn_blocking(work).await.context("a runtime task failed")?
}

/// Replaces a file atomically. It is not flushed: what it describes does not outlive the machine's power either.
pub(crate) fn replace_file(path: &Path, bytes: &[u8]) -> Result<()> {
    fairlead_files::replace(path, &path.with_extension("tmp"), bytes, DEFAULT_MODE, Durability::Unsynced)
        .context(format!("failed to write {}", path.display()))
}

pub(crate) fn create_private_directory(path: &Path) -> Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .context(format!("failed to create {}", path.display()))
}

pub(crate) fn remove_directory(path: &Path) -> Result<()> {
    match fairlead_tree::remove(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.context(format!("failed to remove {}", path.display())),
    }
}

/// The space and inodes used below `root`. What disappears during the walk is left out.
pub(crate) fn disk_usage(root: &Path) -> v1::FilesystemUsage {
    let fairlead_tree::Size { bytes, inodes, .. } = fairlead_tree::measure(root);
    v1::FilesystemUsage {
        timestamp: now(),
        fs_id: Some(v1::FilesystemIdentifier { mountpoint: root.display().to_string() }),
        used_bytes: Some(v1::UInt64Value { value: bytes }),
        inodes_used: Some(v1::UInt64Value { value: inodes }),
    }
}
