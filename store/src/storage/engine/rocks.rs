//! The engine on disk: RocksDB without its log.
//!
//! The raft log is the only log: a write reaches the disk when its memtable is flushed, and `atomic_flush` makes all families
//! reach it together, so that a crash leaves the state as of one batch. What that costs is replay from the last flush, which
//! [`Config::memtable_bytes`] bounds.
//! Promises: what [`Engine`] promises; refuses a folder of another form ([`schema::FORMAT`]) before anything reads it.
//! Does not: retry. A full device is told apart ([`Error::NoSpace`]) because RocksDB recovers from it by itself.
//! Sources: RocksDB wiki "Atomic flush", "Delete A Range Of Keys"; `include/rocksdb/convenience.h` (`DeleteFilesInRange`).

mod background;
mod compression;
mod directory;
#[cfg(test)]
mod full_disk_test;
mod garbage;
mod options;
mod read_only;
mod samples;
mod snapshot;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

use bytes::Bytes;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    Cache, ColumnFamily, ColumnFamilyDescriptor, DB, ReadOptions, ReadTier, WriteBatch, WriteOptions, properties,
};

use self::background::{Wish, Work, check_running, compact_on_wish, drop_files, flush, is_backlogged, send_wish};
use self::compression::{Compression, LAST_KEY, with_zstd};
pub(crate) use self::directory::{DAMAGE_NOTE, table_that_fails_with};
use self::garbage::Garbage;
use self::options::{database_options, family_options};
use self::snapshot::{OwnedSnapshot, RocksSnapshot};
use super::holds::Holds;
use super::{Batch, Engine, Error, Family, Op, SharedSnapshot, Snapshot, schema};

/// Wishes of [`Engine::compact_soon`] that wait; further ones are dropped, for they are advice.
const WISHES_MAX: usize = 64;
/// The most that a write batch adds to an operation: its type, its family and two lengths.
const OP_BYTES: usize = 12;

/// What a machine gives to the engine.
#[derive(Clone, Debug)]
pub struct Config {
    /// Blocks kept in memory with their indexes and filters, bytes, all families together. Default 64 MiB: the page cache holds the rest.
    pub block_cache_bytes: usize,
    /// One family's memtable, bytes; twice that for all together. A full one flushes all, so this bounds what is replayed
    /// after a crash. Default 16 MiB: about 40 k small puts, a quarter of a second.
    pub memtable_bytes: usize,
    /// Flushes and compactions at a time. Default 3: a second compaction runs only while level 0 of a family
    /// is filling up, so that a long one of `base` does not delay writes.
    pub background_jobs_max: i32,
}

impl Default for Config {
    fn default() -> Self {
        Config { block_cache_bytes: 64 << 20, memtable_bytes: 16 << 20, background_jobs_max: 3 }
    }
}

/// A RocksDB in a folder.
pub struct RocksEngine {
    db: Arc<DB>,
    no_log: WriteOptions,
    wishes: Option<SyncSender<Wish>>,
    holds: Arc<Holds<Wish>>,
    compactor: Option<JoinHandle<()>>,
    garbage: Arc<Garbage>,
    compression: Arc<Compression>,
    /// Dropped after the database is closed, for fields go in this order.
    folder: Folder,
}

/// The engine's folder, removed when the engine is closed if it was discarded.
struct Folder {
    path: PathBuf,
    discarded: AtomicBool,
    is_writable: bool,
    failed_reads: directory::FailedReads,
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.discarded.load(Ordering::Acquire)
            && let Err(reason) = std::fs::remove_dir_all(&self.path)
        {
            // The next start removes it: it is not the current generation.
            tracing::warn!(path = %self.path.display(), %reason, "engine: failed to remove the directory of a replaced database");
        }
    }
}

impl RocksEngine {
    /// Opens the state in `folder`, or makes an empty one if it has no table files.
    ///
    /// # Errors
    /// [`Error::Open`] where the folder is in use, damaged, or of another form.
    pub fn open(folder: &Path, config: &Config) -> Result<RocksEngine, Error> {
        let refused = |reason: String| Error::Open { path: folder.display().to_string(), reason };
        let cache = Cache::new_lru_cache(config.block_cache_bytes);
        let is_new = !directory::has_tables(folder).map_err(|e| refused(e.to_string()))?;
        let compression = Arc::new(if is_new { Compression::new(false) } else { Compression::of(folder) });
        let families = Family::ALL.map(|family| {
            let options = family_options(family, &cache, config);
            let is_compressed = family == Family::Base && compression.is_on();
            ColumnFamilyDescriptor::new(family.name(), if is_compressed { with_zstd(options) } else { options })
        });
        // `drop` decides on the last flush.
        let options = database_options(config).get_options_from_string("avoid_flush_during_shutdown=true");
        let mut options = options.map_err(|e| refused(e.to_string()))?;
        options.create_if_missing(is_new);
        options.create_missing_column_families(is_new);
        let db = DB::open_cf_descriptors(&options, folder, families).map_err(|e| {
            refused(format!(
                "{e}; check that no other process uses the directory and that it is not an incomplete copy"
            ))
        })?;
        let mut no_log = WriteOptions::default();
        no_log.disable_wal(true);
        let (wishes, received) = sync_channel(WISHES_MAX);
        let db = Arc::new(db);
        let garbage = Arc::new(Garbage::default());
        let (for_wishes, to_remove, to_switch) = (db.clone(), garbage.clone(), compression.clone());
        let compactor = std::thread::Builder::new()
            .name("engine-compact".to_owned())
            .spawn(move || compact_on_wish(&for_wishes, &received, &to_remove, &to_switch))
            .map_err(|e| refused(format!("cannot start the compaction thread: {e}")))?;
        let folder = Folder::new(folder, true);
        let deferred = wishes.clone();
        let holds = Holds::new(move |wish| _ = send_wish(&deferred, wish));
        let (wishes, compactor) = (Some(wishes), Some(compactor));
        let engine = RocksEngine { db, no_log, wishes, holds, compactor, garbage, compression, folder };
        match engine.get(Family::Meta, schema::META_FORMAT)? {
            None => {
                let mut stamp = Batch::default();
                stamp.put(Family::Meta, schema::META_FORMAT, schema::FORMAT);
                engine.write(stamp)?;
                engine.flush()?;
            }
            // Also if `Compression::of` could not read the record, so that it never falls.
            Some(found) if found == schema::FORMAT_4 => _ = engine.compression.allow(),
            Some(found) if schema::is_known_format(&found) => {}
            Some(found) => {
                return Err(refused(format!(
                    "it has format {found:?}, but this binary supports up to {:?}; start the binary that wrote it",
                    Bytes::from_static(schema::FORMAT_4)
                )));
            }
        }
        engine.compress_soon();
        Ok(engine)
    }

    fn family(&self, family: Family) -> &ColumnFamily {
        handle(&self.db, family)
    }

    fn check_running(&self) -> Result<(), rocksdb::Error> {
        check_running(&self.db)
    }

    /// Asks the background thread for `work`, unless such a request is waiting already.
    fn clean_up(&self, family: Family, from: &[u8], to: &[u8], work: Work) {
        if let Some(wishes) = &self.wishes
            && self.garbage.claim()
            && wishes.try_send(Wish { family, from: from.to_vec(), to: to.to_vec(), work }).is_err()
        {
            self.garbage.release();
        }
    }

    fn ask_of_base(&self, work: Work) {
        let wish = Wish { family: Family::Base, from: LAST_KEY.to_vec(), to: LAST_KEY.to_vec(), work };
        if self.wishes.as_ref().is_some_and(|wishes| !send_wish(wishes, wish)) {
            self.compression.forget_request();
        }
    }

    fn multi_get(&self, family: Family, keys: &[Bytes], options: &ReadOptions) -> Result<Vec<Option<Bytes>>, Error> {
        let found = self.db.batched_multi_get_cf_opt(self.family(family), keys, false, options);
        let copied = found.into_iter().map(|value| value.map(|value| value.map(|v| Bytes::copy_from_slice(&v))));
        copied.collect::<Result<_, _>>().map_err(|e| self.folder.read_error("multi-get", e))
    }
}

impl Drop for RocksEngine {
    fn drop(&mut self) {
        // The thread ends when both senders are gone. No snapshot outlives the engine.
        self.wishes = None;
        self.holds = Holds::new(drop);
        // Without its directory the flush would fail, and RocksDB sleeps for a second after that.
        if self.folder.is_writable
            && self.folder.path.try_exists().unwrap_or(true)
            && let Err(error) = self.flush()
        {
            tracing::warn!(%error, "engine: the last flush failed; the next start replays the log");
        }
        self.db.cancel_all_background_work(true);
        if let Some(compactor) = self.compactor.take()
            && compactor.join().is_err()
        {
            tracing::error!("engine: the compaction thread panicked");
        }
    }
}

impl Engine for RocksEngine {
    fn snapshot(&self) -> Box<dyn Snapshot + '_> {
        Box::new(RocksSnapshot::of(self))
    }

    fn shared_snapshot(self: Arc<Self>) -> Option<SharedSnapshot> {
        Some(Arc::new(OwnedSnapshot::new(self, |engine| RocksSnapshot::of(engine))))
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let found = self.db.get_pinned_cf(self.family(family), key).map_err(|e| self.folder.read_error("get", e))?;
        Ok(found.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn get_many(&self, family: Family, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Error> {
        self.multi_get(family, keys, &ReadOptions::default())
    }

    fn write(&self, batch: Batch) -> Result<(), Error> {
        self.write_borrowed(&batch)
    }

    fn write_borrowed(&self, batch: &Batch) -> Result<(), Error> {
        let handles = Family::ALL.map(|family| self.family(family));
        let bytes = batch.ops.iter().map(|op| match op {
            Op::Put(_, first, second) | Op::DeleteRange(_, first, second) => OP_BYTES + first.len() + second.len(),
            Op::Delete(_, key) => OP_BYTES + key.len(),
        });
        let mut out = WriteBatch::with_capacity_bytes(bytes.sum());
        for op in &batch.ops {
            match op {
                Op::Put(family, key, value) => out.put_cf(handles[*family as usize], key, value),
                Op::Delete(family, key) => out.delete_cf(handles[*family as usize], key),
                Op::DeleteRange(family, from, to) => out.delete_range_cf(handles[*family as usize], from, to),
            }
        }
        let large = samples::large_values(batch);
        if !large.is_empty() {
            if self.compression.observe(&large) {
                self.ask_of_base(Work::AdaptCompression);
            }
            if self.compression.needs_last_key() {
                out.delete_cf(handles[Family::Base as usize], LAST_KEY);
            }
        }
        let format = self.compression.format_after(batch);
        if let Some(format) = format {
            out.put_cf(handles[Family::Meta as usize], schema::META_FORMAT, format);
        }
        self.db.write_opt(out, &self.no_log).map_err(|e| error("write", e))?;
        if format == Some(schema::FORMAT_4) && self.compression.allow() {
            // Before it rewrites the old tables, the background thread makes the switch.
            self.compact_soon(Family::Base, &[], &[u8::MAX]);
        }
        if self.garbage.needs_flush_after(batch) {
            self.clean_up(Family::Latest, &[], &[], Work::Flush);
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), Error> {
        // A stopped database would queue the request and spend a second on rejecting it. It resumes only once that queue is
        // empty, so callers that retry could keep it stopped for ever.
        self.check_running().and_then(|()| flush(&self.db, &self.compression)).map_err(|e| error("flush", e))
    }

    fn get_durable(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let mut durable = ReadOptions::default();
        durable.set_read_tier(ReadTier::Persisted);
        let found = self.db.get_pinned_cf_opt(self.family(family), key, &durable);
        Ok(found.map_err(|e| self.folder.read_error("durable get", e))?.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn drop_files(&self, family: Family, from: &[u8], to: &[u8]) -> Result<(), Error> {
        // RocksDB takes the end as included: a file that ends exactly at `to` would go with the row that must stay.
        let Some(last) = key_before(to) else { return Ok(()) };
        if last.as_slice() < from {
            return Ok(());
        }
        // The rows go first, so that only the snapshots that are open now can still see them.
        let mut batch = WriteBatch::default();
        batch.delete_range_cf(self.family(family), from, to);
        self.db.write_opt(batch, &self.no_log).map_err(|e| error("write", e))?;
        match self.holds.defer(Wish { family, from: from.to_vec(), to: last, work: Work::DropFiles }) {
            Some(wish) => drop_files(&self.db, &wish),
            None => Ok(()),
        }
    }

    fn compact_soon(&self, family: Family, from: &[u8], to: &[u8]) {
        // A compaction keeps the rows that an open snapshot sees, so it would free nothing yet.
        let wish = Wish { family, from: from.to_vec(), to: to.to_vec(), work: Work::Compact };
        if let Some(wish) = self.holds.defer(wish)
            && let Some(wishes) = &self.wishes
        {
            send_wish(wishes, wish);
        }
    }

    fn compress_soon(&self) {
        self.ask_of_base(Work::Compress);
    }

    fn disk_bytes(&self) -> u64 {
        let size_of =
            |family: Family| match self.db.property_int_value_cf(self.family(family), properties::TOTAL_SST_FILES_SIZE)
            {
                Ok(bytes) => bytes.unwrap_or(0),
                Err(reason) => {
                    tracing::warn!(family = family.name(), %reason, "engine: failed to read the size on disk");
                    0
                }
            };
        Family::ALL.into_iter().map(size_of).sum()
    }

    fn checkpoint(&self, folder: &Path) -> Result<(), Error> {
        self.flush()?;
        self.checkpoint_durable(folder)
    }

    fn checkpoint_durable(&self, folder: &Path) -> Result<(), Error> {
        // The highest bound for RocksDB's own log means that it never flushes.
        Checkpoint::new(&self.db)
            .and_then(|checkpoint| checkpoint.create_checkpoint_with_log_size(folder, u64::MAX))
            .map_err(|e| error("checkpoint", e))
    }

    fn has_files(&self) -> bool {
        true
    }

    fn is_backlogged(&self, family: Family) -> bool {
        is_backlogged(&self.db, family)
    }

    fn discard(&self) {
        self.folder.discarded.store(true, Ordering::Release);
    }

    fn is_unreadable(&self) -> bool {
        self.folder.failed_reads.are_present()
    }

    fn background_error(&self) -> Option<Error> {
        match self.check_running().map_err(|e| self.folder.read_error("background work", e)) {
            Ok(()) | Err(Error::NoSpace { .. }) => None,
            Err(standing) => Some(standing),
        }
    }
}

fn handle(db: &DB, family: Family) -> &ColumnFamily {
    db.cf_handle(family.name()).expect("open makes every family")
}

/// A key below `key` with nothing, or nothing of any length this store uses, between the two.
fn key_before(key: &[u8]) -> Option<Vec<u8>> {
    let (last, head) = key.split_last()?;
    let mut before = head.to_vec();
    if *last > 0 {
        before.push(last - 1);
        before.extend([0xff; 16]);
    }
    Some(before)
}

fn error(operation: &'static str, error: rocksdb::Error) -> Error {
    let reason = error.into_string();
    if reason.contains("No space left on device") || reason.contains("NoSpace") || reason.contains("Max allowed space")
    {
        Error::NoSpace { operation }
    } else {
        Error::Io { operation, reason }
    }
}

/// Where a crashed process's files lie: what a test copies to see what a crash leaves.
#[cfg(test)]
pub(crate) fn copy_as_crashed(from: &Path, to: &Path) -> PathBuf {
    // Background work makes and removes files meanwhile: a copy counts only if the folder was the same before and after.
    let names = || {
        let entries = std::fs::read_dir(from).expect("the folder lists");
        let names = entries.map(|entry| entry.expect("the folder lists").file_name()).filter(|name| name != "LOCK");
        names.collect::<std::collections::BTreeSet<_>>()
    };
    loop {
        let before = names();
        std::fs::create_dir_all(to).expect("a folder for the copy");
        let copied = before.iter().try_for_each(|name| std::fs::copy(from.join(name), to.join(name)).map(drop));
        if copied.is_ok() && names() == before {
            return to.to_path_buf();
        }
        std::fs::remove_dir_all(to).expect("a copy can be removed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_before_a_range_end_is_below_it_and_above_every_row_that_goes() {
        for (end, row_that_goes) in
            [(&[0, 0, 0, 5, 0, 0][..], &[0, 0, 0, 4, 9, 9][..]), (&[7], &[6, 255, 255]), (&[1, 0], &[1])]
        {
            let before = key_before(end).expect("not empty");
            assert!(before.as_slice() < end, "{before:?}");
            assert!(before.as_slice() >= row_that_goes, "{before:?}");
        }
        assert_eq!(key_before(&[]), None);
    }

    #[test]
    fn a_flush_that_overlaps_an_automatic_one_makes_the_last_write_durable() {
        let folder = tempfile::tempdir().unwrap();
        let config = Config { memtable_bytes: 1 << 20, ..Config::default() };
        let engine = RocksEngine::open(folder.path(), &config).unwrap();
        let put = |family, key: u8, value_bytes| {
            let mut batch = Batch::default();
            batch.put(family, vec![key], vec![0; value_bytes]);
            engine.write(batch).unwrap();
        };
        for key in 0..10 {
            put(Family::History, key, 2 * config.memtable_bytes);
            // This write starts the flush of the full memtable, and is not part of it.
            put(Family::Meta, key, 1);
            engine.flush().unwrap();
            assert!(engine.get_durable(Family::Meta, &[key]).unwrap().is_some(), "key {key}");
            put(Family::Meta, key, 2);
            engine.flush().unwrap();
        }
    }

    #[test]
    fn the_last_durable_write_is_that_of_the_last_flush() {
        let folder = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(folder.path(), &Config::default()).unwrap();
        let (flushed, mut batch) = (engine.db.latest_sequence_number(), Batch::default());
        batch.put(Family::Meta, "a .. 99]", "\n .. 99]");
        engine.write(batch).unwrap();
        assert_eq!(background::last_durable_write(&engine.db), Some(flushed));
        engine.flush().unwrap();
        assert_eq!(background::last_durable_write(&engine.db), Some(flushed + 1));
    }

    #[test]
    fn closing_flushes_unless_the_directory_is_gone() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("state");
        let open_and_put = |key: &'static str| {
            let (engine, mut batch) = (RocksEngine::open(&directory, &Config::default()).unwrap(), Batch::default());
            batch.put(Family::Meta, key, "value");
            engine.write(batch).unwrap();
            engine
        };
        drop(open_and_put("first"));
        let engine = open_and_put("second");
        assert_eq!(engine.get(Family::Meta, b"first").unwrap().unwrap(), "value");
        let db = Arc::clone(&engine.db);
        std::fs::remove_dir_all(&directory).unwrap();
        drop(engine);
        assert_eq!(db.property_int_value(properties::BACKGROUND_ERRORS).unwrap(), Some(0));
    }

    #[test]
    fn a_folder_of_another_form_is_refused_with_both_forms_named() {
        let folder = tempfile::tempdir().expect("a folder");
        {
            let engine = RocksEngine::open(folder.path(), &Config::default()).expect("a new one opens");
            let mut batch = Batch::default();
            batch.put(Family::Meta, schema::META_FORMAT, &b"fairlead state 99"[..]);
            engine.write(batch).expect("written");
            engine.flush().expect("flushed");
        }
        let text = RocksEngine::open(folder.path(), &Config::default()).err().expect("refused").to_string();
        assert!(text.contains("it has format") && text.contains("99"), "{text}");
    }

    #[test]
    fn a_discarded_state_goes_when_its_last_handle_does() {
        let root = tempfile::tempdir().expect("a folder");
        let folder = root.path().join("state");
        let engine = Arc::new(RocksEngine::open(&folder, &Config::default()).expect("opens"));
        let reader = engine.clone();
        engine.discard();
        drop(engine);
        assert!(folder.exists() && reader.get(Family::Latest, b"k").expect("still read").is_none());
        drop(reader);
        assert!(!folder.exists());
    }

    #[test]
    fn drop_files_spares_an_open_snapshot_and_frees_the_disk_when_it_closes() {
        let folder = tempfile::tempdir().expect("a folder");
        let engine = Arc::new(RocksEngine::open(folder.path(), &Config::default()).expect("opens"));
        let mut batch = Batch::default();
        batch.put(Family::History, "b", rand::random_iter::<u8>().take(1 << 20).collect::<Bytes>());
        engine.write(batch).expect("written");
        // RocksDB drops no file of level 0.
        engine.db.compact_range_cf(engine.family(Family::History), None::<&[u8]>, None::<&[u8]>);
        let (borrowed, shared) = (engine.snapshot(), engine.clone().shared_snapshot().expect("supported"));
        engine.drop_files(Family::History, b"a", b"z").expect("dropped");
        let newer = engine.snapshot();
        assert_eq!(newer.get(Family::History, b"b").expect("read"), None);
        assert!(borrowed.get(Family::History, b"b").expect("read").is_some());
        drop(borrowed);
        assert!(shared.get(Family::History, b"b").expect("read").is_some());
        assert!(engine.disk_bytes() > 1 << 20);
        drop(shared);
        let is_freed = (0..6_000).any(|_| {
            std::thread::sleep(std::time::Duration::from_millis(10));
            engine.disk_bytes() < 1 << 19
        });
        assert!(is_freed, "a newer snapshot must not keep the file");
    }

    #[test]
    fn a_second_process_is_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        let _first = RocksEngine::open(folder.path(), &Config::default()).expect("opens");
        assert!(matches!(RocksEngine::open(folder.path(), &Config::default()), Err(Error::Open { .. })));
    }

    #[test]
    fn flushes_do_not_grow_the_info_log() {
        let folder = tempfile::tempdir().expect("a folder");
        let engine = RocksEngine::open(folder.path(), &Config::default()).expect("opens");
        let size = || folder.path().join("LOG").metadata().expect("it exists").len();
        let before = size();
        for _ in 0..10 {
            let mut batch = Batch::default();
            batch.put(Family::Latest, "k", "v");
            engine.write(batch).expect("written");
            engine.flush().expect("flushed");
        }
        assert_eq!(size(), before);
    }
}
