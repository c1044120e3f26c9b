//! A directory as a destination. Several machines may share it.
//!
//! A file is written under a temporary name, synced and renamed. Temporary files are all in the root, so that the next
//! writer finds what a crash left, whichever subdirectory it was meant for.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read, Seek};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;

use crate::access::{Group, explain};
use crate::location::parent;
use crate::{Backend, Existing, Listing, Object, Sink, already_exists, check_size, invalid};

const PARTIAL_PREFIX: &str = ".fairlead-partial-";
const PARTIAL_RANDOM_CHARS: usize = 16;
/// A temporary file that has not been written for this long is abandoned.
const PARTIAL_AGE_MAX: Duration = Duration::from_secs(3600);
/// A large file is synced in steps, or its final sync would hold up the Raft log's on the same disk.
const UNSYNCED_BYTES_MAX: u64 = 8 << 20;

pub(crate) struct Directory {
    pub(crate) root: PathBuf,
}

impl Directory {
    fn write(&self, name: &str, content: &mut dyn Read, existing: Existing) -> io::Result<()> {
        let path = self.root.join(name);
        let group = Group::of(&self.root);
        create_directories(parent(&path), group).map_err(|error| explain(error, parent(&path)))?;
        self.remove_abandoned();
        let partial =
            tempfile::Builder::new().prefix(PARTIAL_PREFIX).rand_bytes(PARTIAL_RANDOM_CHARS).tempfile_in(&self.root);
        let mut partial = partial.map_err(|error| explain(error, &self.root))?;
        if let Some(group) = group {
            group.share_file(partial.as_file());
        }
        while io::copy(&mut content.take(UNSYNCED_BYTES_MAX), partial.as_file_mut())? == UNSYNCED_BYTES_MAX {
            partial.as_file().sync_data()?;
        }
        partial.as_file().sync_all()?;
        let renamed = match existing {
            Existing::Replace => partial.persist(&path),
            Existing::Keep => partial.persist_noclobber(&path),
        };
        match renamed {
            Ok(_) => sync_directory(parent(&path)),
            Err(failed) if failed.error.kind() == ErrorKind::AlreadyExists => Err(already_exists()),
            Err(failed) => Err(explain(failed.error, parent(&path))),
        }
    }

    /// Failures are ignored: the next write tries again.
    fn remove_abandoned(&self) {
        for entry in fs::read_dir(&self.root).into_iter().flatten().flatten() {
            let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
            if entry.file_name().to_str().is_some_and(is_partial) && age() > Some(PARTIAL_AGE_MAX) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}

impl Backend for Directory {
    fn list(&self, directory: &str, after: &str) -> io::Result<Listing> {
        let mut listing = Listing::default();
        let path = self.root.join(directory);
        for entry in if_present(fs::read_dir(&path)).map_err(|error| explain(error, &path))?.into_iter().flatten() {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            if name.as_str() <= after || is_partial(&name) {
                continue;
            }
            match if_present(metadata(&entry.path()))? {
                Some(found) if found.is_dir() => listing.directories.push(name),
                Some(found) if found.is_file() => listing.objects.push(Object { name, bytes: found.len() }),
                _ => {}
            }
        }
        Ok(listing)
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        Ok(if_present(metadata(&self.root.join(name)))?.is_some_and(|found| found.is_file()))
    }

    fn read(&self, name: &str, bytes_max: u64, into: &mut dyn Sink) -> io::Result<()> {
        let path = self.root.join(name);
        // Opening a named pipe would block.
        if !metadata(&path)?.is_file() {
            return Err(invalid("it is not a regular file"));
        }
        let file = File::open(&path).map_err(|error| explain(error, &path))?;
        check_size(io::copy(&mut file.take(bytes_max.saturating_add(1)), into)?, bytes_max)
    }

    fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        self.write(name, &mut &bytes[..], Existing::Replace)
    }

    fn upload(&self, name: &str, mut file: &File, existing: Existing) -> io::Result<()> {
        file.rewind()?;
        self.write(name, &mut file, existing)
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        let mut changed = BTreeSet::new();
        for name in names {
            let path = self.root.join(name);
            let removed = if_present(fs::remove_file(&path)).map_err(|error| explain(error, parent(&path)));
            if removed.map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))?.is_some() {
                changed.insert(parent(&path).to_owned());
            }
        }
        changed.iter().try_for_each(|directory| sync_directory(directory))
    }
}

fn is_partial(name: &str) -> bool {
    name.strip_prefix(PARTIAL_PREFIX)
        .is_some_and(|rest| rest.len() == PARTIAL_RANDOM_CHARS && rest.bytes().all(|byte| byte.is_ascii_alphanumeric()))
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn metadata(path: &Path) -> io::Result<fs::Metadata> {
    fs::metadata(path).map_err(|error| explain(error, path))
}

fn create_directories(path: &Path, group: Option<Group>) -> io::Result<()> {
    let missing: Vec<&Path> = path.ancestors().take_while(|it| !it.as_os_str().is_empty() && !it.is_dir()).collect();
    match DirBuilder::new().recursive(true).mode(0o700).create(path) {
        // To callers, `AlreadyExists` is about the object.
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(ErrorKind::NotADirectory.into()),
        Err(error) => Err(error),
        Ok(()) => {
            if let Some(group) = group {
                missing.iter().for_each(|created| group.share_directory(created));
            }
            missing.into_iter().try_for_each(|created| sync_directory(parent(created)))
        }
    }
}

fn sync_directory(path: &Path) -> io::Result<()> {
    match File::open(path)?.sync_all() {
        // Some network file systems cannot sync a directory.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        other => other,
    }
}
