//! File operations that keep absence, damage and failure apart. Lines are not synced, like the runtime's own log files.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use fairlead_files::{DEFAULT_MODE, Durability};
use fairlead_log_format::document;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result.map(Some).or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(None) } else { Err(error) })
}

/// The names and paths in a directory, sorted.
pub(crate) fn entries(directory: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let named = |entry: fs::DirEntry| (entry.file_name().to_string_lossy().into_owned(), entry.path());
    let found = if_present(fs::read_dir(directory))?.into_iter().flatten();
    let mut entries = found.map(|entry| entry.map(named)).collect::<io::Result<Vec<_>>>()?;
    entries.sort();
    Ok(entries)
}

pub(crate) fn create_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |parent| fs::DirBuilder::new().recursive(true).mode(0o700).create(parent))
}

pub(crate) fn save(path: &Path, value: &impl Serialize) -> io::Result<()> {
    create_parent(path)?;
    let content = document::encode(&serde_json::to_vec(value)?);
    fairlead_files::replace(path, &path.with_extension("new"), &content, DEFAULT_MODE, Durability::Unsynced)
}

/// Makes a new file in a new directory outlast a power failure.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    path.ancestors().take(3).try_for_each(|each| fs::File::open(each)?.sync_all())
}

/// `None` if the file is absent, or damaged, which is logged.
pub(crate) fn load<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    let Some(file) = if_present(fs::read(path))? else { return Ok(None) };
    let value = document::decode(&file).and_then(|content| serde_json::from_slice(content).ok());
    if value.is_none() {
        tracing::warn!(path = %path.display(), "a file of the retained logs is damaged or of another version; ignoring it");
    }
    Ok(value)
}
