//! The engine's own threads, which free disk space and remove garbage on request.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use rocksdb::{BottommostLevelCompaction, CompactOptions, DB, FlushOptions, WriteBatch, WriteOptions, properties};

use super::compression::Compression;
use super::garbage::{Garbage, Rest};
use super::{error, handle};
use crate::storage::engine::{Error, Family};

/// Wishes for `base` that wait for the one that runs.
const REWRITES_MAX: usize = 64;

/// A range whose deleted rows should go soon.
pub(super) struct Wish {
    pub family: Family,
    pub from: Vec<u8>,
    pub to: Vec<u8>,
    pub work: Work,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Work {
    Compact,
    /// Drop the files within [from, to], both included.
    DropFiles,
    /// Compact, unless [`Garbage`] has had its share of the time.
    RemoveGarbage(Rest),
    /// Flush all families.
    Flush,
    /// Merge level 0 of `base`, which is not compressed, if it has enough.
    Compress,
    /// Choose when values get zstd.
    AdaptCompression,
}

fn background_errors(db: &DB) -> u64 {
    db.property_int_value(properties::BACKGROUND_ERRORS).ok().flatten().unwrap_or(0)
}

fn count(db: &DB, family: Family, name: &properties::PropName) -> u64 {
    db.property_int_value_cf(handle(db, family), name).ok().flatten().unwrap_or(0)
}

/// Fails with the background error that has stopped the database, if any.
pub(super) fn check_running(db: &DB) -> Result<(), rocksdb::Error> {
    if background_errors(db) == 0 {
        return Ok(());
    }
    // The counter never goes down; whether the error still stands is what an empty write says.
    let mut no_log = WriteOptions::default();
    no_log.disable_wal(true);
    db.write_opt(WriteBatch::default(), &no_log)
}

/// RocksDB stops writes at three full memtables, and slows them from 20 files in level 0 on.
pub(super) fn is_backlogged(db: &DB, family: Family) -> bool {
    let count = |name| count(db, family, name);
    let level_0 = properties::num_files_at_level(0);
    (count(properties::NUM_IMMUTABLE_MEM_TABLE) >= 2 || count(&*level_0) >= 16) && check_running(db).is_ok()
}

/// The highest sequence number in the tables of `meta`, which nearly every batch writes. RocksDB lists a table as
/// `17:123[1 .. 124]`, followed by its keys.
pub(super) fn last_durable_write(db: &DB) -> Option<u64> {
    let tables = db.property_value_cf(handle(db, Family::Meta), properties::SSTABLES).ok()??;
    tables.lines().filter_map(|table| table.split_once(" .. ")?.1.split_once(']')?.0.parse().ok()).max()
}

/// Returns when all earlier writes are durable.
///
/// RocksDB 11's `AtomicFlushMemTables` waits for the families with each other's memtable numbers. So all that is certain is that the
/// newest memtable of *some* family has been flushed. That is enough unless it belongs to an earlier flush, so the call is
/// repeated while a family is part of such a flush and has nothing new. Under a write stall that stays so, and a table with a later
/// write ends it.
pub(super) fn flush(db: &DB, compression: &Compression) -> Result<(), rocksdb::Error> {
    let is_switch_due = compression.is_due();
    let mut waiting = FlushOptions::default();
    waiting.set_wait(true);
    let (mut in_earlier_flush, last_write) = (Family::ALL.to_vec(), db.latest_sequence_number());
    loop {
        in_earlier_flush.retain(|family| {
            count(db, *family, properties::NUM_ENTRIES_ACTIVE_MEM_TABLE) == 0
                && count(db, *family, properties::NUM_IMMUTABLE_MEM_TABLE) > 0
        });
        db.flush_cfs_opt(&Family::ALL.map(|family| handle(db, family)).each_ref(), &waiting)?;
        if in_earlier_flush.is_empty() || last_durable_write(db) >= Some(last_write) {
            break;
        }
    }
    if is_switch_due {
        compression.turn_on(db);
    }
    Ok(())
}

/// Returns whether the queue had room.
pub(super) fn send_wish(wishes: &SyncSender<Wish>, wish: Wish) -> bool {
    let family = wish.family;
    let is_sent = wishes.try_send(wish).is_ok();
    if !is_sent {
        tracing::debug!(family = family.name(), "engine: too many compactions asked for, one is dropped");
    }
    is_sent
}

pub(super) fn drop_files(db: &DB, wish: &Wish) -> Result<(), Error> {
    db.delete_file_in_range_cf(handle(db, wish.family), &wish.from, &wish.to).map_err(|e| error("file deletion", e))
}

/// Compacts all of `base`, after the switch to zstd if that is due.
fn rewrite(db: &DB, compression: &Compression, compact: &dyn Fn(BottommostLevelCompaction)) -> Result<(), String> {
    check_running(db)?;
    if compression.is_due() {
        flush(db, compression)?;
    }
    compression.adapt(db);
    let bytes = || db.property_int_value_cf(handle(db, Family::Base), properties::LIVE_SST_FILES_SIZE).ok().flatten();
    let (before, errors) = (bytes(), background_errors(db));
    compact(if compression.is_active() {
        BottommostLevelCompaction::ForceOptimized
    } else {
        BottommostLevelCompaction::IfHaveCompactionFilter
    });
    check_running(db)?;
    // A compaction returns no status, and one without space does not stop the database.
    if background_errors(db) > errors {
        return Err("a compaction has failed, perhaps for lack of space".to_owned());
    }
    if before > Some(0) {
        tracing::info!(before, after = bytes(), "engine: the rewrite of the large values has ended");
    }
    Ok(())
}

pub(super) fn compact_on_wish(db: &DB, wishes: &Receiver<Wish>, garbage: &Garbage, compression: &Compression) {
    // A rewrite of `base` takes as long as the store is large, and must not keep history on the disk meanwhile.
    let (slow, rewrites) = sync_channel::<Wish>(REWRITES_MAX);
    std::thread::scope(|scope| {
        scope.spawn(move || rewrites.iter().for_each(|wish| fulfil(db, &wish, garbage, compression)));
        for wish in wishes {
            if wish.family == Family::Base && matches!(wish.work, Work::Compact | Work::Compress) {
                send_wish(&slow, wish);
            } else {
                fulfil(db, &wish, garbage, compression);
            }
        }
        drop(slow);
    });
}

fn fulfil(db: &DB, wish: &Wish, garbage: &Garbage, compression: &Compression) {
    let compact = |last_level| {
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(last_level);
        db.compact_range_cf_opt(handle(db, wish.family), Some(&wish.from), Some(&wish.to), &options);
    };
    match wish.work {
        // Tables that are in the last level already may have an older compression, and small ones a dictionary each.
        Work::Compact if wish.family == Family::Base => {
            if let Err(error) = rewrite(db, compression, &compact) {
                tracing::warn!(error, "engine: cannot rewrite the large values; defragment later");
            }
        }
        Work::Compact => compact(BottommostLevelCompaction::IfHaveCompactionFilter),
        Work::Compress => {
            compression.adapt(db);
            if compression.is_merge_due(db) && check_running(db).is_ok() {
                compact(BottommostLevelCompaction::IfHaveCompactionFilter);
            }
        }
        Work::AdaptCompression => compression.adapt(db),
        Work::DropFiles => {
            if let Err(error) = drop_files(db, wish) {
                tracing::warn!(family = wish.family.name(), %error, "engine: failed to drop the files of deleted rows");
            }
        }
        // A flush would delay its recovery from a full disk.
        Work::RemoveGarbage(_) | Work::Flush if check_running(db).is_err() => garbage.release(),
        // A file that is only moved to the last level keeps its tombstones.
        Work::RemoveGarbage(rest) => {
            garbage.remove(wish.family, rest, || compact(BottommostLevelCompaction::ForceOptimized))
        }
        Work::Flush => {
            if let Err(error) = flush(db, compression) {
                tracing::debug!(%error, "engine: failed to flush tombstones");
            }
            garbage.release();
        }
    }
}
