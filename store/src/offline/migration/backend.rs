//! An open etcd database: its buckets by name, and what the bucket `meta` says.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use fairlead_etcdfile::bolt::{self, Bucket, Database, Records};

use super::progress::Meter;
use super::{Error, buckets};
use crate::state::mvcc::Jumps;

/// The newest storage version, as (major, minor), whose buckets are known.
const STORAGE_VERSION_MAX: (u32, u32) = (3, 8);

/// Bytes that a scan reads between two calls of its [`Check`].
const CHECK_BYTES: u64 = 1 << 20;

/// Ends a long step by returning an error.
pub(super) type Check = Arc<dyn Fn() -> Result<(), Error> + Send + Sync>;

pub(super) struct Backend {
    database: Database<File>,
    pub(super) buckets: Vec<Bucket>,
    /// The index of the last log entry that has been applied, or 0.
    pub(super) consistent_index: u64,
    /// The term of that entry; 0 before etcd 3.5.
    pub(super) term: u64,
    /// The newest compaction, finished or not; -1 if there was none.
    pub(super) compact_revision: i64,
    /// Whether that compaction has yet to remove rows.
    pub(super) is_compacting: bool,
    /// Empty unless it is a backup of ours that etcd has not continued.
    pub(super) jumps: Jumps,
    pub(super) check: Option<Check>,
    /// If set, a load leaves out the versions after this revision.
    pub(super) until: Option<i64>,
    /// From etcd 3.6 on, and in our snapshots.
    pub(super) storage_version: Option<String>,
}

/// Whether the file at `path` is a bbolt database, intact or not.
pub(crate) fn is_database(path: &Path) -> bool {
    let Some(mut file) = path.is_file().then(|| File::open(path).ok()).flatten() else { return false };
    let mut front = [0; 32];
    if file.read_exact(&mut front).is_err() || front.starts_with(b"fairlead") {
        return false;
    }
    bolt::has_magic(&front) || Database::open(file).is_ok()
}

impl Backend {
    /// An older etcd keeps the version of a snapshot of ours that it restores.
    pub(super) fn is_from_3_6_on(&self) -> bool {
        self.storage_version.as_ref().is_some_and(|version| !version.starts_with("3.5."))
    }

    pub(super) fn open(path: &Path) -> Result<Backend, Error> {
        Backend::of_file(File::open(path)?)
    }

    pub(super) fn of_file(file: File) -> Result<Backend, Error> {
        let mut database = Database::open(file)?;
        let buckets = database.buckets()?;
        let mut backend = Backend {
            database,
            buckets,
            consistent_index: 0,
            term: 0,
            compact_revision: -1,
            is_compacting: false,
            jumps: Jumps::default(),
            check: None,
            until: None,
            storage_version: None,
        };
        if let Some(name) = [buckets::KEY, buckets::META].into_iter().find(|name| backend.bucket(name).is_none()) {
            return Err(Error::Invalid(format!("it is a bbolt database, but not etcd's: it has no bucket {name:?}")));
        }
        backend.read_meta()?;
        Ok(backend)
    }

    /// Such as `3.4.0`; empty if the database names none.
    pub(super) fn cluster_version(&mut self) -> Result<Bytes, Error> {
        let mut version = Bytes::new();
        self.scan(buckets::CLUSTER, |key, value| {
            if key == "clusterVersion" {
                version = value;
            }
            Ok(())
        })?;
        Ok(version)
    }

    /// The id of the commit that it was opened at.
    pub(super) fn transaction(&self) -> u64 {
        self.database.transaction()
    }

    /// The size of all pages.
    pub(super) fn size(&self) -> u64 {
        self.database.size()
    }

    fn bucket(&self, name: &str) -> Option<Bucket> {
        self.buckets.iter().find(|bucket| bucket.name == name).cloned()
    }

    /// The records of the bucket `key` from `row` on, and some before it. Those of a `row` after the last include the last.
    pub(super) fn versions_from(&mut self, row: &[u8]) -> Result<Records<'_, File>, Error> {
        let bucket = self.bucket(buckets::KEY).ok_or_else(|| Error::malformed(buckets::KEY, row))?;
        Ok(self.database.records_from(&bucket, row))
    }

    /// Visits the records of the bucket `name`. A bucket that does not exist is empty.
    pub(super) fn scan(
        &mut self,
        name: &str,
        mut visit: impl FnMut(Bytes, Bytes) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.scan_metered(name, &mut Meter::new(None, "", 0), &mut visit)
    }

    pub(super) fn scan_metered(
        &mut self,
        name: &str,
        meter: &mut Meter,
        visit: &mut dyn FnMut(Bytes, Bytes) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.bucket(name).map_or(Ok(()), |bucket| self.scan_bucket(&bucket, meter, visit))
    }

    pub(super) fn scan_bucket(
        &mut self,
        bucket: &Bucket,
        meter: &mut Meter,
        visit: &mut dyn FnMut(Bytes, Bytes) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut records = self.database.records(bucket);
        let (before, mut checked) = (records.bytes_read(), records.bytes_read());
        while let Some((key, value)) = records.next().transpose()? {
            visit(key, value)?;
            meter.update(records.bytes_read() - before);
            if let Some(check) = self.check.as_ref().filter(|_| records.bytes_read() - checked >= CHECK_BYTES) {
                check()?;
                checked = records.bytes_read();
            }
        }
        Ok(())
    }

    fn jumps_at(&mut self, consistent_index: u64) -> Result<Jumps, Error> {
        let mut jumps = Jumps::default();
        self.scan(buckets::SKIPPED, |key, value| {
            if key[..] == consistent_index.to_be_bytes() {
                jumps = Jumps::decode(&value).ok_or_else(|| Error::malformed(buckets::SKIPPED, &key))?;
            }
            Ok(())
        })?;
        Ok(jumps)
    }

    fn read_meta(&mut self) -> Result<(), Error> {
        let (mut index, mut term, mut finished, mut scheduled, mut version) = (0, 0, -1, -1, None);
        self.scan(buckets::META, |key, value| {
            let malformed = || Error::malformed(buckets::META, &key);
            let number = || value[..].try_into().map(u64::from_be_bytes).map_err(|_| malformed());
            let revision = || buckets::parse_revision_key(&value).map(|(at, _)| at.main).ok_or_else(malformed);
            match &key[..] {
                buckets::CONSISTENT_INDEX => index = number()?,
                buckets::TERM => term = number()?,
                buckets::FINISHED_COMPACTION => finished = revision()?,
                buckets::SCHEDULED_COMPACTION => scheduled = revision()?,
                buckets::STORAGE_VERSION if !value.is_empty() => version = Some(known_version(&value)?),
                _ => {}
            }
            Ok(())
        })?;
        if index > u64::MAX / 2 {
            return Err(Error::malformed(buckets::META, buckets::CONSISTENT_INDEX));
        }
        let jumps = self.jumps_at(index)?;
        // That compaction is scheduled only for etcd, which has not begun it.
        if scheduled > finished && jumps.last_end() == Some(scheduled) {
            (self.jumps, scheduled) = (jumps, finished);
        }
        // etcd 3.4 keeps the records that it does not know, so the term in a backup of ours that it has continued is stale.
        if version.as_deref() == Some("3.5.0") && self.cluster_version()?.starts_with(b"3.4.") {
            term = 0;
        }
        (self.consistent_index, self.term, self.compact_revision) = (index, term, finished.max(scheduled));
        (self.is_compacting, self.storage_version) = (scheduled > finished, version);
        Ok(())
    }
}

fn known_version(value: &[u8]) -> Result<String, Error> {
    let version = String::from_utf8_lossy(value).into_owned();
    let mut parts = version.split('.').map(|part| part.parse::<u32>().ok());
    match parts.next().flatten().zip(parts.next().flatten()) {
        Some(found) if found <= STORAGE_VERSION_MAX => Ok(version),
        _ => {
            let (major, minor) = STORAGE_VERSION_MAX;
            Err(Error::Invalid(format!("it has storage version {version:?}; this binary reads up to {major}.{minor}")))
        }
    }
}
