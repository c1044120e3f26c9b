//! Exchanges a member's data for that of its successor, on the same disk.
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
use crate::state::data_dir::{self, FORCED, Identity, RESTORING, disks, is_present, log_dir};
use crate::storage::log::salvage::is_log_file;

impl Stopped {
    /// Makes this the directory of `member`, which has been added to `cluster` and has never started. Returns the directories that
    /// now hold the old files.
    ///
    /// # Errors
    /// Of the file system, or [`io::ErrorKind::WouldBlock`] if a member has been started on the empty directory meanwhile.
    /// The call can be repeated.
    pub fn set_aside(mut self, cluster: u64, member: u64, name: &str) -> io::Result<Vec<PathBuf>> {
        self.lock_again()?;
        self.require_own_log()?;
        self.require_replaceable()?;
        let suffix = format!("damaged-{}", unix_millis());
        // First, so that the successor never finds the old log.
        let log = self.set_log_aside(&suffix)?;
        let token = self.report.identity.as_ref().map(|old| old.token.clone()).unwrap_or_default();
        let (format, incarnation, name) = (data_dir::FORMAT, rand::random(), name.to_owned());
        let new = self.workplace().join(format!("member.new-{}", unix_millis()));
        fs::DirBuilder::new().mode(0o700).create(&new)?;
        data_dir::claim(&new, &Identity { format, cluster, member, incarnation, name, token }).map_err(failed)?;
        Ok(log.into_iter().chain(self.install(&new, &suffix)?).collect())
    }

    /// Checks that a new member can be put on the disks that this one is on.
    ///
    /// # Errors
    /// If a link or a mount point is inside `member`.
    pub fn require_replaceable(&self) -> io::Result<()> {
        disks::require_movable_contents(&self.data_dir, self.wal_dir.as_deref())
    }

    /// Where new and old copies of `member` are kept: beside it, or in it if it is a link or a mount point.
    pub(super) fn workplace(&self) -> PathBuf {
        let member = self.data_dir.join("member");
        if disks::is_elsewhere(&member) && member.is_dir() { member } else { self.data_dir.clone() }
    }

    /// Moves the log in `--wal-dir` to a subdirectory, and returns that.
    pub(super) fn set_log_aside(&self, suffix: &str) -> io::Result<Option<PathBuf>> {
        let Some(wal_dir) = self.wal_dir.as_deref().filter(|it| is_present(it)) else { return Ok(None) };
        let aside = wal_dir.join(format!("log.{suffix}"));
        move_entries(wal_dir, &aside, &is_log_file)?;
        move_entries(wal_dir, &aside, &log_dir::is_owner_file)?;
        Ok(is_present(&aside).then_some(aside))
    }

    /// Makes `new` the member. Returns the directory with the old one's files.
    pub(super) fn install(&self, new: &Path, suffix: &str) -> io::Result<Option<PathBuf>> {
        let (current, workplace) = (self.data_dir.join("member"), self.workplace());
        let aside = workplace.join(format!("member.{suffix}"));
        // The new member starts with the old one's flags.
        if is_present(&current.join(FORCED)) {
            data_dir::mark(new, FORCED).map_err(failed)?;
        }
        self.give_to_owner(new)?;
        if workplace == current {
            // No start accepts the directory while it has files of both.
            data_dir::mark(&current, RESTORING).map_err(failed)?;
            let is_data =
                |name: &str| !["LOCK", "lost+found", RESTORING].contains(&name) && !name.starts_with("member.");
            move_entries(&current, &aside, &is_data)?;
            move_entries(new, &current, &is_data)?;
            data_dir::unmark(&current, RESTORING).map_err(failed)?;
            fs::remove_dir_all(new)?;
        } else if is_present(&current) {
            fs::rename(new, &aside)?;
            exchange(&aside, &current)?;
        } else {
            fs::rename(new, &current)?;
        }
        File::open(workplace)?.sync_all()?;
        Ok(is_present(&aside).then_some(aside))
    }

    /// Lets the member's user start on what root has created.
    pub(super) fn give_to_owner(&self, path: &Path) -> io::Result<()> {
        if !rustix::process::geteuid().is_root() {
            return Ok(());
        }
        if path.symlink_metadata()?.is_dir() {
            fs::read_dir(path)?.try_for_each(|entry| self.give_to_owner(&entry?.path()))?;
        }
        let owner = self.data_dir.join("member").metadata().or_else(|_| self.data_dir.metadata())?;
        lchown(path, Some(owner.uid()), Some(owner.gid()))
    }
}

pub(super) fn unix_millis() -> u128 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()
}

/// Moves entries one by one, because either directory may be a link or a mount point. Creates `to` if there are any.
pub(super) fn move_entries(from: &Path, to: &Path, is_moved: &dyn Fn(&str) -> bool) -> io::Result<()> {
    let mut names = fs::read_dir(from)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| is_moved(&name.to_string_lossy()));
    if names.is_empty() {
        return Ok(());
    }
    data_dir::make(to).map_err(failed)?;
    names.iter().try_for_each(|name| fs::rename(from.join(name), to.join(name)))?;
    [to, from].iter().try_for_each(|directory| File::open(directory)?.sync_all())
}

pub(super) fn exchange(new: &Path, current: &Path) -> io::Result<()> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_has_started_on_the_empty_directory_keeps_its_files() {
        let directory = tempfile::tempdir().unwrap();
        let stopped = Stopped::open(directory.path(), None).unwrap();
        fs::create_dir(directory.path().join("member")).unwrap();
        let running = File::create(directory.path().join("member/LOCK")).unwrap();
        running.lock().unwrap();
        assert_eq!(stopped.set_aside(1, 2, "n2").unwrap_err().kind(), io::ErrorKind::WouldBlock);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
