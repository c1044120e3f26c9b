//! What the archive's commands do with a data directory that they have restored.

use std::io;
use std::path::Path;

use super::NamedPoint;
use crate::mvcc::{self, Hashed, Mvcc};
use crate::recovery::failed;
use crate::{raft, restore};

/// Has the text of a [`NamedPoint`]. The first timeline names it as its parent, and inherits its keys.
const PARENT: &str = "member/archive-parent";

/// Notes the point from which a data directory was restored.
///
/// # Errors
/// If the file cannot be written.
pub fn note_parent(data_dir: &Path, point: &NamedPoint) -> io::Result<()> {
    let path = data_dir.join(PARENT);
    std::fs::write(&path, format!("{point}\n"))?;
    // Root may restore for another user, under any umask.
    std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o644))
}

pub(super) fn parent(data_dir: &Path) -> io::Result<Option<String>> {
    let path = data_dir.join(PARENT);
    match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
    }
}

/// Compacts a data directory that was restored for a drill up to `compact_revision`, and returns its HashKV. Blocks.
///
/// A compaction makes no revision, so the restore of a revision lacks those that came before the next one.
///
/// # Errors
/// If the directory cannot be read or written.
pub fn hash_restored(data_dir: &Path, compact_revision: i64) -> io::Result<Hashed> {
    let engine = raft::open_state(&data_dir.join("member/state"), restore::engine()).map_err(failed)?;
    let (mvcc, mut writer) = Mvcc::open(engine, mvcc::Config::default()).map_err(failed)?;
    let mut group = writer.begin();
    // It is rejected if the state is compacted that far.
    if compact_revision > 0 && group.compact(compact_revision).map_err(failed)?.is_ok() {
        group.commit().map_err(failed)?;
    }
    mvcc.read(|view| view.hash_kv(0)).map_err(failed)
}
