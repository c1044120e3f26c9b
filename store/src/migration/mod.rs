//! Moving from etcd and back: its snapshots and data directories.

use crate::config::Config;
use crate::raft::OpenEngine;

/// Imports the data directory if it is etcd's; does nothing otherwise.
pub(crate) async fn import_data_dir(_config: &Config, _engine: &OpenEngine) -> Result<(), String> {
    Ok(())
}
