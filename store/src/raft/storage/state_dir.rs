//! The folder of the state: generations, one of them current.
//!
//! ```text
//! state/CURRENT          the name of the generation in use, replaced atomically
//! state/gen-0000000001/  an engine's folder
//! state/incoming/        files of a snapshot that is being received, or whose transfer may resume
//! state/outgoing-*/      links to the files of a snapshot that is being sent; removed at start
//! ```
//! A snapshot is installed into a generation of its own, which becomes current by one rename: before it the old state is
//! whole, after it the new one. Generations that are not current are removed at start.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock};

use super::disk_work::{DiskWork, Operation};
use crate::base::files::replace_file;
use crate::storage::engine::open::OpenEngine;
use crate::storage::engine::{self, Engine};

const OUTGOING_PREFIX: &str = "outgoing-";

/// What went wrong with the folder.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot {operation} {path}")]
    Io {
        operation: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{0} does not name a database generation; restore this member from a snapshot or replace it")]
    Current(PathBuf),
    #[error(transparent)]
    Engine(#[from] engine::Error),
}

/// The state's folder and the engine of its current generation.
pub(crate) struct StateDir {
    root: PathBuf,
    open: OpenEngine,
    current: RwLock<(u64, Arc<dyn Engine>)>,
    pub(crate) disk_work: DiskWork,
}

/// A generation being filled; its folder is removed on drop unless it was made current.
pub(crate) struct Generation {
    number: u64,
    engine: Arc<dyn Engine>,
    published: bool,
    disk_work: DiskWork,
    /// Dropped after the engine. openraft's core itself drops a generation that it rejects.
    removal: Option<Operation>,
}

impl Generation {
    pub(crate) fn engine(&self) -> &Arc<dyn Engine> {
        &self.engine
    }
}

impl Drop for Generation {
    fn drop(&mut self) {
        if !self.published {
            self.removal = Some(self.disk_work.begin());
            self.engine.discard();
        }
    }
}

impl StateDir {
    /// Opens the current generation, or makes the first.
    pub(crate) fn open(root: &Path, open: OpenEngine) -> Result<Self, Error> {
        let io = |operation, path: &Path| {
            let path = path.to_owned();
            move |source| Error::Io { operation, path, source }
        };
        std::os::unix::fs::DirBuilderExt::mode(fs::DirBuilder::new().recursive(true), 0o700)
            .create(root)
            .map_err(io("create", root))?;
        let named = match fs::read_to_string(root.join("CURRENT")) {
            Ok(name) => Some(parse(name.trim()).ok_or_else(|| Error::Current(root.join("CURRENT")))?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(io("read", &root.join("CURRENT"))(error)),
        };
        let (number, found) = (named.unwrap_or(1), generations(root)?);
        let others: Vec<_> = found.iter().filter(|other| **other != number).map(|n| root.join(name(*n))).collect();
        if !others.is_empty() && (named.is_none() || !found.contains(&number)) {
            return Err(Error::Current(root.join("CURRENT")));
        }
        let engine = open(&root.join(name(number)))?;
        let current = RwLock::new((number, engine));
        let dir = Self { root: root.to_owned(), open, current, disk_work: DiskWork::default() };
        // A killed process may have replaced CURRENT without the sync, so it is made durable before the others go.
        dir.write_current(number)?;
        others.iter().try_for_each(|path| fs::remove_dir_all(path).map_err(io("remove", path)))?;
        for entry in fs::read_dir(root).map_err(io("list", root))?.flatten() {
            if entry.file_name().to_string_lossy().starts_with(OUTGOING_PREFIX) {
                StateDir::remove_leftover(&entry.path());
            }
        }
        Ok(dir)
    }

    /// The engine in use.
    pub(crate) fn engine(&self) -> Arc<dyn Engine> {
        Arc::clone(&self.current.read().expect("no holder panics").1)
    }

    /// An empty generation to install a snapshot into. Blocks.
    pub(crate) fn stage(&self) -> Result<Generation, Error> {
        let number = self.fresh_number()?;
        let engine = (self.open)(&self.root.join(name(number)))?;
        Ok(self.unpublished(number, engine))
    }

    fn unpublished(&self, number: u64, engine: Arc<dyn Engine>) -> Generation {
        Generation { number, engine, published: false, disk_work: self.disk_work.clone(), removal: None }
    }

    /// Where the files of a snapshot are received. It need not exist.
    pub(crate) fn incoming(&self) -> PathBuf {
        self.root.join("incoming")
    }

    /// Makes a generation of the database in [`StateDir::incoming`]. Blocks.
    pub(crate) fn adopt_incoming(&self) -> Result<Generation, Error> {
        let (number, incoming) = (self.fresh_number()?, self.incoming());
        let path = self.root.join(name(number));
        // The rename must be durable before CURRENT names its result.
        let renamed = fs::rename(&incoming, &path).and_then(|()| File::open(&self.root)?.sync_all());
        let renamed = renamed.map_err(|source| Error::Io { operation: "rename", path: incoming, source });
        let engine =
            renamed.and_then(|()| Ok((self.open)(&path)?)).inspect_err(|_| StateDir::remove_leftover(&path))?;
        Ok(self.unpublished(number, engine))
    }

    /// An empty directory on the state's device.
    pub(crate) fn outgoing(&self) -> io::Result<tempfile::TempDir> {
        tempfile::Builder::new().prefix(OUTGOING_PREFIX).tempdir_in(&self.root)
    }

    /// Removes a directory that a transfer may have left. If that fails, it only takes space. Blocks.
    pub(crate) fn remove_leftover(path: &Path) {
        if let Some(error) = fs::remove_dir_all(path).err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            tracing::warn!(target: "raft", path = %path.display(), %error, "failed to remove the files of a snapshot");
        }
    }

    /// Makes `generation` current, durably; the old one goes when its last reader does.
    pub(crate) fn publish(&self, mut generation: Generation) -> Result<Arc<dyn Engine>, Error> {
        // After an error CURRENT may name either generation, so both stay. The next start removes the other one.
        generation.published = true;
        self.write_current(generation.number)?;
        let engine = Arc::clone(&generation.engine);
        let mut current = self.current.write().expect("no holder panics");
        let old = std::mem::replace(&mut *current, (generation.number, Arc::clone(&engine)));
        drop(current);
        old.1.discard();
        Ok(engine)
    }

    /// A number above every folder that exists, so that an abandoned stage is never filled again.
    fn fresh_number(&self) -> Result<u64, Error> {
        let current = self.current.read().expect("no holder panics").0;
        Ok(generations(&self.root)?.into_iter().fold(current, u64::max) + 1)
    }

    fn write_current(&self, number: u64) -> Result<(), Error> {
        let path = self.root.join("CURRENT");
        replace_file(&path, name(number).as_bytes()).map_err(|source| Error::Io { operation: "write", path, source })
    }
}

fn generations(root: &Path) -> Result<Vec<u64>, Error> {
    let entries = fs::read_dir(root).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = entries.map_err(|source| Error::Io { operation: "list", path: root.to_owned(), source })?;
    Ok(entries.iter().filter_map(|entry| parse(entry.file_name().to_str()?)).collect())
}

fn name(number: u64) -> String {
    format!("gen-{number:010}")
}

pub(crate) fn parse(name: &str) -> Option<u64> {
    name.strip_prefix("gen-")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generation_stays_until_the_next_start_if_publishing_it_fails() {
        let root = tempfile::tempdir().unwrap();
        let open = || StateDir::open(root.path(), crate::offline::restore::engine()).unwrap();
        let (state, obstacle) = (open(), root.path().join("CURRENT.part"));
        fs::create_dir(&obstacle).unwrap();
        assert!(state.publish(state.stage().unwrap()).is_err());
        assert_eq!(generations(root.path()).unwrap().len(), 2);
        drop(state);
        fs::remove_dir(obstacle).unwrap();
        let _state = open();
        assert_eq!(generations(root.path()).unwrap(), [1]);
    }
}
