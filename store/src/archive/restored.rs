//! What the archive's commands do with a data directory that they have restored.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use super::{Keys, NamedPoint};
use crate::base::files::failed;
use crate::offline::{migration, restore};
use crate::raft;
use crate::state::mvcc::{self, Hashed, Mvcc};

/// Has the text of a [`NamedPoint`]. The first timeline names it as its parent, and inherits its keys.
const PARENT: &str = "member/archive-parent";

/// Has a timeline's name in each line. The first timeline inherits the keys of the first of them that the destination has.
const EARLIER: &str = "member/archive-earlier";
/// Has a public key in each line: those of the key file that has opened the source, for a backup that names none.
const KEYS: &str = "member/archive-keys";

/// Notes the point from which a data directory was restored.
///
/// # Errors
/// If the file cannot be written.
pub fn note_parent(data_dir: &Path, point: &NamedPoint) -> io::Result<()> {
    write_note(&data_dir.join(PARENT), &point.to_string())
}

/// Notes the timeline of a restore's source, and then that of the data that it has replaced.
///
/// # Errors
/// If the file cannot be written.
pub fn note_earlier_timelines(data_dir: &Path, names: &[String]) -> io::Result<()> {
    if names.is_empty() { Ok(()) } else { write_note(&data_dir.join(EARLIER), &names.join("\n")) }
}

/// Notes the public keys of `keys`, if the restore has needed them.
///
/// # Errors
/// If the file cannot be written.
pub fn note_keys(data_dir: &Path, keys: &Keys) -> io::Result<()> {
    if keys.have_opened() { write_note(&data_dir.join(KEYS), &keys.recipients().join("\n")) } else { Ok(()) }
}

pub(super) fn keys(data_dir: &Path) -> io::Result<Vec<String>> {
    Ok(read_note(&data_dir.join(KEYS))?.unwrap_or_default().lines().map(str::to_owned).collect())
}

/// The timeline of the cluster that has saved the plain backup at `path`. Backups of etcd, and up to 0.5.0, name none.
#[must_use]
pub fn timeline_of_backup(path: &Path) -> Option<String> {
    migration::timeline_in(path)
}

fn write_note(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::create(path)?;
    writeln!(file, "{text}")?;
    // Root may restore for another user, under any umask.
    file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
    file.sync_all()
}

fn read_note(path: &Path) -> io::Result<Option<String>> {
    match std::fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
    }
}

pub(super) fn parent(data_dir: &Path) -> io::Result<Option<String>> {
    read_note(&data_dir.join(PARENT))
}

pub(super) fn earlier_timelines(data_dir: &Path) -> io::Result<Vec<String>> {
    let text = read_note(&data_dir.join(EARLIER))?.unwrap_or_default();
    Ok(text.lines().filter(|name| migration::is_timeline(name)).map(str::to_owned).collect())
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
