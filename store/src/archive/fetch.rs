//! Downloads and verifies an archive's files for a reader. All calls block.

use std::io;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use fairlead_destination::Destination;
use fairlead_errors::chain;
use tempfile::{NamedTempFile, TempPath};

use super::catalog::Part;
use super::envelope::{Keys, unpack_backup};
use super::segment::{Segment, SegmentFile, damaged};
use crate::base::files::failed;
use crate::offline::backup;
use crate::offline::migration::Progress;
use crate::state::snapshot_file;
use crate::storage::disk;

/// Segments are fetched at once up to this number and size.
const FETCHED_MAX: usize = 32;
const FETCHED_BYTES_MAX: u64 = 8 << 20;

pub(super) const PROGRESS_EVERY: Duration = Duration::from_secs(2);

pub(super) struct Fetcher {
    pub(super) destination: Destination,
    pub(super) keys: Keys,
    pub(super) progress: Option<Progress>,
}

impl Fetcher {
    /// Returns an unpacked copy below `scratch`.
    pub(super) fn backup(&self, timeline: &str, part: &Part, scratch: &Path) -> io::Result<TempPath> {
        let name = part.path(timeline);
        let downloaded = self.download(&name, part.bytes, scratch)?;
        let path = unpack_backup(&downloaded, &name, &self.keys, &mut || Ok(scratch.to_owned()))?.unwrap_or(downloaded);
        let header = match backup::verify(&path) {
            Ok(summary) => summary.header,
            Err(snapshot_file::Error::File { source, .. }) if source.raw_os_error().is_some() => {
                return Err(failed(source));
            }
            Err(error) => return Err(damaged(&name, &chain(&error).replace(&*path.to_string_lossy(), "it"))),
        };
        if (header.applied.map(|it| it.index + 1), header.revision) != (Some(part.end), part.revision) {
            return Err(damaged(&name, "it is not the backup that its name describes"));
        }
        Ok(path)
    }

    fn download(&self, name: &str, bytes: u64, scratch: &Path) -> io::Result<TempPath> {
        let (mut file, path) = NamedTempFile::new_in(scratch).map_err(failed)?.into_parts();
        disk::require_space(&file, bytes, "the download of a backup")?;
        let (running, ended) = mpsc::channel::<()>();
        let local: &Path = &path;
        std::thread::scope(|scope| {
            if let Some(progress) = self.progress {
                scope.spawn(move || {
                    while ended.recv_timeout(PROGRESS_EVERY) == Err(mpsc::RecvTimeoutError::Timeout) {
                        let done = local.metadata().map_or(0, |it| it.len());
                        progress("downloading a backup", done.saturating_mul(100) / bytes.max(1));
                    }
                });
            }
            let result = self.destination.download(name, &mut file);
            drop(running);
            result
        })?;
        Ok(path)
    }

    /// One result for each of `parts`. Only one segment is unpacked at a time.
    pub(super) fn segments(&self, timeline: &str, mut parts: &[Part]) -> impl Iterator<Item = io::Result<Segment>> {
        let next = move || {
            let mut bytes = 0_u64;
            let fitting = parts.iter().take(FETCHED_MAX).take_while(|part| {
                bytes = bytes.saturating_add(part.bytes);
                bytes <= FETCHED_BYTES_MAX
            });
            let now = parts.split_off(..fitting.count().max(1))?;
            Some(std::thread::scope(|scope| {
                let fetch = |part| scope.spawn(move || SegmentFile::fetch(&self.destination, timeline, part));
                let threads: Vec<_> = now.iter().map(fetch).collect();
                threads.into_iter().map(|it| it.join().expect("a fetch does not panic")).collect::<Vec<_>>()
            }))
        };
        std::iter::from_fn(next).flatten().map(|file| file?.open(&self.keys))
    }
}
