//! How a member opens its log's disk.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::Disk;

/// Opens the disk that holds a folder, with syncs or without.
pub type OpenDisk = Arc<dyn Fn(&Path, bool) -> io::Result<Arc<dyn Disk>> + Send + Sync>;
