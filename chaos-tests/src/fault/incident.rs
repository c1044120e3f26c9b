//! The ids of the incidents, and the kinds of damage to a file. [`crate::operate`] has their scripts.

use serde::{Deserialize, Serialize};

pub(crate) const DIALLING: &str = "F-23";
pub(crate) const SLOW_SNAPSHOT: &str = "F-38";
pub(crate) const ROLLING_RENEWALS: &str = "F-48";
pub(crate) const STANDBY: &str = "F-49";
pub(crate) const ROLLBACK: &str = "F-63";
pub(crate) const DAMAGED_FILE: &str = "F-66";
pub(crate) const SLOW_SYNCS: &str = "F-67";
pub(crate) const LONE_START: &str = "F-68";
pub(crate) const SICK: &str = "F-69";

/// A file of a data directory. The simulation has no files of RocksDB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DataFile {
    /// A full log segment that holds the last entry of the flushed state. A changed byte is in that entry.
    FlushedSegment,
    /// The log segment that is being written.
    NewestSegment,
    /// `IDENTITY`.
    Identity,
    /// `state/CURRENT`, which names the generation in use.
    Generation,
    /// RocksDB's `CURRENT`.
    EngineCurrent,
    /// RocksDB's manifest.
    Manifest,
    /// One of RocksDB's table files.
    Table,
}

/// What happens to a [`DataFile`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FileDamage {
    /// The file is removed.
    Missing,
    /// The file is truncated to nothing.
    Empty,
    /// The file is truncated within its data.
    Cut,
    /// One byte of the file changes.
    ChangedByte,
}

impl FileDamage {
    pub(crate) const ALL: [FileDamage; 4] =
        [FileDamage::Missing, FileDamage::Empty, FileDamage::Cut, FileDamage::ChangedByte];
}
