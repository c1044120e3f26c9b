//! The directory `member.for-etcd`, which becomes etcd's `member`, and the manifest in it.
//!
//! It has no WAL: the switch writes that, wherever `--wal-dir` puts it. It is built and removed under another name.

use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};

use super::EtcdCluster;
use crate::state::data_dir::is_present;
use crate::state::fence::Prepared;

pub(crate) const NAME: &str = "member.for-etcd";
/// Its name while it is incomplete.
pub(crate) const PART: &str = "member.for-etcd.part";

pub(super) const MANIFEST: &str = "FROM-FAIRLEAD";

/// Which member wrote the directory, under which fence.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) member: u64,
    pub(crate) incarnation: u64,
    pub(crate) generation: u64,
    pub(crate) has_wal_dir: bool,
    pub(crate) etcd: EtcdCluster,
    pub(crate) prepared: Prepared,
}

impl Manifest {
    /// `None` if `directory` has none.
    pub(crate) fn read(directory: &Path) -> io::Result<Option<Manifest>> {
        let path = directory.join(MANIFEST);
        if !is_present(&path) {
            return Ok(None);
        }
        let read = fs::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?));
        read.map_err(|error| io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display())))
    }

    pub(crate) fn write(&self, directory: &Path) -> io::Result<()> {
        crate::base::files::replace_file(&directory.join(MANIFEST), &serde_json::to_vec_pretty(self)?)
    }
}

/// Removes the prepared directory `name` in `data_dir`, and what an interruption has left. Never leaves half of one under `name`.
pub(crate) fn discard(data_dir: &Path, name: &str) -> io::Result<()> {
    let (whole, part) = (data_dir.join(name), data_dir.join(PART));
    if is_present(&part) {
        fs::remove_dir_all(&part)?;
    }
    if is_present(&whole) {
        fs::rename(whole, &part)?;
        sync(data_dir)?;
        fs::remove_dir_all(part)?;
    }
    Ok(())
}

pub(crate) fn sync(directory: &Path) -> io::Result<()> {
    fs::File::open(directory)?.sync_all()
}
