//! Verifies an etcd snapshot or database, and computes what `etcdutl snapshot status` prints.
//!
//! Beyond etcdutl, it verifies the SHA-256, that every version decodes, and that no revision above the compact revision is missing.

use std::collections::HashSet;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;

use bytes::Bytes;
use fairlead_etcdfile::digest;
use fairlead_proto::etcd::mvccpb::KeyValue;
use prost::Message;

use super::backend::Backend;
use super::progress::Meter;
use super::{Error, Progress, buckets};
use crate::state::mvcc::{Jumps, Revision};
use crate::state::snapshot_file::{AppliedId, FamilyCount, Header, Summary};
use crate::storage::engine::Family;

/// So many live keys are counted while the file is verified. More take a further pass for each this many versions.
const VERSIONS_PER_PASS: u64 = 2_000_000;

/// What to do about the SHA-256 at the end of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Digest {
    Required,
    IfPresent,
    Ignored,
}

/// What the etcdutl of a database's own version reports about it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DatabaseStatus {
    /// CRC32C over the names, keys and values of all buckets.
    pub hash: u32,
    /// The revision of the last version in it.
    pub revision: i64,
    /// Live keys if it has a storage version; otherwise the records of all buckets.
    pub total_keys: u64,
    /// The size of its pages.
    pub total_size: u64,
    /// Its storage version, which etcd writes from 3.6 on.
    pub version: Option<String>,
}

/// A verified file.
pub(crate) struct Inspected {
    backend: Backend,
    /// It has no cluster id, member or membership. Versions are counted as `Family::History`.
    pub(crate) summary: Summary,
    records: u64,
    last_revision: i64,
    /// If they were wanted, and few enough.
    live_keys: Option<u64>,
}

pub(crate) fn inspect(path: &Path, digest: Digest, progress: Option<Progress>) -> Result<Inspected, Error> {
    verify(path, digest, progress, false)
}

/// Verifies the file, and returns what etcdutl reports about it.
pub(crate) fn status(path: &Path, progress: Option<Progress>) -> Result<DatabaseStatus, Error> {
    verify(path, Digest::IfPresent, progress, true)?.status(progress)
}

/// The SHA-256 is computed beside the rest. If it is wrong, that is the error, because it explains any other.
fn verify(path: &Path, digest: Digest, progress: Option<Progress>, counts_keys: bool) -> Result<Inspected, Error> {
    let backend = Backend::open(path)?;
    std::thread::scope(|scope| {
        let digest = std::thread::Builder::new().spawn_scoped(scope, || check_digest(path, digest, progress))?;
        let contents = check_contents(backend, progress, counts_keys);
        let (file_bytes, sha256) = digest.join().expect("hashing a file does not panic")?;
        contents.map(|found| Inspected { summary: Summary { file_bytes, sha256, ..found.summary }, ..found })
    })
}

fn check_contents(mut backend: Backend, progress: Option<Progress>, counts_keys: bool) -> Result<Inspected, Error> {
    let mut meter = Meter::new(progress, "verifying the contents", backend.size());
    let live = (counts_keys && backend.storage_version.is_some()).then(LiveKeys::default);
    let mut history = History { compacted: backend.compact_revision, jumps: backend.jumps.clone(), last: None, live };
    let (mut hash, mut records, mut families) = (0, 0, Vec::new());
    for bucket in backend.buckets.clone() {
        hash = crc32c::crc32c_append(hash, &bucket.name);
        let (is_history, mut count, mut bytes) = (bucket.name == buckets::KEY, 0, 0);
        backend.scan_bucket(&bucket, &mut meter, &mut |key, value| {
            hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, &key), &value);
            (count, bytes) = (count + 1, bytes + (key.len() + value.len()) as u64);
            if is_history { history.check(&key, value) } else { Ok(()) }
        })?;
        records += count;
        let family =
            is_history.then_some(Family::History).or((bucket.name == buckets::LEASE).then_some(Family::Leases));
        families.extend(family.map(|family| FamilyCount { family, records: count, bytes }));
    }
    let applied = backend.consistent_index.checked_sub(1).map(|index| AppliedId { term: backend.term, index });
    let header = Header { cluster: 0, member: None, applied, revision: history.revision(), membership: Bytes::new() };
    let summary = Summary { header, families, hash, file_bytes: 0, sha256: [0; 32] };
    let (last_revision, live_keys) = (history.last.map_or(0, |last| last.main), history.live.map(|live| live.len()));
    Ok(Inspected { backend, summary, records, last_revision, live_keys })
}

/// The file's size, and its digest if that was verified.
fn check_digest(path: &Path, digest: Digest, progress: Option<Progress>) -> Result<(u64, [u8; 32]), Error> {
    let mut file = File::open(path)?;
    let bytes = file.metadata()?.len();
    match (digest, digest::is_present(bytes)) {
        (Digest::Required, false) => Err(Error::Invalid(
            "it does not end with a SHA-256; if it is a copy of member/snap/db, pass --skip-hash-check".to_owned(),
        )),
        (Digest::Ignored, _) | (Digest::IfPresent, false) => Ok((bytes, [0; 32])),
        (_, true) => {
            let mut meter = Meter::new(progress, "verifying the SHA-256", bytes);
            Ok((bytes, digest::verify(&mut file, &mut |done| meter.update(done))?))
        }
    }
}

/// The keys that exist after a sequence of changes, as fingerprints of 128 bits.
#[derive(Default)]
struct LiveKeys {
    hashers: [RandomState; 2],
    fingerprints: HashSet<[u64; 2]>,
}

impl LiveKeys {
    fn change(&mut self, key: &[u8], is_tombstone: bool) {
        let fingerprint = self.hashers.each_ref().map(|hasher| hasher.hash_one(key));
        if is_tombstone {
            self.fingerprints.remove(&fingerprint);
        } else {
            self.fingerprints.insert(fingerprint);
        }
    }

    fn len(&self) -> u64 {
        self.fingerprints.len() as u64
    }
}

struct History {
    compacted: i64,
    jumps: Jumps,
    last: Option<Revision>,
    live: Option<LiveKeys>,
}

impl History {
    fn revision(&self) -> i64 {
        self.jumps.next_change(self.last.map_or(1, |last| last.main).max(self.compacted).max(1)) - 1
    }

    fn check(&mut self, key: &[u8], value: Bytes) -> Result<(), Error> {
        let malformed = || Error::malformed(buckets::KEY, key);
        let (at, tombstone) = buckets::parse_revision_key(key).ok_or_else(malformed)?;
        if value.is_empty() {
            self.count(b"", tombstone);
        }
        if value.is_empty() && self.jumps.last_end() == Some(at.main) && at.main == self.revision() {
            // This record only states the revision.
            self.last = Some(at);
            return Ok(());
        }
        let is_compacted = at.main <= self.compacted;
        let continues = self.last == Some(Revision { sub: at.sub - 1, ..at });
        if !is_compacted && !continues && (at.main - 1, at.sub) != (self.revision(), 0) {
            return Err(Error::Invalid(match (self.revision().saturating_add(1), at.main - 1) {
                (first, last) if first < last => format!("revisions {first} to {last} are missing from the history"),
                (first, last) if first == last => format!("revision {first} is missing from the history"),
                _ => format!("a part of revision {} is missing from the history", at.main),
            }));
        }
        self.last = Some(at);
        // A revision bump leaves a record without contents.
        if value.is_empty() && is_compacted {
            return Ok(());
        }
        let version = KeyValue::decode(value).map_err(|_| malformed())?;
        if version.key.is_empty() || (!tombstone && version.mod_revision != at.main) {
            return Err(malformed());
        }
        self.count(&version.key, tombstone);
        Ok(())
    }

    fn count(&mut self, key: &[u8], is_tombstone: bool) {
        self.live.take_if(|live| live.len() >= VERSIONS_PER_PASS);
        if let Some(live) = &mut self.live {
            live.change(key, is_tombstone);
        }
    }
}

/// Visits the revision and key of each change after the compact revision, and whether it is a delete.
pub(crate) fn scan_changes(
    path: &Path,
    visit: &mut dyn FnMut(i64, Bytes, bool) -> std::io::Result<()>,
) -> Result<(), Error> {
    let mut backend = Backend::open(path)?;
    let compacted = backend.compact_revision;
    backend.scan(buckets::KEY, |row, value| {
        let parsed = buckets::parse_revision_key(&row).zip(KeyValue::decode(value).ok());
        let ((at, tombstone), version) = parsed.ok_or_else(|| Error::malformed(buckets::KEY, &row))?;
        if at.main > compacted && !version.key.is_empty() {
            Ok(visit(at.main, version.key, tombstone)?)
        } else {
            Ok(())
        }
    })
}

impl Inspected {
    /// The revisions that can be read.
    pub(crate) fn revisions(&self) -> std::ops::RangeInclusive<i64> {
        self.backend.compact_revision.max(1)..=self.summary.header.revision
    }

    pub(crate) fn status(mut self, progress: Option<Progress>) -> Result<DatabaseStatus, Error> {
        let version = self.backend.storage_version.clone();
        let passes = self.summary.records_of(Family::History).div_ceil(VERSIONS_PER_PASS);
        let total_keys = match self.live_keys {
            _ if version.is_none() => self.records,
            Some(counted) => counted,
            None => self.live_keys(passes, progress)?,
        };
        let (hash, total_size) = (self.summary.hash, self.backend.size());
        Ok(DatabaseStatus { hash, revision: self.last_revision, total_keys, total_size, version })
    }

    /// Each pass counts the keys of one share, so that it holds a bounded set of fingerprints.
    pub(super) fn live_keys(&mut self, passes: u64, progress: Option<Progress>) -> Result<u64, Error> {
        let (mut total, mut meter) = (0, Meter::new(progress, "counting the keys", passes));
        for pass in 0..passes {
            let mut live = LiveKeys::default();
            self.backend.scan(buckets::KEY, |row, value| {
                let key = KeyValue::decode(value).map_err(|_| Error::malformed(buckets::KEY, &row))?.key;
                if u64::from(crc32c::crc32c(&key)) % passes == pass {
                    live.change(&key, buckets::parse_revision_key(&row).is_some_and(|(_, tombstone)| tombstone));
                }
                Ok(())
            })?;
            total += live.len();
            meter.update(pass + 1);
        }
        Ok(total)
    }
}
