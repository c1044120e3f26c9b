//! Something built from files, built again when one of them has changed.
//!
//! A file counts as changed when its inode, length, modification or change time differs from what was seen *before* it
//! was read. A build during which one changes is repeated, because it may mix old files with new ones. What fails to build is
//! logged once and the last good value stays; it is tried again with the next change.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use super::Error;

/// Builds in a row while the files keep changing. The last one is then used until the next call.
const BUILDS_MAX: usize = 4;

/// What of a file tells that it changed; `None` for one that cannot be seen.
type Stamp = Option<(u64, u64, i64, i64, i64, i64)>;

/// What a build gives.
pub(super) struct Built<T> {
    pub(super) value: T,
    /// When it must be built again although no file has changed.
    pub(super) renew_at: Option<SystemTime>,
}

struct Loaded<T> {
    value: Arc<T>,
    renew_at: Option<SystemTime>,
    stamps: Vec<Stamp>,
}

/// The newest good value.
pub(super) struct Reloading<T> {
    files: Vec<PathBuf>,
    build: Box<dyn Fn() -> Result<Built<T>, Error> + Send + Sync>,
    loaded: Mutex<Loaded<T>>,
    /// The last result of [`Reloading::recent`], and when it was obtained.
    recent: tokio::sync::Mutex<Option<(Instant, Arc<T>)>>,
}

impl<T: Send + Sync + 'static> Reloading<T> {
    /// Builds for the first time.
    ///
    /// # Errors
    /// Those of the build.
    pub(super) fn new(
        files: Vec<PathBuf>,
        build: impl Fn() -> Result<Built<T>, Error> + Send + Sync + 'static,
    ) -> Result<Reloading<T>, Error> {
        let stamps = stamps(&files);
        let Built { value, renew_at } = build()?;
        let loaded = Mutex::new(Loaded { value: Arc::new(value), renew_at, stamps });
        Ok(Reloading { files, build: Box::new(build), loaded, recent: tokio::sync::Mutex::default() })
    }

    /// The value of the files as they are now. Looks at the file system on a blocking thread.
    pub(super) async fn current(self: &Arc<Self>) -> Arc<T> {
        let this = Arc::clone(self);
        match fairlead_task::spawn_blocking(move || this.refreshed()).await {
            Ok(value) => value,
            // The runtime is ending, or the build panicked: what was good goes on.
            Err(_) => self.last(),
        }
    }

    /// Like [`Reloading::current`], but all callers within `age_max` share one check of the files.
    pub(super) async fn recent(self: &Arc<Self>, age_max: Duration) -> Arc<T> {
        let mut recent = self.recent.lock().await;
        match &*recent {
            Some((checked, value)) if checked.elapsed() < age_max => Arc::clone(value),
            _ => {
                let checked = Instant::now();
                Arc::clone(&recent.insert((checked, self.current().await)).1)
            }
        }
    }

    /// The last good value, without looking.
    fn last(&self) -> Arc<T> {
        Arc::clone(&self.loaded.lock().unwrap_or_else(PoisonError::into_inner).value)
    }

    /// Builds from files that had the stamps `seen`, and returns the stamps from before the build that counts.
    fn build_unchanged(&self, mut seen: Vec<Stamp>) -> (Result<Built<T>, Error>, Vec<Stamp>) {
        let mut built = (self.build)();
        for _ in 1..BUILDS_MAX {
            let after = stamps(&self.files);
            if after == seen {
                break;
            }
            (seen, built) = (after, (self.build)());
        }
        (built, seen)
    }

    fn refreshed(&self) -> Arc<T> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let seen = stamps(&self.files);
        let now = SystemTime::now();
        let due = loaded.renew_at.is_some_and(|at| at <= now);
        if seen != loaded.stamps || due {
            let (built, seen) = self.build_unchanged(seen);
            match built {
                Ok(Built { value, renew_at }) => {
                    tracing::info!(files = ?self.files, "reloaded the TLS files");
                    *loaded = Loaded { value: Arc::new(value), renew_at, stamps: seen };
                }
                Err(error) => {
                    tracing::warn!(error = %error, "failed to reload the TLS files; keeping the previous ones");
                    loaded.stamps = seen;
                    if due {
                        loaded.renew_at = None; // said once; the next change of a file tries again
                    }
                }
            }
        }
        Arc::clone(&loaded.value)
    }
}

fn stamps(files: &[PathBuf]) -> Vec<Stamp> {
    files.iter().map(|path| stamp(path)).collect()
}

fn stamp(path: &Path) -> Stamp {
    let meta = std::fs::metadata(path).ok()?;
    Some((meta.ino(), meta.len(), meta.mtime(), meta.mtime_nsec(), meta.ctime(), meta.ctime_nsec()))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_change_is_seen_and_a_bad_one_keeps_the_last_good_value() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        std::fs::write(&path, "1").unwrap();
        let builds = Arc::new(AtomicUsize::new(0));
        let (file, count) = (path.clone(), Arc::clone(&builds));
        let build = move || {
            count.fetch_add(1, Ordering::Relaxed);
            let text = std::fs::read_to_string(&file).map_err(|source| Error::Read { path: file.clone(), source })?;
            let value = text.parse::<u32>().map_err(|error| Error::content(&file, error, "a number"))?;
            Ok(Built { value, renew_at: None })
        };
        let reloading = Arc::new(Reloading::new(vec![path.clone()], build).unwrap());
        assert_eq!(*reloading.current().await, 1);
        assert_eq!(builds.load(Ordering::Relaxed), 1, "unchanged files are not read again");
        std::fs::write(&path, "bad").unwrap();
        assert_eq!((*reloading.current().await, *reloading.current().await), (1, 1));
        assert_eq!(builds.load(Ordering::Relaxed), 2, "a bad change is tried once");
        std::fs::write(&path, "23").unwrap();
        assert_eq!(*reloading.current().await, 23);
        std::fs::remove_file(&path).unwrap();
        assert_eq!(*reloading.current().await, 23);
    }

    #[tokio::test]
    async fn files_that_are_replaced_during_a_build_are_not_mixed() {
        let folder = tempfile::tempdir().unwrap();
        let paths = ["ca", "crl"].map(|name| folder.path().join(name));
        let replace = |paths: &[PathBuf], text| paths.iter().for_each(|path| std::fs::write(path, text).unwrap());
        replace(&paths, "1");
        let files = paths.clone();
        let build = move || {
            let first = std::fs::read_to_string(&files[0]).unwrap();
            if first == "22" {
                replace(&files, "333");
            }
            Ok(Built { value: [first, std::fs::read_to_string(&files[1]).unwrap()], renew_at: None })
        };
        let reloading = Arc::new(Reloading::new(paths.to_vec(), build).unwrap());
        replace(&paths, "22");
        assert_eq!(*reloading.current().await, ["333", "333"]);
    }

    #[tokio::test]
    async fn what_is_due_is_built_again_without_a_change() {
        let builds = AtomicUsize::new(0);
        let build = move || {
            let value = builds.fetch_add(1, Ordering::Relaxed);
            Ok(Built { value, renew_at: (value == 0).then_some(SystemTime::UNIX_EPOCH) })
        };
        let reloading = Arc::new(Reloading::new(Vec::new(), build).unwrap());
        assert_eq!(*reloading.current().await, 1);
        assert_eq!(*reloading.current().await, 1);
    }
}
