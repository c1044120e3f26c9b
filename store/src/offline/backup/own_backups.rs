//! `member/BACKUPS`: the scheduled backups that were taken of this data directory. Retention deletes no others.
//!
//! A member id cannot say that: it follows from the flags, so an emptied, restored or rolled-back directory has the same one.
//! The list is lost and rolled back together with the data. Any damage to it only keeps more files.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::state::snapshot_file::Summary;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct OwnBackups {
    /// The absolute path of `--backup-dir` at the newest backup.
    pub(crate) directory: PathBuf,
    /// When the first backup of a store that was not empty was started, in seconds since the epoch.
    pub(super) first_data: Option<u64>,
    /// By file name.
    pub(crate) backups: BTreeMap<String, Written>,
}

/// What identifies the contents of a backup.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Written {
    pub(crate) revision: i64,
    sha256: String,
}

impl Written {
    pub(crate) fn of(summary: &Summary) -> Written {
        Written { revision: summary.header.revision, sha256: hex::encode(summary.sha256) }
    }
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("member/BACKUPS")
}

impl OwnBackups {
    /// Empty if the file does not exist.
    pub(crate) fn load(data_dir: &Path) -> io::Result<OwnBackups> {
        match std::fs::read(path(data_dir)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(OwnBackups::default()),
            read => Ok(serde_json::from_slice(&read?)?),
        }
    }

    /// The backups by descending revision.
    pub(crate) fn newest_first(&self) -> Vec<(&String, &Written)> {
        let mut backups = Vec::from_iter(self.backups.iter().rev());
        backups.sort_by_key(|(_, written)| std::cmp::Reverse(written.revision));
        backups
    }

    /// A failure is only logged, because a backup matters most when the data's disk is failing.
    pub(super) fn save(&self, data_dir: &Path) {
        let path = path(data_dir);
        let text = serde_json::to_vec_pretty(self).map_err(io::Error::from);
        if let Err(error) = text.and_then(|text| crate::base::files::replace_file(&path, &text)) {
            tracing::warn!(target: "backup", path = %path.display(), %error, "cannot write the list of backups; after a restart, the newest are exempt from retention");
        }
    }
}
