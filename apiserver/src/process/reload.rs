//! Files that flags name and that are read again while the apiserver runs.
//!
//! They are small and are looked at every second, so that files that are replaced or swapped by links are noticed too, on each
//! file system. A file that cannot be used leaves all as it was.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio_util::sync::CancellationToken;

use super::Error;
use super::tasks::{Tasks, Until};
use crate::metrics::Reloads;

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A file as it was read last.
#[derive(Debug)]
pub(super) struct File {
    pub(super) flag: &'static str,
    pub(super) path: PathBuf,
    pub(super) text: Vec<u8>,
}

impl File {
    /// As it is now.
    ///
    /// # Errors
    /// That it cannot be read.
    pub(super) fn read(flag: &'static str, path: &Path) -> Result<File, Error> {
        Ok(File { flag, path: path.to_owned(), text: super::read(flag, path)? })
    }

    /// Hands over what the file holds each time that this has changed, until `end`.
    pub(super) async fn follow<E: Display>(
        self,
        reloads: impl Into<Option<Reloads>>,
        mut apply: impl FnMut(&[u8]) -> Result<(), E> + Send,
        end: CancellationToken,
    ) {
        let (flag, path) = (self.flag, self.path.display().to_string());
        let (reloads, mut last) = (reloads.into(), Ok(self.text));
        loop {
            tokio::select! {
                biased;
                () = end.cancelled() => return,
                () = tokio::time::sleep(LOOK_EVERY) => {}
            }
            let now = tokio::fs::read(&self.path).await.map_err(|error| error.to_string());
            if now == last {
                continue;
            }
            let applied = match &now {
                Ok(text) => apply(text).map_err(|error| error.to_string()),
                Err(error) => Err(error.clone()),
            };
            last = now;
            if let Some(reloads) = &reloads {
                reloads.count(applied.is_ok());
            }
            match applied {
                Ok(()) => tracing::info!(flag, path, "reloaded the configuration file"),
                Err(error) => {
                    tracing::error!(
                        flag,
                        path,
                        error,
                        "failed to reload the configuration file; keeping the previous configuration"
                    )
                }
            }
        }
    }
}

/// Calls `load` whenever one of the files changes. While only one of a certificate and its key is new, it fails and changes nothing.
pub(super) fn follow_together(
    files: Vec<File>,
    tasks: &mut Tasks,
    load: impl Fn() -> Result<(), Error> + Send + Sync + 'static,
) {
    // One task makes all calls, so that a load of older files never finishes after a load of newer ones.
    tasks.add(Until::Drained, |end| async move {
        let load = Arc::new(load);
        let mut followers = Vec::new();
        for file in files {
            let load = Arc::clone(&load);
            followers.push(file.follow(None, move |_| load(), end.clone()));
        }
        join_all(followers).await;
    });
}

#[cfg(test)]
mod tests {
    use prometheus::Registry;
    use tokio::sync::mpsc;

    use super::*;
    use crate::metrics::Metrics;

    #[tokio::test(start_paused = true)]
    async fn a_file_that_is_written_replaced_or_swapped_by_a_link_is_read_again() {
        let folder = tempfile::tempdir().unwrap();
        let (path, end) = (folder.path().join("a.yaml"), CancellationToken::new());
        std::fs::write(&path, "1").unwrap();
        let (told, mut heard) = mpsc::channel(8);
        let file = File { flag: "test", path: path.clone(), text: b"1".to_vec() };
        let reloads = Metrics::new(&Registry::new()).unwrap().encryption_reloads;
        let apply = move |text: &[u8]| {
            told.try_send(String::from_utf8_lossy(text).into_owned()).unwrap();
            if text == b"bad" { Err("it is bad") } else { Ok(()) }
        };
        let following = fairlead_task::spawn(file.follow(reloads.clone(), apply, end.clone()));
        std::fs::write(folder.path().join("other"), "x").unwrap();
        std::fs::write(folder.path().join("b"), "2").unwrap();
        std::fs::rename(folder.path().join("b"), &path).unwrap();
        assert_eq!(heard.recv().await.unwrap(), "2");
        std::fs::write(folder.path().join("c"), "bad").unwrap();
        std::os::unix::fs::symlink("c", folder.path().join("link")).unwrap();
        std::fs::rename(folder.path().join("link"), &path).unwrap();
        assert_eq!(heard.recv().await.unwrap(), "bad");
        end.cancel();
        following.await.unwrap();
        let count = |status| reloads.total.with_label_values(&[status]).get();
        assert_eq!((count("success"), count("failure")), (1, 1));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn loads_of_files_that_are_followed_together_do_not_overlap() {
        let directory = tempfile::tempdir().unwrap();
        let changed = |name: &str| {
            std::fs::write(directory.path().join(name), "new").unwrap();
            File { flag: "test", path: directory.path().join(name), text: b"old".to_vec() }
        };
        let (mut tasks, (sender, mut steps)) = (Tasks::default(), mpsc::channel(4));
        follow_together(vec![changed("certificate"), changed("key")], &mut tasks, move || {
            sender.try_send("begin").unwrap();
            // Lets other tasks run on other threads meanwhile.
            tokio::task::block_in_place(|| std::thread::sleep(Duration::from_millis(200)));
            sender.try_send("end").unwrap();
            Ok(())
        });
        let running = tasks.start(&CancellationToken::new());
        for step in ["begin", "end", "begin", "end"] {
            assert_eq!(steps.recv().await, Some(step));
        }
        running.end().await;
    }
}
