//! A backup without an archive. It has the keys' history since the last compaction, but no times, and only the last leases and auth.

use std::fs::File;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use fairlead_proto::etcd::mvccpb::KeyValue;
use fairlead_proto::served::etcdserverpb as pb;
use prost::Message as _;
use tempfile::{NamedTempFile, TempDir};

use super::point::Visit;
use super::{Change, Extracted, Point};
use crate::base::files::failed;
use crate::offline::migration::{self, Digest, Progress};
use crate::offline::{backup, restore};
use crate::raft;
use crate::state::mvcc::{self, Mvcc};
use crate::storage::disk;
use crate::storage::engine::Engine;

/// An empty state that is deleted when this is dropped.
pub(super) struct Scratch {
    pub(super) engine: Arc<dyn Engine>,
    directory: TempDir,
}

impl Scratch {
    pub(super) fn new(parent: &Path) -> io::Result<Scratch> {
        let directory = tempfile::tempdir_in(parent)?;
        if crate::base::simulated::here() {
            return Ok(Scratch { engine: Arc::new(crate::storage::engine::mem::MemEngine::new()), directory });
        }
        Ok(Scratch {
            engine: raft::open_state(&directory.path().join("state"), restore::engine()).map_err(failed)?,
            directory,
        })
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }
}

/// A verified backup. All calls block.
pub struct LoneBackup {
    /// In etcd's form.
    path: PathBuf,
    _converted: Option<NamedTempFile>,
    revisions: RangeInclusive<i64>,
    progress: Option<Progress>,
}

impl LoneBackup {
    /// Verifies the backup at `path`. One that is not in etcd's form is converted, below `scratch`.
    ///
    /// # Errors
    /// As [`backup::verify`].
    pub fn open(
        path: &Path,
        skip_hash_check: bool,
        scratch: &Path,
        progress: Option<Progress>,
    ) -> io::Result<LoneBackup> {
        let mut converted = None;
        if !migration::is_database(path) {
            let state = Scratch::new(scratch)?;
            backup::load(path, &*state.engine).map_err(failed)?;
            let file = converted.insert(NamedTempFile::new_in(scratch)?);
            migration::export(&*state.engine.snapshot(), file.as_file_mut())?;
        }
        let path = converted.as_ref().map_or(path, |file| file.path()).to_owned();
        let digest = if skip_hash_check { Digest::Ignored } else { Digest::Required };
        let revisions = migration::inspect(&path, digest, progress).map_err(failed)?.revisions();
        Ok(LoneBackup { path, _converted: converted, revisions, progress })
    }

    /// The revisions that can be restored.
    #[must_use]
    pub fn revisions(&self) -> RangeInclusive<i64> {
        self.revisions.clone()
    }

    /// Writes a snapshot of `point` into the empty `file`, with temporary files below `scratch`.
    ///
    /// # Errors
    /// If the point is a time or outside the history; the message names the nearest revision.
    pub fn extract(&self, point: Point, scratch: &Path, file: &mut File) -> io::Result<Extracted> {
        let (first, last) = self.revisions().into_inner();
        let revision = match point {
            Point::Newest => last,
            Point::Revision(revision) if self.revisions.contains(&revision) => revision,
            Point::Revision(revision) => {
                let nearest = revision.clamp(first, last);
                return Err(io::Error::other(format!(
                    "the backup has revisions {first} to {last}, not {revision}; the nearest point is revision {nearest}"
                )));
            }
            Point::Position(_) => {
                return Err(io::Error::other("--to-point needs an archive, and this is one snapshot"));
            }
            Point::Time(_) => {
                return Err(io::Error::other(format!(
                    "a backup has no times; name an archive, or use --to-revision with {first} to {last}"
                )));
            }
        };
        let mut warnings = Vec::new();
        if point == Point::Newest {
            disk::require_space(file, self.path.metadata()?.len(), "an uncompressed copy of the database")?;
            io::copy(&mut File::open(&self.path)?, file)?;
        } else {
            let state = Scratch::new(scratch)?;
            let until = (revision < last).then_some(revision);
            migration::load_until(&self.path, &*state.engine, until, self.progress).map_err(failed)?;
            migration::export(&*state.engine.snapshot(), file)?;
            warnings.extend(until.map(|_| {
                format!(
                    "users, roles and leases are those of revision {last}; a lease that had ended by then gets {} seconds",
                    migration::ENDED_LEASE_TTL
                )
            }));
        }
        Ok(Extracted { revision, time: None, timeline: None, position: None, newest_revision: last, warnings })
    }

    /// Visits the keys of the newest revision from `key` to `range_end`, which have the meaning that they have in a range request.
    /// `visit` gets them in order, and up to `limit` at a time. The backup is first loaded into a directory below `scratch`.
    ///
    /// # Errors
    /// If the file cannot be read, or `visit` fails.
    pub fn keys(
        &self,
        (key, range_end): (Bytes, Bytes),
        limit: u16,
        scratch: &Path,
        visit: &mut dyn FnMut(Vec<KeyValue>) -> io::Result<()>,
    ) -> io::Result<()> {
        let state = Scratch::new(scratch)?;
        migration::load_until(&self.path, &*state.engine, None, self.progress).map_err(failed)?;
        let (store, _writer) = Mvcc::open(state.engine.clone(), mvcc::Config::default()).map_err(failed)?;
        let mut request = pb::RangeRequest { key, range_end, limit: limit.into(), ..Default::default() };
        loop {
            let page = store.read(|view| view.range(&request)).map_err(failed)?;
            let keys: Result<Vec<_>, _> = page.kvs.into_iter().map(|it| KeyValue::decode(it.0)).collect();
            let keys = keys.map_err(failed)?;
            let next = keys.last().filter(|_| page.more).map(|last| [&last.key[..], &[0]].concat());
            visit(keys)?;
            let Some(next) = next else { return Ok(()) };
            request.key = next.into();
        }
    }

    /// Visits the changes since the last compaction, in order.
    ///
    /// # Errors
    /// If the file cannot be read, or `visit` fails.
    pub fn changes(&self, visit: &mut Visit<'_>) -> io::Result<()> {
        let mut visit = |revision, key, is_delete| visit(Change { time: None, revision, key, is_delete });
        migration::scan_changes(&self.path, &mut visit).map_err(|error| match error {
            migration::Error::Io(error) => error,
            error => failed(error),
        })
    }
}
