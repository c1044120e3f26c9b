//! The options with which RocksDB is opened.

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, DataBlockIndexType, LogLevel, Options,
    ReadOptions,
};

use super::garbage::{CHURNING, WASTE_MAX};
use super::{Config, Family};

/// Data blocks, bytes: larger than RocksDB's 4 KiB because lists are scans (−17 to −30 % CPU measured).
const BLOCK_BYTES: usize = 16 << 10;
/// The same in `history` and `base`, where a list looks up each large value by itself.
const VALUE_BLOCK_BYTES: usize = 4 << 10;
/// Entries of a file's index from one whole key to the next; those between are differences.
const INDEX_RESTART_ENTRIES: i32 = 8;
/// Bits a key of the whole-key Bloom filters: about 1 % false positives, so that "no such key" costs no block.
const BLOOM_BITS: f64 = 10.0;
/// The size of the filter of a memtable of `latest`, as a part of the memtable. It spares the put of a new key one of two searches.
const MEMTABLE_FILTER_RATIO: f64 = 0.01;
/// Info logs kept in the folder, files.
const INFO_LOGS_MAX: usize = 4;
/// Allocated ahead for the manifest. RocksDB's 4 MiB would take all that a start has on a full disk (`disk::ballast`).
const MANIFEST_PREALLOCATION_BYTES: usize = 64 << 10;
/// Flushed files that start a compaction. Each compaction rewrites the whole next level, which is many times their size.
const LEVEL_0_FILES: i32 = 8;
/// How persistently the blocks of a deleted file are looked up and removed from the cache. By default they stay until it is full.
const UNCACHE_AGGRESSIVENESS: u32 = 300;

/// The families that hold values.
const BULKY: [Family; 3] = [Family::Latest, Family::History, Family::Base];
/// The families whose tombstones should go as soon as no snapshot needs them.
const SHORT_LIVED: [Family; 3] = [Family::Graves, Family::Leases, Family::LeaseKeys];
/// How old a file of the others must be before RocksDB may rewrite it only because a snapshot was released, seconds. At once, its
/// default, every file of `history` was written a second time, for nothing: rows there go by whole files or by ranges.
const BOTTOMMOST_REWRITE_DELAY_SECONDS: u32 = 3_600;

/// What a bulk scan reads at once. Without the page cache it waits for each read, so small ones get a fraction of a disk's speed.
const BULK_READ_BYTES: usize = 1 << 20;
/// The same for a short scan. It reads that much in each file of level 0, also if it ends before the file begins.
const STEP_READ_BYTES: usize = 64 << 10;

pub(super) fn bulk_options() -> ReadOptions {
    let mut options = step_options();
    options.set_readahead_size(BULK_READ_BYTES);
    options
}

pub(super) fn step_options() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    options.set_readahead_size(STEP_READ_BYTES);
    options
}

pub(super) fn database_options(config: &Config) -> Options {
    let mut options = Options::default();
    options.set_atomic_flush(true);
    options.set_db_write_buffer_size(config.memtable_bytes.saturating_mul(2));
    options.set_max_background_jobs(config.background_jobs_max);
    options.set_keep_log_file_num(INFO_LOGS_MAX);
    // At `Info` the log grows by megabytes an hour. It is not rotated by size: RocksDB can crash if it fails to create the next file.
    options.set_log_level(LogLevel::Warn);
    options.set_manifest_preallocation_size(MANIFEST_PREALLOCATION_BYTES);
    options.set_bytes_per_sync(1 << 20);
    options
}

pub(super) fn block_options(family: Family, cache: &Cache) -> BlockBasedOptions {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_block_size(if matches!(family, Family::History | Family::Base) {
        VALUE_BLOCK_BYTES
    } else {
        BLOCK_BYTES
    });
    blocks.set_index_block_restart_interval(INDEX_RESTART_ENTRIES);
    // `history` is asked only for rows that it has, and its files do not overlap: a filter would cost memory and spare nothing.
    if family != Family::History {
        blocks.set_bloom_filter(BLOOM_BITS, false);
        blocks.set_whole_key_filtering(true);
    }
    // Indexes and filters grow with the keys, so they share the block cache. Whole, they would push each other out of it.
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_partition_filters(true);
    // Each table of `base` keeps its dictionary and its top level. A bulk scan or a merge, which spare the cache, would otherwise
    // read the dictionary again for each block.
    blocks.set_cache_index_and_filter_blocks(family != Family::Base);
    blocks.set_pin_top_level_index_and_filter(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    blocks.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
    blocks
}

pub(super) fn family_options(family: Family, cache: &Cache, config: &Config) -> Options {
    // The crate has no setters for these.
    let delay = if SHORT_LIVED.contains(&family) { 0 } else { BOTTOMMOST_REWRITE_DELAY_SECONDS };
    let text = format!("bottommost_file_compaction_delay={delay};uncache_aggressiveness={UNCACHE_AGGRESSIVENESS}");
    let mut options = Options::default().get_options_from_string(text).expect("RocksDB knows these options");
    options.set_block_based_table_factory(&block_options(family, cache));
    if family == Family::Base {
        // A release without zstd must be able to open the tables, or it would report damage instead of a newer format.
        let text = "block_based_table_factory={enable_index_compression=false}";
        options = options.get_options_from_string(text).expect("RocksDB knows this option");
    }
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_level_compaction_dynamic_level_bytes(true);
    options.set_write_buffer_size(if BULKY.contains(&family) {
        config.memtable_bytes
    } else {
        config.memtable_bytes.min(8 << 20)
    });
    options.set_max_write_buffer_number(3);
    if family == Family::Latest {
        options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_RATIO);
        options.set_memtable_whole_key_filtering(true);
    }
    if CHURNING.contains(&family) {
        options.add_compact_on_deletion_collector_factory(2 * WASTE_MAX, WASTE_MAX, 0.0);
    }
    if BULKY.contains(&family) {
        options.set_level_zero_file_num_compaction_trigger(LEVEL_0_FILES);
    }
    options
}
