//! One member's backups in a directory that it may share: `fairlead-MEMBER-UNIXTIME-revREVISION.db`.
//!
//! A file gets that name only after it is durable and verified. Only an intact file that the [`OwnBackups`] lists is ever deleted,
//! and none is overwritten.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use fairlead_errors::chain;

use super::{OwnBackups, Written, verify};

#[derive(Clone)]
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    member: u64,
    incarnation: u64,
    data_dir: PathBuf,
    own_backups: Arc<Mutex<OwnBackups>>,
}

/// A backup under its final name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Backup {
    /// When it was started, in seconds since the epoch.
    pub(crate) time: u64,
    pub(crate) revision: i64,
    pub(crate) bytes: u64,
    pub(crate) path: PathBuf,
}

impl Backup {
    /// Whether no key had ever been written.
    pub(crate) fn is_empty(&self) -> bool {
        self.revision <= 1
    }

    fn name(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }
}

/// The time and the revision in the name of a backup of `member`.
fn parse(path: &Path, member: u64) -> Option<(u64, i64)> {
    let name = path.file_name()?.to_str()?.strip_circumfix(&format!("fairlead-{member:x}-"), ".db")?;
    let (time, revision) = name.split_once("-rev")?;
    Some((time.parse().ok()?, revision.parse().ok()?))
}

fn alias_path(directory: &Path, founders: &[u64]) -> PathBuf {
    directory.join(format!(".fairlead-{:x}", crate::state::member::cluster_id(founders)))
}

/// Notes that `member` runs with flags that would found a cluster of other ids, as after a restore with a new token. Blocks.
pub(crate) fn note_alias(directory: &Path, founders: &[u64], member: u64) -> io::Result<()> {
    if founders.contains(&member) {
        return Ok(());
    }
    std::os::unix::fs::DirBuilderExt::mode(fs::DirBuilder::new().recursive(true), 0o700).create(directory)?;
    crate::base::files::replace_file(&alias_path(directory, founders), format!("{member:x}\n").as_bytes())
}

/// The backup of one of `members` in `directory` that has the highest revision, by its name. Blocks.
pub(crate) fn highest_revision(directory: &Path, members: &[u64]) -> io::Result<Option<(i64, PathBuf)>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        entries => entries?,
    };
    let alias = fs::read_to_string(alias_path(directory, members)).unwrap_or_default();
    let members: Vec<u64> = members.iter().copied().chain(u64::from_str_radix(alias.trim(), 16)).collect();
    let mut highest = None;
    for entry in entries {
        let path = entry?.path();
        let revision = members.iter().find_map(|member| parse(&path, *member)).map(|(_, revision)| revision);
        highest = highest.max(revision.map(|revision| (revision, path)));
    }
    Ok(highest)
}

impl Directory {
    /// Reads the list of this member's own backups in `data_dir`.
    pub(crate) fn open(path: PathBuf, data_dir: PathBuf, member: u64, incarnation: u64) -> Directory {
        let own_backups = OwnBackups::load(&data_dir).unwrap_or_else(|error| {
            tracing::warn!(target: "backup", %error, "cannot read member/BACKUPS; all existing backups are exempt from retention");
            OwnBackups::default()
        });
        Directory { path, member, incarnation, data_dir, own_backups: Arc::new(Mutex::new(own_backups)) }
    }

    fn own_backups(&self) -> MutexGuard<'_, OwnBackups> {
        self.own_backups.lock().expect("no holder panics")
    }

    /// See [`OwnBackups::first_data`].
    pub(crate) fn first_data(&self) -> Option<u64> {
        self.own_backups().first_data
    }

    /// Exempts the backups that are ahead of the state from retention: the data was rolled back, and the list was not.
    pub(crate) fn disown_after(&self, revision: i64) {
        let mut own_backups = self.own_backups();
        if own_backups.backups.values().any(|written| written.revision > revision) {
            own_backups.backups.retain(|_, written| written.revision <= revision);
            own_backups.save(&self.data_dir);
        }
    }

    fn prefix(&self) -> String {
        format!("fairlead-{:x}-", self.member)
    }

    fn partial(&self) -> PathBuf {
        self.path.join(format!(".{}{:x}-partial", self.prefix(), self.incarnation))
    }

    /// Creates the file for the next backup, in place of one that a crash has left.
    pub(crate) fn create(&self) -> io::Result<File> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        self.discard();
        File::options().read(true).write(true).create_new(true).mode(0o600).open(self.partial())
    }

    /// Removes the file from [`Directory::create`], if it is there.
    pub(crate) fn discard(&self) {
        // If this fails, so does the next `create`, which reports it.
        fs::remove_file(self.partial()).ok();
    }

    /// Syncs and verifies the file from [`Directory::create`], and gives it its name.
    pub(crate) fn publish(&self, file: &File, mut time: u64) -> io::Result<Backup> {
        file.sync_all()?;
        // So that the verification reads the device and not the page cache. It is only advice.
        rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).ok();
        let summary = verify(&self.partial()).map_err(|error| io::Error::other(chain(&error)))?;
        let revision = summary.header.revision;
        let path_at = |time| self.path.join(format!("{}{time}-rev{revision}.db", self.prefix()));
        while path_at(time).try_exists()? {
            time += 1;
        }
        let backup = Backup { time, revision, bytes: summary.file_bytes, path: path_at(time) };
        // Before the rename, so that a crash leaves no file that retention overlooks.
        let mut own_backups = self.own_backups();
        own_backups.backups.retain(|name, _| !matches!(self.path.join(name).try_exists(), Ok(false)));
        own_backups.backups.insert(backup.name(), Written::of(&summary));
        own_backups.first_data = own_backups.first_data.or((!backup.is_empty()).then_some(time));
        own_backups.directory = std::path::absolute(&self.path)?.to_string_lossy().into_owned().into();
        own_backups.save(&self.data_dir);
        fs::rename(self.partial(), &backup.path)?;
        File::open(&self.path)?.sync_all()?;
        Ok(backup)
    }

    /// The files with this member's id, newest first; not verified.
    fn list(&self) -> io::Result<Vec<Backup>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let path = entry?.path();
            let Some((time, revision)) = parse(&path, self.member) else { continue };
            let metadata = path.symlink_metadata()?;
            found.extend(metadata.is_file().then_some(Backup { time, revision, bytes: metadata.len(), path }));
        }
        found.sort_by(|a, b| b.cmp(a));
        Ok(found)
    }

    /// The newest backup of this data directory that is intact and not dated after `now`, as it would be if the clock was
    /// set back.
    pub(crate) fn newest(&self, now: u64) -> io::Result<Option<Backup>> {
        if !self.path.try_exists()? {
            return Ok(None);
        }
        let (own, others): (Vec<_>, Vec<_>) = self.list()?.into_iter().partition(|backup| self.is_listed(backup));
        if let Some(other) = others.first() {
            tracing::warn!(target: "backup", count = others.len(), newest = %other.path.display(), "found backups with this member's id that are not known to be of this data directory; they stay until you delete them");
        }
        Ok(own.into_iter().find(|backup| backup.time <= now && self.is_intact(backup)))
    }

    /// Deletes this data directory's oldest intact backups beyond `retention`. `latest` is always kept.
    pub(crate) fn prune(&self, latest: &Backup, retention: usize) -> io::Result<()> {
        let mut others = self.list()?;
        others.retain(|backup| backup.path != latest.path && self.is_listed(backup));
        if others.len() < retention {
            return Ok(());
        }
        for backup in others.into_iter().filter(|backup| self.is_intact(backup)).skip(retention.saturating_sub(1)) {
            fs::remove_file(&backup.path)?;
            tracing::info!(target: "backup", path = %backup.path.display(), "deleted an old backup");
        }
        Ok(())
    }

    fn is_listed(&self, backup: &Backup) -> bool {
        self.own_backups().backups.contains_key(&backup.name())
    }

    /// Whether the file still has the contents that were written under its name.
    fn is_intact(&self, backup: &Backup) -> bool {
        let warn = |error: &crate::state::snapshot_file::Error| {
            tracing::warn!(target: "backup", error = chain(error), "a backup is damaged; it is neither counted nor deleted");
        };
        let verified = verify(&backup.path).inspect_err(warn);
        verified.is_ok_and(|summary| self.own_backups().backups.get(&backup.name()) == Some(&Written::of(&summary)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::engine::Engine;
    use crate::storage::engine::mem::MemEngine;

    fn open(root: &Path, data_dir: &str, member: u64) -> Directory {
        fs::create_dir_all(root.join(data_dir).join("member")).unwrap();
        Directory::open(root.join("new/backups"), root.join(data_dir), member, 7)
    }

    fn write(directory: &Directory, time: u64) -> Backup {
        let mut file = directory.create().unwrap();
        crate::offline::migration::export(&*MemEngine::new().snapshot(), &mut file).unwrap();
        directory.publish(&file, time).unwrap()
    }

    fn times(directory: &Directory) -> Vec<u64> {
        directory.list().unwrap().iter().map(|backup| backup.time).collect()
    }

    #[test]
    fn retention_counts_and_deletes_only_this_members_intact_backups() {
        let root = tempfile::tempdir().unwrap();
        let (own, other) = (open(root.path(), "own", 0xa), open(root.path(), "other", 0xab));
        let backups = [8, 9, 10, 11, 12].map(|time| write(&own, time));
        write(&other, 1);
        let renamed = own.path.join("fairlead-a-7-rev1.db.keep");
        fs::copy(&backups[0].path, &renamed).unwrap();
        fs::write(&backups[3].path, "damaged").unwrap();
        own.prune(&backups[4], 2).unwrap();
        assert_eq!((times(&own), times(&other), renamed.exists()), (vec![12, 11, 10], vec![1], true));
        assert_eq!(own.newest(11).unwrap().as_ref(), Some(&backups[2]));

        // The clock was set back.
        own.prune(&write(&own, 2), 1).unwrap();
        assert_eq!(times(&own), [11, 2]);
    }

    #[test]
    fn retention_deletes_only_backups_of_the_history_that_the_directory_continues() {
        type Change = fn(&Path, &Path, &[u8]);
        let cases: [(&str, Change, &[u64]); 5] = [
            ("restarted", |_, _, _| {}, &[9]),
            ("emptied or restored", |_, own_backups, _| fs::remove_file(own_backups).unwrap(), &[9, 2, 1]),
            ("damaged", |_, own_backups, _| fs::write(own_backups, "{").unwrap(), &[9, 2, 1]),
            ("rolled back", |_, own_backups, old| fs::write(own_backups, old).unwrap(), &[9, 2]),
            ("rolled back but for the list", |root, _, _| open(root, "data", 1).disown_after(0), &[9, 2, 1]),
        ];
        for (case, change, expected) in cases {
            let root = tempfile::tempdir().unwrap();
            let (before, own_backups) = (open(root.path(), "data", 1), root.path().join("data/member/BACKUPS"));
            write(&before, 1);
            let old = fs::read(&own_backups).unwrap();
            write(&before, 2);
            change(root.path(), &own_backups, &old);
            let after = open(root.path(), "data", 1);
            // The first of them would get the name of an existing file.
            for time in [2, 9] {
                after.prune(&write(&after, time), 1).unwrap();
            }
            assert_eq!(times(&after), expected, "{case}");
        }
    }

    #[test]
    fn file_that_does_not_verify_gets_no_name() {
        let root = tempfile::tempdir().unwrap();
        let directory = open(root.path(), "data", 1);
        let mut file = directory.create().unwrap();
        crate::offline::migration::export(&*MemEngine::new().snapshot(), &mut file).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&file, b"x", 9000).unwrap();
        assert!(directory.publish(&file, 1).unwrap_err().to_string().contains("SHA-256"));
        assert!(times(&directory).is_empty());
        write(&directory, 2);
        assert_eq!(fs::read_dir(&directory.path).unwrap().count(), 1, "the next backup replaces the partial file");
    }
}
