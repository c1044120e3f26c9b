//! One member's backups in a directory that it may share: `fairlead-MEMBER-UNIXTIME-revREVISION.db`.
//!
//! A file gets that name only after it is durable and verified. Files with other names, and damaged ones, are never deleted.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::verify;
use crate::migration::with_causes;

#[derive(Clone)]
pub(super) struct Directory {
    pub(super) path: PathBuf,
    pub(super) member: u64,
}

/// A backup under its final name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Backup {
    /// When it was started, in seconds since the epoch.
    pub(super) time: u64,
    pub(super) revision: i64,
    pub(super) bytes: u64,
    pub(super) path: PathBuf,
}

impl Directory {
    fn prefix(&self) -> String {
        format!("fairlead-{:x}-", self.member)
    }

    fn partial(&self) -> PathBuf {
        self.path.join(format!(".{}partial", self.prefix()))
    }

    /// Creates the file for the next backup, in place of one that a crash has left.
    pub(super) fn create(&self) -> io::Result<File> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        self.discard();
        File::options().read(true).write(true).create_new(true).mode(0o600).open(self.partial())
    }

    /// Removes the file from [`Directory::create`], if it is there.
    pub(super) fn discard(&self) {
        // If this fails, so does the next `create`, which reports it.
        fs::remove_file(self.partial()).ok();
    }

    /// Syncs and verifies the file from [`Directory::create`], and gives it its name.
    pub(super) fn publish(&self, file: &File, time: u64) -> io::Result<Backup> {
        file.sync_all()?;
        // So that the verification reads the device and not the page cache. It is only advice.
        rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).ok();
        let summary = verify(&self.partial()).map_err(|error| io::Error::other(with_causes(&error)))?;
        let revision = summary.header.revision;
        let path = self.path.join(format!("{}{time}-rev{revision}.db", self.prefix()));
        fs::rename(self.partial(), &path)?;
        File::open(&self.path)?.sync_all()?;
        Ok(Backup { time, revision, bytes: summary.file_bytes, path })
    }

    /// Newest first; not verified.
    fn list(&self) -> io::Result<Vec<Backup>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            found.extend(self.parse(&entry?.path()));
        }
        found.sort_by(|a, b| b.cmp(a));
        Ok(found)
    }

    fn parse(&self, path: &Path) -> Option<Backup> {
        let name = path.file_name()?.to_str()?.strip_prefix(&self.prefix())?.strip_suffix(".db")?;
        let (time, revision) = name.split_once("-rev")?;
        let (time, revision) = (time.parse().ok()?, revision.parse().ok()?);
        let bytes = path.symlink_metadata().ok().filter(fs::Metadata::is_file)?.len();
        Some(Backup { time, revision, bytes, path: path.to_owned() })
    }

    /// The newest backup that is intact and not dated after `now`, as it would be if the clock was set back.
    pub(super) fn newest(&self, now: u64) -> Option<Backup> {
        self.list().ok()?.into_iter().filter(|backup| backup.time <= now).find(is_intact)
    }

    /// Deletes the oldest intact backups beyond `retention`. `latest` is always kept.
    pub(super) fn prune(&self, latest: &Backup, retention: usize) -> io::Result<()> {
        let mut others = self.list()?;
        others.retain(|backup| backup.path != latest.path);
        if others.len() < retention {
            return Ok(());
        }
        for backup in others.into_iter().filter(is_intact).skip(retention.saturating_sub(1)) {
            fs::remove_file(&backup.path)?;
            tracing::info!(target: "backup", path = %backup.path.display(), "deleted an old backup");
        }
        Ok(())
    }
}

fn is_intact(backup: &Backup) -> bool {
    let warn = |error: &crate::snapshot_file::Error| {
        tracing::warn!(target: "backup", error = with_causes(error), "a backup is damaged; it is neither counted nor deleted");
    };
    verify(&backup.path).inspect_err(warn).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Engine;
    use crate::engine::mem::MemEngine;

    fn write(directory: &Directory, time: u64) -> Backup {
        let mut file = directory.create().unwrap();
        crate::migration::export(&*MemEngine::new().snapshot(), &mut file).unwrap();
        directory.publish(&file, time).unwrap()
    }

    fn times(directory: &Directory) -> Vec<u64> {
        directory.list().unwrap().iter().map(|backup| backup.time).collect()
    }

    #[test]
    fn retention_counts_and_deletes_only_this_members_intact_backups() {
        let root = tempfile::tempdir().unwrap();
        let own = Directory { path: root.path().join("new/backups"), member: 0xa };
        let other = Directory { member: 0xab, ..own.clone() };
        let backups = [8, 9, 10, 11, 12].map(|time| write(&own, time));
        write(&other, 1);
        let renamed = own.path.join("fairlead-a-7-rev1.db.keep");
        fs::copy(&backups[0].path, &renamed).unwrap();
        fs::write(&backups[3].path, "damaged").unwrap();
        own.prune(&backups[4], 2).unwrap();
        assert_eq!((times(&own), times(&other), renamed.exists()), (vec![12, 11, 10], vec![1], true));
        assert_eq!(own.newest(11).as_ref(), Some(&backups[2]));

        // The clock was set back.
        own.prune(&write(&own, 2), 1).unwrap();
        assert_eq!(times(&own), [11, 2]);
    }

    #[test]
    fn file_that_does_not_verify_gets_no_name() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory { path: root.path().to_owned(), member: 1 };
        let mut file = directory.create().unwrap();
        crate::migration::export(&*MemEngine::new().snapshot(), &mut file).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&file, b"x", 9000).unwrap();
        assert!(directory.publish(&file, 1).unwrap_err().to_string().contains("SHA-256"));
        assert!(times(&directory).is_empty());
        write(&directory, 2);
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1, "the next backup replaces the partial file");
    }
}
