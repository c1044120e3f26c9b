//! The trial's data directory: its lock, its record of the member, and its free space.
//!
//! Guarantees: a directory with other files is rejected, and only the trial's own names are deleted. The record is written
//! before the member is added and deleted after it is removed, so a crash never leaves a member that the directory does not know.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use fairlead_files::{DEFAULT_MODE, Durability};
use serde::{Deserialize, Serialize};

use crate::cluster::Version;

const RECORD: &str = "trial.json";
const NEW_RECORD: &str = "trial.json.new";
/// Everything else is below this directory.
const DATA: &str = "trial.data";
const FORMAT: u32 = 1;
/// Space that is given back when the disk is full, so that the log can go on until the member is removed.
const BALLAST_BYTES: u64 = 64 << 20;

/// The member that a trial has added, or is about to add.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    format: u32,
    pub(crate) cluster: u64,
    pub(crate) peer_urls: Vec<String>,
    /// `None` until etcd has returned it. Nothing is acknowledged before it is recorded.
    pub(crate) member: Option<u64>,
    /// The other members' peer URLs, which a voter needs while the cluster cannot serve clients.
    pub(crate) peers: BTreeMap<u64, Vec<String>>,
    /// Their client URLs, through which the member is removed if the user's endpoints are down.
    pub(crate) client_urls: BTreeSet<String>,
    /// The newest version among them.
    pub(crate) version: Version,
}

impl Record {
    pub(crate) fn new(
        cluster: u64,
        peer_urls: Vec<String>,
        peers: BTreeMap<u64, Vec<String>>,
        version: Version,
    ) -> Record {
        Record { format: FORMAT, cluster, peer_urls, member: None, peers, client_urls: BTreeSet::new(), version }
    }
}

#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    /// Holds the lock.
    handle: File,
}

impl Directory {
    /// Creates the directory if it is missing, and locks it.
    pub(crate) fn open(path: &Path) -> io::Result<Directory> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        let handle = File::open(path)?;
        handle.try_lock().map_err(|error| match error {
            fs::TryLockError::WouldBlock => io::Error::other("another process is using it"),
            fs::TryLockError::Error(error) => error,
        })?;
        for entry in fs::read_dir(path)? {
            let name = entry?.file_name();
            if ![RECORD, NEW_RECORD, DATA, "lost+found"].iter().any(|own| name == *own) {
                return Err(io::Error::other(format!(
                    "it contains {name:?}; the trial needs an empty directory of its own"
                )));
            }
        }
        File::open(path.join(".."))?.sync_all()?;
        Ok(Directory { path: path.to_owned(), handle })
    }

    pub(crate) fn record(&self) -> io::Result<Option<Record>> {
        let json = match fs::read(self.path.join(RECORD)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            json => json?,
        };
        let record = serde_json::from_slice::<Record>(&json).ok().filter(|record| record.format == FORMAT);
        let advice = "remove the trial's member with etcdctl, and then delete the directory";
        record
            .map(Some)
            .ok_or_else(|| io::Error::other(format!("{RECORD} is damaged or from a newer release; {advice}")))
    }

    pub(crate) fn save(&self, record: &Record) -> io::Result<()> {
        let content = serde_json::to_vec(record)?;
        fairlead_files::replace(
            &self.path.join(RECORD),
            &self.path.join(NEW_RECORD),
            &content,
            DEFAULT_MODE,
            Durability::Synced,
        )
    }

    /// Creates the layout of a new trial. The directory must have no record.
    pub(crate) fn prepare(&self) -> io::Result<()> {
        self.clear()?;
        for path in [self.path.join(DATA), self.log(), self.snapshots()] {
            DirBuilder::new().mode(0o700).create(path)?;
        }
        let ballast = File::create(self.ballast())?;
        if rustix::fs::fallocate(&ballast, rustix::fs::FallocateFlags::empty(), 0, BALLAST_BYTES).is_err() {
            io::copy(&mut io::Read::take(io::repeat(0xff), BALLAST_BYTES), &mut &ballast)?;
        }
        File::open(self.path.join(DATA))?.sync_all()?;
        self.handle.sync_all()
    }

    /// Deletes the copy of etcd's data, and then the record.
    pub(crate) fn clear(&self) -> io::Result<()> {
        absent(fs::remove_dir_all(self.path.join(DATA)))?;
        [NEW_RECORD, RECORD].iter().try_for_each(|name| absent(fs::remove_file(self.path.join(name))))?;
        self.handle.sync_all()
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.path.join(DATA).join("log")
    }

    pub(crate) fn state(&self) -> PathBuf {
        self.path.join(DATA).join("state")
    }

    pub(crate) fn ballast(&self) -> PathBuf {
        self.path.join(DATA).join("ballast")
    }

    pub(crate) fn snapshots(&self) -> PathBuf {
        self.path.join(DATA).join("snapshots")
    }

    /// The database that is being received.
    pub(crate) fn transfer(&self) -> PathBuf {
        self.snapshots().join("transfer")
    }

    /// The database of the snapshot at `index`, and the encoded `raftpb.Snapshot` that came with it.
    pub(crate) fn snapshot(&self, index: u64) -> [PathBuf; 2] {
        ["db", "snap"].map(|extension| self.snapshots().join(format!("{index}.{extension}")))
    }

    /// Makes a received database the snapshot at `index`, durably.
    pub(crate) fn keep_transfer(&self, index: u64, snapshot: &[u8]) -> io::Result<()> {
        let [database, metadata] = self.snapshot(index);
        let mut file = File::create(metadata)?;
        file.write_all(snapshot)?;
        file.sync_all()?;
        fs::rename(self.transfer(), database)?;
        File::open(self.snapshots())?.sync_all()
    }

    /// Deletes the snapshots up to `index`.
    pub(crate) fn discard_snapshots(&self, index: u64) -> io::Result<()> {
        for entry in fs::read_dir(self.snapshots())? {
            let path = entry?.path();
            if path.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok()).is_some_and(|at| at <= index) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    pub(crate) fn free_bytes(&self) -> io::Result<u64> {
        let status = rustix::fs::fstatvfs(&self.handle)?;
        Ok(status.f_bavail.saturating_mul(status.f_frsize))
    }
}

/// The result of a deletion, for which a missing file is a success.
pub(crate) fn absent(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_rejects_a_directory_that_is_in_use_or_has_other_files() {
        let temporary = tempfile::tempdir().unwrap();
        let first = Directory::open(temporary.path()).unwrap();
        assert!(Directory::open(temporary.path()).unwrap_err().to_string().contains("another process"));
        drop(first);
        fs::create_dir(temporary.path().join("member")).unwrap();
        assert!(Directory::open(temporary.path()).unwrap_err().to_string().contains("contains \"member\""));
    }

    #[test]
    fn damaged_record_is_an_error_and_not_a_new_trial() {
        let temporary = tempfile::tempdir().unwrap();
        fs::write(temporary.path().join(RECORD), "{").unwrap();
        Directory::open(temporary.path()).unwrap().record().unwrap_err();
    }
}
