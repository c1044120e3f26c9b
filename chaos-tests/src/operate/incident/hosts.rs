//! What incidents do to the members' processes, files and links.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use anyhow::Result;

use crate::fault::Sickness;
use crate::operate::Machines;
use crate::page::Page;

/// Real or simulated machines. Members are named by their index, and files by their path in the data directory.
#[tonic::async_trait]
pub(crate) trait Hosts: Machines {
    /// The longest election timeout of any member.
    async fn election_timeout(&self) -> Result<Duration>;
    async fn metrics(&self, member: usize) -> Result<Page>;
    /// Whether a new client connection gets the server's HTTP/2 settings. `None` where there is no HTTP/2.
    async fn completes_handshake(&self, member: usize) -> Option<bool>;

    /// Stops a member with SIGKILL or SIGTERM, if it runs. Until [`Hosts::bring_up`] it may exit, and is not restarted.
    async fn take_down(&self, member: usize, gracefully: bool) -> Result<()>;
    /// Starts a member that was taken down, once.
    async fn try_start(&self, member: usize) -> Result<()>;
    /// Returns when the member has exited after [`Hosts::try_start`], and its exit is recorded.
    async fn until_exit(&self, member: usize) -> Result<()>;
    /// Starts a member that was taken down, unless it runs. From now on an exit is a violation again.
    async fn bring_up(&self, member: usize) -> Result<()>;

    /// All files, sorted.
    async fn files(&self, member: usize) -> Result<Vec<PathBuf>>;
    /// `None` if the file does not exist.
    async fn read(&self, member: usize, file: &Path) -> Result<Option<Vec<u8>>>;
    /// Replaces a file of a stopped member; `None` removes it.
    async fn write(&self, member: usize, file: &Path, content: Option<Vec<u8>>) -> Result<()>;
    /// Copies the data directory of a stopped member.
    async fn copy_data(&self, member: usize) -> Result<()>;
    /// Exchanges the data directory of a stopped member with its copy.
    async fn swap_data(&self, member: usize) -> Result<()>;
    /// Runs `member promote-standby` on a stopped learner, and returns its output.
    async fn promote_standby(&self, member: usize) -> Result<String>;

    /// Holds the packets, both ways, of the connections that `from` dials to `to`.
    fn block_dialling(&self, fault: u64, from: usize, to: usize);
    /// How many messages were held so far on the connections that `from` dials to `to`.
    fn held(&self, from: usize, to: usize) -> u64;
    /// Limits the rate at which each connection carries bytes from `from` to `to`.
    fn throttle(&self, fault: u64, from: usize, to: usize, bytes_per_second: u32);
    /// Delays the syncs of a running member. The simulation delays those of all members.
    async fn delay_syncs(&self, member: usize, delay: Duration) -> Result<()>;
    /// Undoes [`Hosts::block_dialling`], [`Hosts::throttle`] and [`Hosts::delay_syncs`].
    async fn lift(&self, fault: u64) -> Result<()>;

    /// How many puts, of how many bytes, overflow a member's log buffers and memtables.
    fn ballast(&self) -> (u64, usize);
    /// Makes a running member sick.
    async fn sicken(&self, member: usize, sickness: Sickness) -> Result<()>;
    /// Takes the space that a member has freed on its full disk. A simulated disk gives none back.
    fn keep_full(&self, member: usize) -> Result<()>;
    /// Whether the member's machine shows the effect of [`Hosts::sicken`].
    async fn is_sick(&self, member: usize, sickness: Sickness) -> Result<bool>;
    /// Undoes [`Hosts::sicken`], after [`Hosts::lift`]. Restarts the member if the sickness may have stopped it.
    async fn cure(&self, member: usize, sickness: Sickness) -> Result<()>;
}

/// Everything below a directory, relative to it and sorted. What a running member removes meanwhile is left out.
fn walk(root: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut found, mut pending) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(directory) = pending.pop() {
        for entry in if_found(fs::read_dir(root.join(&directory)))?.into_iter().flatten() {
            let path = directory.join(entry?.file_name());
            if root.join(&path).is_dir() {
                pending.push(path.clone());
            }
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

pub(crate) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// [`Hosts::files`] on the real file system.
pub(crate) fn list_files(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(walk(data_dir)?.into_iter().filter(|path| data_dir.join(path).is_file()).collect())
}

/// [`Hosts::write`] on the real file system.
pub(crate) fn write_file(path: &Path, content: Option<Vec<u8>>) -> io::Result<()> {
    content.map_or_else(|| fs::remove_file(path), |content| fs::write(path, content))
}

/// [`Hosts::copy_data`] on the real file system.
pub(crate) fn copy_directory(data_dir: &Path) -> io::Result<()> {
    let copy = data_dir.with_extension("copy");
    if_found(fs::remove_dir_all(&copy))?;
    fs::create_dir(&copy)?;
    fs::set_permissions(&copy, data_dir.metadata()?.permissions())?;
    walk(data_dir)?.iter().try_for_each(|path| match (data_dir.join(path), copy.join(path)) {
        (from, to) if from.is_dir() => fs::create_dir(to),
        (from, to) => fs::copy(from, to).map(drop),
    })
}

/// [`Hosts::swap_data`] on the real file system.
pub(crate) fn swap_directory(data_dir: &Path) -> io::Result<()> {
    let (copy, aside) = (data_dir.with_extension("copy"), data_dir.with_extension("aside"));
    fs::rename(data_dir, &aside)?;
    fs::rename(&copy, data_dir)?;
    fs::rename(aside, copy)
}
