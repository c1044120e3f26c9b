//! Replaces a file so that a reader sees its old content or its new one, and finds programs.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// The mode of a file that only its owner can read.
pub const PRIVATE: u32 = 0o600;
/// The mode that leaves the decision to the umask.
pub const DEFAULT_MODE: u32 = 0o666;

/// Whether the new content has to survive a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The file and its directory are synced.
    Synced,
    /// After a power cut the file may be old, empty or missing.
    Unsynced,
}

/// Writes `staged`, and renames it to `path`. The name is the caller's, so that the next call removes what a crash has left.
/// There can be only one writer at a time; [`replace_shared`] allows several.
///
/// # Errors
/// If a step fails. Only the last one, the sync of the directory, leaves the new content.
pub fn replace(path: &Path, staged: &Path, content: &[u8], mode: u32, durability: Durability) -> io::Result<()> {
    // A file that is left over may have another mode.
    match fs::remove_file(staged) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(staged)?;
    file.write_all(content)?;
    if durability == Durability::Unsynced {
        return fs::rename(staged, path);
    }
    file.sync_all()?;
    fs::rename(staged, path)?;
    sync_parent(path)
}

/// Replaces a user's file, which other processes may replace at the same time. It is synced, and has exactly `mode`.
/// It keeps its owner if the caller may set that, so that it stays the user's under sudo.
///
/// # Errors
/// If a step fails.
pub fn replace_shared(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let staged = stage(path, content, mode)?;
    if let Ok(old) = path.metadata() {
        drop(fchown(&staged, Some(old.uid()), Some(old.gid())));
    }
    staged.persist(path)?;
    sync_parent(path)
}

/// Like [`replace_shared`], for a file that must not exist yet.
///
/// # Errors
/// If it exists, or a step fails.
pub fn create(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    stage(path, content, mode)?.persist_noclobber(path)?;
    sync_parent(path)
}

/// A synced file beside `path`, under a name of its own. Dropping it removes it.
///
/// # Errors
/// If it cannot be written.
pub fn stage(path: &Path, content: &[u8], mode: u32) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::new_in(parent(path))?;
    file.write_all(content)?;
    file.as_file().set_permissions(Permissions::from_mode(mode))?;
    file.as_file().sync_all()?;
    Ok(file)
}

/// The directory of a file, which is `.` for a bare name.
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent(path))?.sync_all()
}

/// The executable files with this name in the directories of `PATH`, in their order.
pub fn programs_on_path(name: &str) -> Vec<PathBuf> {
    let directories = std::env::var_os("PATH").unwrap_or_default();
    let is_program = |path: &PathBuf| path.metadata().is_ok_and(|it| it.is_file() && it.mode() & 0o111 != 0);
    std::env::split_paths(&directories).map(|directory| directory.join(name)).filter(is_program).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(path: &Path) -> (String, u32) {
        (fs::read_to_string(path).unwrap(), path.metadata().unwrap().mode() & 0o777)
    }

    #[test]
    fn what_a_crash_has_left_gives_the_file_neither_its_content_nor_its_mode() {
        for durability in [Durability::Synced, Durability::Unsynced] {
            let directory = tempfile::tempdir().unwrap();
            let [path, staged] = ["key", "key.new"].map(|name| directory.path().join(name));
            fs::write(&staged, "a longer leftover").unwrap();
            fs::set_permissions(&staged, Permissions::from_mode(0o644)).unwrap();
            replace(&path, &staged, b"new", PRIVATE, durability).unwrap();
            assert_eq!(state(&path), ("new".to_owned(), PRIVATE));
            assert!(!staged.exists());
        }
    }

    #[test]
    fn a_failed_write_leaves_the_old_content() {
        let directory = tempfile::tempdir().unwrap();
        let [path, staged] = ["key", "key.new"].map(|name| directory.path().join(name));
        create(&path, b"old", 0o640).unwrap();
        fs::create_dir(&staged).unwrap();
        assert!(replace(&path, &staged, b"new", PRIVATE, Durability::Synced).is_err());
        assert_eq!(create(&path, b"new", PRIVATE).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(state(&path), ("old".to_owned(), 0o640));
        replace_shared(&path, b"new", PRIVATE).unwrap();
        assert_eq!(state(&path), ("new".to_owned(), PRIVATE));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
    }
}
