//! The directory `member.ahead`, its lock, and the request by which a start takes it from the command that fills it.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::offline::migration::Error;
use crate::offline::migration::source::about;
use crate::state::data_dir::{disks, is_present};

const NAME: &str = "member.ahead";
const LOCK: &str = "LOCK";
const STATE: &str = "state";
const COPY: &str = "db";
/// While this file exists, the command must exit.
const STOP: &str = "STOP";

/// How long a start waits for the command to exit.
const HANDOVER_MAX: Duration = Duration::from_secs(10);

/// The directory, locked.
pub(in crate::offline::migration) struct Ahead {
    path: PathBuf,
    _lock: File,
}

impl Ahead {
    /// For the command: creates the directory in `data_dir` if it is not there.
    pub(super) fn create(data_dir: &Path) -> Result<Ahead, Error> {
        let path = data_dir.join(NAME);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&path).map_err(failed(&path))?;
        let ahead = Ahead::try_lock(&path)?;
        let ahead = ahead.ok_or_else(|| Error::Invalid(format!("another process uses {}", path.display())))?;
        remove(&path.join(STOP))?;
        Ok(ahead)
    }

    /// After an import: removes the directory, unless the command still runs, which then does so itself.
    pub(in crate::offline::migration) fn remove_if_unused(data_dir: &Path) {
        Ahead::try_lock(&data_dir.join(NAME)).into_iter().flatten().for_each(Ahead::remove);
    }

    /// For a start: asks the command to exit, and waits for that. `None` if `data_dir` has no such directory.
    pub(in crate::offline::migration) fn take(data_dir: &Path) -> Result<Option<Ahead>, Error> {
        let (path, began) = (data_dir.join(NAME), Instant::now());
        while is_present(&path) {
            if let Some(ahead) = Ahead::try_lock(&path)? {
                return Ok(Some(ahead));
            }
            File::create(path.join(STOP)).map_err(failed(&path))?;
            if began.elapsed() > HANDOVER_MAX {
                return Err(Error::Invalid(format!("import-ahead has not exited within {HANDOVER_MAX:?}")));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(None)
    }

    fn try_lock(path: &Path) -> Result<Option<Ahead>, Error> {
        // The holder of the lock deletes the directory, which must not empty another disk.
        for path in [path.to_owned(), path.join(STATE), path.join(COPY)] {
            disks::require_plain(&path).map_err(|error| Error::Invalid(error.to_string()))?;
        }
        let file = File::options().append(true).create(true).open(path.join(LOCK)).map_err(failed(path))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(Ahead { path: path.to_owned(), _lock: file })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(failed(path)(error)),
        }
    }

    pub(super) fn is_wanted_by_a_start(&self) -> bool {
        is_present(&self.path.join(STOP))
    }

    pub(super) fn state(&self) -> PathBuf {
        self.path.join(STATE)
    }

    /// The copy of etcd's database, until it is converted.
    pub(super) fn copy(&self) -> PathBuf {
        self.path.join(COPY)
    }

    /// Removes the state and the copy.
    pub(super) fn clear(&self) -> Result<(), Error> {
        // First, so that what a crash leaves of the state is not opened.
        [self.state().join("CURRENT"), self.state(), self.copy()].iter().try_for_each(|path| remove(path))
    }

    /// Removes the directory. What is left after a failure only takes space.
    pub(in crate::offline::migration) fn remove(self) {
        if let Err(error) = self.clear().and_then(|()| remove(&self.path)) {
            tracing::warn!(target: "migration", %error, "failed to remove the state that was converted ahead; delete it");
        }
    }
}

fn remove(path: &Path) -> Result<(), Error> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(path)(error)),
        _ => Ok(()),
    }
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
    let about = about(path);
    move |error| about(error.into())
}
