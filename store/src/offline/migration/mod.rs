//! Moving from etcd and back: its snapshots and data directories.
//!
//! ```text
//! state ──export──▶ bbolt file ──inspect──▶ status           data directory ──directory──▶ state and log
//!                        └───────load─────▶ state
//! ```
//! `fairlead_etcdfile` reads the file formats; this module knows what etcd keeps in them. Memory does not grow with the number
//! of keys.

mod ahead;
mod backend;
pub(crate) mod backup_file;
mod buckets;
mod directory;
mod doubts;
mod entries;
mod export;
mod history;
mod inspect;
mod layout;
mod load;
mod offline;
mod progress;
mod replica;
mod roster;
mod source;
pub(crate) mod staged;
mod timeline;
mod v2_keys;

#[cfg(test)]
mod doubts_test;
#[cfg(test)]
mod replica_test;
#[cfg(test)]
mod snapshot_test;

use std::io;

pub use ahead::import_ahead;
pub(crate) use backend::is_database;
pub(crate) use directory::import_data_dir;
pub(crate) use export::{EtcdCluster, StreamedExport, database_bytes, export, export_snap_dir};
pub use inspect::DatabaseStatus;
pub(crate) use inspect::{Digest, inspect, scan_changes, status};
pub(crate) use layout::is_original;
pub(crate) use load::{ENDED_LEASE_TTL, load_for_replay, load_snapshot, load_until};
pub use offline::{data_dir_of, defragment, hash_kv};
pub use progress::Progress;
pub use replica::{RaftSnapshot, Replica};
pub(crate) use timeline::{Origin, is_timeline, timeline_in, timeline_of_record};

use crate::state::mvcc;
use crate::storage::engine;

/// Why one of etcd's files cannot be used. The caller adds the file's name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    File(#[from] fairlead_etcdfile::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Engine(#[from] engine::Error),
    #[error("its history is damaged: {0}")]
    History(mvcc::ImportError),
    /// Such as a full disk.
    #[error(transparent)]
    State(mvcc::Error),
    #[error("{0}")]
    Invalid(String),
}

impl From<mvcc::ImportError> for Error {
    fn from(error: mvcc::ImportError) -> Error {
        if let mvcc::ImportError::State(error) = error { Error::State(error) } else { Error::History(error) }
    }
}

impl Error {
    fn malformed(bucket: &str, key: &[u8]) -> Error {
        Error::Invalid(format!("record \"{}\" of bucket {bucket} is malformed", key.escape_ascii()))
    }
}
