//! Exchanges a member's data for the empty directory of its successor.
//!
//! The successor has its ids on disk, so it joins with the old member's flags. An empty directory would found a cluster with them.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

use super::{Stopped, failed};
use crate::data_dir::{self, Identity, is_present};
use crate::log::salvage::is_log_file;

impl Stopped {
    /// Makes this the directory of `member`, which has been added to `cluster` and has never started. Returns the directories that
    /// now hold the old files.
    ///
    /// # Errors
    /// Of the file system. The call can be repeated.
    pub fn set_aside(self, cluster: u64, member: u64, name: &str) -> io::Result<Vec<PathBuf>> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        let (current, aside) = (self.data_dir.join("member"), self.data_dir.join(format!("member.damaged-{now}")));
        let mut moved = Vec::new();
        // First, so that the successor never finds the old log.
        if let Some(wal_dir) = self.wal_dir.as_deref().filter(|directory| is_present(directory)) {
            moved.extend(move_log(wal_dir, wal_dir.join(format!("log.damaged-{now}")))?);
        }
        let token = self.report.identity.as_ref().map(|old| old.token.clone()).unwrap_or_default();
        let (format, incarnation, name) = (data_dir::FORMAT, rand::random(), name.to_owned());
        fs::DirBuilder::new().mode(0o700).create(&aside)?;
        data_dir::claim(&aside, &Identity { format, cluster, member, incarnation, name, token }).map_err(failed)?;
        let had_member = is_present(&current);
        give_to_owner(&aside, if current.exists() { &current } else { &self.data_dir })?;
        if had_member {
            exchange(&aside, &current)?;
            moved.push(aside);
        } else {
            fs::rename(&aside, &current)?;
        }
        File::open(&self.data_dir)?.sync_all()?;
        Ok(moved)
    }
}

/// Moves file by file, because `wal_dir` may be a mount point.
fn move_log(wal_dir: &Path, aside: PathBuf) -> io::Result<Option<PathBuf>> {
    let mut names = fs::read_dir(wal_dir)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| is_log_file(&name.to_string_lossy()));
    if names.is_empty() {
        return Ok(None);
    }
    fs::DirBuilder::new().mode(0o700).create(&aside)?;
    names.iter().try_for_each(|name| fs::rename(wal_dir.join(name), aside.join(name)))?;
    [&aside, wal_dir].iter().try_for_each(|directory| File::open(directory)?.sync_all())?;
    Ok(Some(aside))
}

/// Lets the member's user start on what root has created.
fn give_to_owner(directory: &Path, like: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let owner = like.metadata()?;
    let give = |path: &Path| lchown(path, Some(owner.uid()), Some(owner.gid()));
    fs::read_dir(directory)?.try_for_each(|entry| give(&entry?.path()))?;
    give(directory)
}

fn exchange(new: &Path, current: &Path) -> io::Result<()> {
    match renameat_with(CWD, new, CWD, current, RenameFlags::EXCHANGE) {
        // The file system cannot do it in one step.
        Err(Errno::INVAL | Errno::NOSYS) => {
            let mut waiting = new.as_os_str().to_owned();
            waiting.push(".successor");
            fs::rename(new, &waiting)?;
            fs::rename(current, new)?;
            fs::rename(&waiting, current)
        }
        exchanged => Ok(exchanged?),
    }
}
