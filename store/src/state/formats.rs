//! The newest version of each stored format that this build reads and writes. `docs/design/disk-format.md` describes them.

use crate::state::{data_dir, member, snapshot_file};
use crate::storage::engine::schema;
use crate::storage::log;

/// The highest cluster version: the peer protocol and the kinds of log entries.
pub const CLUSTER: u32 = member::version::CURRENT;
/// The data directory's IDENTITY file.
pub const IDENTITY: u32 = data_dir::FORMAT;
/// The Raft log's segment files.
pub const LOG: u32 = log::FORMAT_VERSION;
/// The state in RocksDB, whose format record ends with this digit.
pub const STATE: u32 = (schema::FORMAT_4[schema::FORMAT_4.len() - 1] - b'0') as u32;
/// The snapshot files that members send each other.
pub const SNAPSHOT: u32 = snapshot_file::VERSION;
/// The segments of a continuous archive.
pub const ARCHIVE: u32 = 2;
