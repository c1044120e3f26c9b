//! Bulk import: fills an empty engine from the rows of etcd's `key` bucket, in revision order.
//!
//! Rows up to the compact revision only build the keys that are live there, so it does not matter how far etcd had come with
//! removing them. Later rows become history, as if they had been applied here.
//! Guarantees: the result passes the consistency check and has etcd's HashKV; memory is one batch.
//! Does not: write leases, members or the applied log id; flush. After an error the engine must be thrown away.

use std::collections::HashMap;
use std::mem;

use bytes::Bytes;

use super::compact::Progress;
use super::earlier::List;
use super::error::Error;
use super::export::StoredVersion;
use super::jumps::Jumps;
use super::key_row::{read_grave, read_latest};
use super::layout::Layout;
use super::record::{Change, KeyRow, KeyValue};
use super::revision::{Compaction, FIRST_REVISION, NEVER_COMPACTED, Revision, State};
use super::size::row_bytes;
use crate::storage::engine::schema::{self, HistoryHeader};
use crate::storage::engine::{self, Batch, Engine, Family};

/// A batch is written once its rows take this many bytes.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// What a pending row costs in memory beside its record.
const PENDING_BYTES: usize = 512;
/// The highest revision that is imported; the rest of the range is left for writes.
const REVISION_MAX: i64 = i64::MAX - (1 << 48);

/// Why an import failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImportError {
    /// The rows are not a history that etcd can have written.
    #[error("revision {revision} {reason}")]
    Invalid { revision: i64, reason: &'static str },
    /// The engine has keys or a revision already.
    #[error("cannot import into a database that is not empty")]
    NotEmpty,
    /// The engine failed.
    #[error(transparent)]
    State(#[from] Error),
}

impl From<engine::Error> for ImportError {
    fn from(error: engine::Error) -> Self {
        ImportError::State(error.into())
    }
}

/// A key's newest change so far.
#[derive(Clone)]
enum Newest {
    Live(Version),
    /// With its tombstone, unless that is below the compact revision.
    Absent(Option<Revision>),
}

#[derive(Clone)]
struct Version {
    revision: Revision,
    /// It may lack the value if that is apart.
    record: Bytes,
    record_bytes: usize,
}

/// An import in progress.
pub(crate) struct Importer<'a> {
    engine: &'a dyn Engine,
    compacted: i64,
    layout: Layout,
    jumps: Jumps,
    state: State,
    last: Option<Revision>,
    batch: Batch,
    batch_bytes: usize,
    /// The keys that `batch` changes. Only looked up, so its order does not matter.
    pending: HashMap<Bytes, Newest>,
    has_graves: bool,
}

impl<'a> Importer<'a> {
    /// `compact_revision` is the higher of etcd's finished and scheduled compactions; negative if there is neither.
    pub(crate) fn new(engine: &'a dyn Engine, compact_revision: i64) -> Result<Importer<'a>, ImportError> {
        if engine.get(Family::Meta, schema::META_MVCC)?.is_some() {
            return Err(ImportError::NotEmpty);
        }
        if compact_revision > REVISION_MAX {
            return Err(ImportError::Invalid { revision: compact_revision, reason: "is out of range" });
        }
        Ok(Importer {
            engine,
            compacted: compact_revision.max(NEVER_COMPACTED),
            layout: Layout::default(),
            jumps: Jumps::default(),
            state: State { revision: compact_revision.max(FIRST_REVISION), ..State::EMPTY },
            last: None,
            batch: Batch::default(),
            batch_bytes: 0,
            pending: HashMap::new(),
            has_graves: false,
        })
    }

    /// Writes format 3, which stores a large value once and in revision order. Otherwise RocksDB has to sort a second copy by key.
    pub(crate) fn with_values_apart(mut self) -> Importer<'a> {
        self.layout.raise(schema::FORMAT_3_CLUSTER_VERSION, FIRST_REVISION, &mut self.batch);
        self
    }

    /// Accepts these gaps in the history, and keeps them.
    pub(crate) fn with_jumps(self, jumps: Jumps) -> Importer<'a> {
        Importer { jumps, ..self }
    }

    /// Takes the next row of the bucket, whatever its revision.
    pub(crate) fn push(&mut self, version: StoredVersion<'_>) -> Result<(), ImportError> {
        let at = version.revision;
        let kv = self.check(version).map_err(|reason| ImportError::Invalid { revision: at.main, reason })?;
        let before = self.newest(kv.key)?;
        if version.tombstone && at.main > self.compacted && matches!(before, Newest::Absent(_)) {
            return Err(ImportError::Invalid { revision: at.main, reason: "deletes a key that does not exist" });
        }
        let kv =
            if version.tombstone { KeyValue { key: kv.key, mod_revision: at.main, ..KeyValue::default() } } else { kv };
        self.write(&kv, at, version.tombstone, before)?;
        self.last = Some(at);
        self.state.revision = self.state.revision.max(at.main);
        self.batch_bytes += version.record.len() + PENDING_BYTES;
        if self.batch_bytes >= BATCH_BYTES_MAX {
            self.write_batch()?;
        }
        Ok(())
    }

    /// Writes the last rows and the records that describe them. Returns the current revision: that of the last row, or the
    /// compact revision if it is higher.
    pub(crate) fn finish(mut self) -> Result<i64, ImportError> {
        let revision = self.compacted;
        if revision != NEVER_COMPACTED {
            self.state.compaction = Compaction { revision, ceiling: revision, prior: NEVER_COMPACTED };
            Progress { base: revision, removed: revision, running: None, next: Revision::default() }
                .save(&mut self.batch);
            // etcd may have removed any of the events at the compact revision.
            self.batch.put(Family::Meta, schema::META_BUMPED, revision.to_be_bytes().to_vec());
        }
        self.state.revision = self.jumps.next_change(self.state.revision) - 1;
        self.jumps.save(&mut self.batch);
        self.state.account.defragment();
        self.batch.put(Family::Meta, schema::META_MVCC, self.state.encode());
        self.write_batch()?;
        Ok(self.state.revision)
    }

    fn check<'r>(&self, version: StoredVersion<'r>) -> Result<KeyValue<'r>, &'static str> {
        let at = version.revision;
        if !(FIRST_REVISION + 1..=REVISION_MAX).contains(&at.main) || u32::try_from(at.sub).is_err() {
            return Err("is out of range");
        }
        if self.last.is_some_and(|last| last >= at) {
            return Err("is out of order");
        }
        let continues = self.last == Some(Revision { sub: at.sub - 1, ..at });
        let follows = at == Revision { main: self.jumps.next_change(self.state.revision), sub: 0 };
        if at.main > self.compacted && !continues && !follows {
            return Err("follows a gap in the history above the compact revision");
        }
        let kv = KeyValue::read(version.record).ok_or("has a record that does not decode")?;
        // A revision bump leaves a row without a record, which etcd keeps and hashes as the empty key.
        let is_bump = version.record.is_empty() && !version.tombstone && at.main <= self.compacted;
        if kv.key.is_empty() && !is_bump {
            return Err("has a record without a key");
        }
        if !is_bump && !version.tombstone && kv.mod_revision != at.main {
            return Err("has a record of another revision");
        }
        if !(0..=REVISION_MAX).contains(&kv.version) {
            return Err("has a record whose version is out of range");
        }
        Ok(kv)
    }

    fn newest(&self, key: &[u8]) -> Result<Newest, Error> {
        if let Some(newest) = self.pending.get(key) {
            return Ok(newest.clone());
        }
        let row = schema::key(key);
        if let Some(value) = self.engine.get(Family::Latest, &row)? {
            let found = read_latest(&row, &value)?;
            let (revision, record_bytes) = (found.revision, found.record_bytes());
            return Ok(Newest::Live(Version { revision, record: value.slice_ref(found.kv), record_bytes }));
        }
        let grave = if self.has_graves { self.engine.get(Family::Graves, &row)? } else { None };
        Ok(Newest::Absent(grave.map(|value| read_grave(&row, &value)).transpose()?.map(|grave| grave.revision)))
    }

    fn write(&mut self, kv: &KeyValue<'_>, at: Revision, delete: bool, before: Newest) -> Result<(), Error> {
        let header = self.account(kv, at, delete, &before);
        let is_apart = !delete && self.layout.keeps_apart(at, row_bytes(kv.encoded_len()));
        let change = match is_apart {
            true => Change::with_flags(kv, at, header, 0, KeyRow::Apart(List::UNKNOWN)),
            false => Change::new(kv, at, header),
        };
        if is_apart && at.main <= self.compacted {
            self.batch.put(Family::Base, change.history_key.clone(), change.kv.clone());
        }
        match before {
            Newest::Live(replaced) => self.release(replaced, at)?,
            Newest::Absent(Some(_)) => self.batch.delete(Family::Graves, change.key_row.clone()),
            Newest::Absent(None) => {}
        }
        let is_event = at.main >= self.compacted && !kv.key.is_empty();
        if is_event {
            self.batch.put(Family::History, change.history_key.clone(), change.history_value.clone());
        }
        let newest = if delete {
            self.batch.delete(Family::Latest, change.key_row.clone());
            if is_event {
                self.has_graves = true;
                self.batch.put(Family::Graves, change.key_row.clone(), change.key_value.clone());
            }
            Newest::Absent(is_event.then_some(at))
        } else {
            self.batch.put(Family::Latest, change.key_row.clone(), change.key_value.clone());
            if kv.lease != 0 {
                self.batch.put(Family::LeaseKeys, schema::lease_key(kv.lease, kv.key), Bytes::new());
            }
            Newest::Live(Version { revision: at, record: change.kv.clone(), record_bytes: change.kv.len() })
        };
        self.pending.insert(change.key(), newest);
        Ok(())
    }

    /// Counts a change, and returns the header of its row in History.
    fn account(&mut self, kv: &KeyValue<'_>, at: Revision, delete: bool, before: &Newest) -> HistoryHeader {
        let (existed, replaced, previous) = match before {
            Newest::Live(version) => (true, row_bytes(version.record_bytes), Some(version.revision)),
            Newest::Absent(grave) => (false, 0, *grave),
        };
        self.state.count(i64::from(!delete) - i64::from(existed));
        let account = &mut self.state.account;
        if delete {
            account.delete(row_bytes(kv.encoded_len()), replaced);
        } else {
            account.put(row_bytes(kv.encoded_len()), replaced);
        }
        if at.main <= self.compacted {
            account.compact(account.written, account.live);
        }
        // At the compact revision, the version before may be gone from the bucket.
        let created = !delete && !existed && (at.main > self.compacted || kv.version == 1);
        HistoryHeader {
            delete,
            created,
            previous: previous.map(Into::into),
            written: account.written,
            live: account.live,
        }
    }

    /// Detaches the version that the change `at` replaces from its lease, and keeps it if it is live at the compact revision.
    fn release(&mut self, Version { revision, record, record_bytes }: Version, at: Revision) -> Result<(), Error> {
        let row = schema::revision(revision.main, revision.sub);
        let kv = KeyValue::read(&record).ok_or_else(|| Error::undecodable(Family::Latest, &row))?;
        if kv.lease != 0 {
            self.batch.delete(Family::LeaseKeys, schema::lease_key(kv.lease, kv.key));
        }
        if self.layout.keeps_apart(revision, row_bytes(record_bytes)) {
            if at.main <= self.compacted {
                self.batch.delete(Family::Base, row.to_vec());
            }
        } else if revision.main <= self.compacted && at.main > self.compacted {
            self.batch_bytes += record.len();
            self.batch.put(Family::Base, row.to_vec(), record);
        }
        Ok(())
    }

    fn write_batch(&mut self) -> Result<(), engine::Error> {
        self.pending.clear();
        self.batch_bytes = 0;
        self.engine.write(mem::take(&mut self.batch))
    }
}
