//! Tells the control plane's histories, which share a directory with the store's, from those.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// How every header of the control plane starts, whatever its version.
const HEADER_START: &[u8] = br#"{"format":"fairlead-plane-history/"#;

/// Whether a file starts like a history of the control plane, and not like one of the store.
pub fn is_plane_history(path: &Path) -> bool {
    let mut start = [0; HEADER_START.len()];
    File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok() && start == HEADER_START
}
