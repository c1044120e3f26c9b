//! Copies the database of a running etcd without a read transaction.
//!
//! bbolt overwrites no page of its newest commit until it has made another. So what is read between two commits is consistent,
//! and a read that a commit interrupts is repeated. That leaves only milliseconds, but the bucket `key` can be copied in pieces:
//! etcd only appends to it, unless it compacts. The other buckets are small, and are read together with the last piece.

use std::fs::File;
use std::io::{self, BufWriter};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fairlead_etcdfile::bolt::{Database, Writer};

use crate::offline::migration::backend::{Backend, Check};
use crate::offline::migration::progress::Meter;
use crate::offline::migration::{Error, Progress, buckets};

/// The most that is read of the bucket `key` between two commits.
const PIECE_BYTES_MAX: usize = 1 << 20;
/// The most that the other buckets may hold together.
const REST_BYTES_MAX: usize = 256 << 20;
/// The copy is synced in steps, so that etcd's own syncs never wait behind much of it.
const SYNC_BYTES: u64 = 4 << 20;
/// How long one read may be interrupted again and again, or wait for a compaction.
const STALL_MAX: Duration = Duration::from_secs(120);
/// A compaction that commits nothing for this long is not waited for: etcd is stopped, or commits rarely.
const COMPACTION_STILL: Duration = Duration::from_secs(2);

type Rows = Vec<(Bytes, Bytes)>;

/// Calls `read` with the database at `path`. `None` if etcd has committed meanwhile, so that the result means nothing.
pub(super) fn between_commits<T>(
    path: &Path,
    read: impl FnOnce(&mut Backend) -> Result<T, Error>,
) -> Result<Option<T>, Error> {
    // One open file for both looks: a defragmentation puts another in its place, whose commits are counted anew.
    let file = File::open(path)?;
    let before = match Database::open(&file) {
        Err(fairlead_etcdfile::Error::Truncated { found, .. }) if file.metadata()?.len() > found => return Ok(None),
        opened => opened?.transaction(),
    };
    let result = Backend::of_file(file.try_clone()?).and_then(|mut backend| read(&mut backend));
    if Database::open(&file).is_ok_and(|after| after.transaction() == before) { result.map(Some) } else { Ok(None) }
}

struct Piece {
    versions: Rows,
    /// With the last piece: the other buckets.
    rest: Option<Vec<(Bytes, Rows)>>,
}

/// The database when a piece is read.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Moment {
    transaction: u64,
    compacted: i64,
    is_compacting: bool,
}

impl Moment {
    fn of(backend: &Backend) -> Moment {
        let Backend { compact_revision: compacted, is_compacting, .. } = *backend;
        Moment { transaction: backend.transaction(), compacted, is_compacting }
    }

    /// Whether etcd may have removed rows of `revision` or later ones since `earlier`.
    fn may_lack(self, revision: i64, earlier: Moment) -> bool {
        let has_compacted = self.compacted != earlier.compacted || (earlier.is_compacting && self != earlier);
        has_compacted && self.compacted >= revision
    }
}

#[derive(Default)]
struct Cursor {
    /// The last key that has been copied.
    after: Bytes,
    first: Option<Moment>,
    piece_bytes: usize,
}

impl Cursor {
    fn read(&self, backend: &mut Backend) -> Result<Piece, Error> {
        // A compaction could remove a delete that is still to be copied, whose put has been copied.
        let copied = buckets::parse_revision_key(&self.after).map_or(0, |(revision, _)| revision.main);
        if self.first.is_some_and(|first| Moment::of(backend).may_lack(copied, first)) {
            return Err(Error::Invalid("etcd has compacted revisions that were not yet copied".to_owned()));
        }
        let (mut versions, mut bytes) = (Vec::new(), 0);
        for row in backend.versions_from(&self.after)? {
            let (key, value) = row?;
            if key > self.after {
                if bytes > self.piece_bytes {
                    return Ok(Piece { versions, rest: None });
                }
                bytes += key.len() + value.len();
                versions.push((key, value));
            }
        }
        let mut rest = Vec::new();
        for bucket in backend.buckets.clone().into_iter().filter(|bucket| bucket.name != buckets::KEY) {
            let mut rows = Vec::new();
            backend.scan_bucket(&bucket, &mut Meter::new(None, "", 0), &mut |key, value| {
                bytes += key.len() + value.len();
                rows.push((key, value));
                let is_small = bytes <= REST_BYTES_MAX;
                is_small.ok_or_else(|| Error::Invalid("its leases and users exceed 256 MiB".to_owned()))
            })?;
            rest.push((bucket.name, rows));
        }
        Ok(Piece { versions, rest: Some(rest) })
    }

    fn next(&mut self, path: &Path, check: &Check) -> Result<Piece, Error> {
        let (began, mut waiting) = (Instant::now(), None::<(Moment, Instant)>);
        while began.elapsed() < STALL_MAX {
            check()?;
            let since = |now| waiting.filter(|(seen, _)| *seen == now).map_or_else(Instant::now, |(_, since)| since);
            match between_commits(path, |backend| Ok((self.read(backend)?, Moment::of(backend))))? {
                Some((_, now))
                    if self.first.is_none() && now.is_compacting && since(now).elapsed() < COMPACTION_STILL =>
                {
                    waiting = Some((now, since(now)));
                    std::thread::sleep(Duration::from_millis(50));
                }
                Some((piece, now)) => {
                    self.first.get_or_insert(now);
                    self.after = piece.versions.last().map_or(&self.after, |(key, _)| key).clone();
                    self.piece_bytes = (2 * self.piece_bytes).clamp(4096, PIECE_BYTES_MAX);
                    return Ok(piece);
                }
                None => self.piece_bytes /= 2,
            }
        }
        Err(Error::Invalid(format!("etcd has compacted, or committed too often for a read, for {STALL_MAX:?}")))
    }
}

/// Writes a database to `target` that has the state of `source` at some moment before this returns.
pub(super) fn copy(source: &Path, target: &Path, check: &Check, progress: Progress) -> Result<(), Error> {
    let (original, file) = (source.metadata()?, File::create_new(target)?);
    let mut writer = Writer::new(BufWriter::with_capacity(1 << 18, &file))?;
    let mut meter = Meter::new(Some(progress), "copying the database", original.len());
    let (mut cursor, mut rest, mut copied, mut synced) = (Cursor::default(), None, 0, 0);
    let versions = writer.unnamed_bucket(|out| {
        while rest.is_none() {
            let piece = cursor.next(source, check).map_err(io::Error::other)?;
            // The leader's database has had other compactions than this member's.
            if source.metadata()?.ino() != original.ino() {
                return Err(io::Error::other("etcd has replaced the file"));
            }
            for (key, value) in piece.versions {
                out.put(&key, &value)?;
                copied += (key.len() + value.len()) as u64;
            }
            if copied - synced >= SYNC_BYTES {
                file.sync_data()?;
                synced = copied;
            }
            meter.update(copied);
            rest = piece.rest;
        }
        Ok(())
    })?;
    let mut filled = vec![(Bytes::from(buckets::KEY), versions)];
    for (name, rows) in rest.unwrap_or_default() {
        filled.push((name, writer.unnamed_bucket(|out| rows.iter().try_for_each(|(key, value)| out.put(key, value)))?));
    }
    filled.sort_by(|a, b| a.0.cmp(&b.0));
    filled.into_iter().try_for_each(|(name, bucket)| writer.name_bucket(&name, bucket))?;
    Ok(writer.finish().map(drop)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::mvcc::Revision;

    fn key(main: i64) -> Vec<u8> {
        buckets::revision_key(Revision { main, sub: 0 }, false)
    }

    /// Revisions 2 to 999, and the revisions of the finished and the scheduled compaction.
    fn write(path: &Path, finished: i64, scheduled: i64) {
        let mut writer = Writer::new(File::create(path).unwrap()).unwrap();
        writer.bucket(b"key", |out| (2..1000).try_for_each(|main| out.put(&key(main), &[7; 500]))).unwrap();
        let meta = [(buckets::FINISHED_COMPACTION, finished), (buckets::SCHEDULED_COMPACTION, scheduled)];
        writer.bucket(b"meta", |out| meta.iter().try_for_each(|(name, main)| out.put(name, &key(*main)))).unwrap();
        writer.finish().unwrap();
    }

    #[test]
    fn copy_goes_on_only_after_a_compaction_of_what_it_has_copied() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("db");
        let read = |compacted, is_compacting, transaction| {
            let first = Some(Moment { transaction, compacted, is_compacting });
            let piece =
                Cursor { after: key(500).into(), first, piece_bytes: 0 }.read(&mut Backend::open(&path).unwrap());
            piece.ok().map(|piece| assert_eq!(piece.versions[0].0, key(501))).is_some()
        };
        write(&path, 5, 499);
        assert!(read(5, false, 0) && read(499, true, 0));
        write(&path, 5, 500);
        assert!(!read(5, false, 0) && !read(500, true, 0));
        assert!(read(500, true, 1), "nothing has been committed since");
    }

    #[test]
    fn read_that_a_commit_interrupts_counts_for_nothing() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("db");
        write(&path, 5, 5);
        assert_eq!(between_commits(&path, |backend| Ok(backend.compact_revision)).unwrap(), Some(5));
        // Without its second header, the file is at another commit.
        let commit = |_: &mut Backend| {
            let file = File::options().write(true).open(&path)?;
            Ok(std::os::unix::fs::FileExt::write_all_at(&file, &[0; 4096], 4096)?)
        };
        assert_eq!(between_commits(&path, commit).unwrap(), None);
    }
}
