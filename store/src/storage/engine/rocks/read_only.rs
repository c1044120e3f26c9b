//! Opens and verifies a database without writing to its directory.

use std::path::Path;
use std::sync::Arc;

use rocksdb::statistics::Ticker;
use rocksdb::{BlockBasedTablePinningTier, Cache, ColumnFamilyDescriptor, DB, WriteOptions, properties};

use super::compression::Compression;
use super::options::{block_options, bulk_options};
use super::{Config, Folder, RocksEngine, database_options, error, family_options};
use crate::storage::engine::holds::Holds;
use crate::storage::engine::{Error, Family};

/// A quick verification reads tables up to this size and this number of rows, so that the time of a start has a bound.
const QUICK_BYTES_MAX: usize = 64 << 20;
const QUICK_ROWS_MAX: u64 = 250_000;

impl RocksEngine {
    /// Opens an existing database. No file is created, changed or locked, and writes fail. The format is not checked.
    ///
    /// # Errors
    /// [`Error::Open`] if the database is missing, or its manifest or the index of a table is damaged.
    pub fn open_read_only(directory: &Path) -> Result<RocksEngine, Error> {
        let failed = |reason: String| Error::Open { path: directory.display().to_string(), reason };
        // The library would create it.
        directory.metadata().map_err(|error| failed(error.to_string()))?;
        let config = Config::default();
        let cache = Cache::new_lru_cache(config.block_cache_bytes);
        let families = Family::ALL.map(|f| ColumnFamilyDescriptor::new(f.name(), family_options(f, &cache, &config)));
        let mut options = database_options(&config);
        // The default starts 16 threads for each family.
        options.set_max_file_opening_threads(1);
        let db = DB::open_cf_descriptors_read_only(&options, directory, families, false);
        Ok(RocksEngine {
            db: Arc::new(db.map_err(|error| failed(error.into_string()))?),
            no_log: WriteOptions::default(),
            wishes: None,
            holds: Holds::new(drop),
            compactor: None,
            garbage: Arc::default(),
            compression: Arc::new(Compression::new(false)),
            folder: Folder::new(directory, false),
        })
    }

    /// Verifies the checksums of all data blocks. With `is_quick`, only of the smallest families that together fit the limits.
    pub(crate) fn verify(&self, is_quick: bool) -> Result<(), Error> {
        let files = self.db.live_files().map_err(|e| error("verification", e))?;
        let mut families = Family::ALL.map(|family| {
            let own = files.iter().filter(|file| file.column_family_name == family.name());
            (own.clone().map(|file| file.size).sum::<usize>(), own.map(|file| file.num_entries).sum::<u64>(), family)
        });
        families.sort_unstable();
        let (mut all_bytes, mut all_rows) = (0, 0);
        for (bytes, rows, family) in families {
            if is_quick && (all_bytes + bytes > QUICK_BYTES_MAX || all_rows + rows > QUICK_ROWS_MAX) {
                continue;
            }
            (all_bytes, all_rows) = (all_bytes + bytes, all_rows + rows);
            self.verify_family(family)?;
        }
        Ok(())
    }

    /// Verifies the Bloom filters of the database in `directory`.
    ///
    /// No scan reads them, and a get ignores a damaged one. RocksDB reads all of them at opening if it is to keep them in memory,
    /// and counts the checksums that fail.
    pub(crate) fn verify_filters(directory: &Path) -> Result<(), Error> {
        let (config, cache) = (Config::default(), Cache::new_lru_cache(0));
        let mut options = database_options(&config);
        options.set_max_file_opening_threads(1);
        options.enable_statistics();
        let families = Family::ALL.map(|family| {
            let (mut options, mut blocks) = (family_options(family, &cache, &config), block_options(family, &cache));
            // History has no filters, and the largest index.
            if family != Family::History {
                blocks.set_partition_pinning_tier(BlockBasedTablePinningTier::All);
            }
            options.set_block_based_table_factory(&blocks);
            ColumnFamilyDescriptor::new(family.name(), options)
        });
        DB::open_cf_descriptors_read_only(&options, directory, families, false)
            .map_err(|e| error("verification", e))?;
        match options.get_ticker_count(Ticker::BlockChecksumMismatchCount) {
            0 => Ok(()),
            _ => Err(Error::Io { operation: "verification", reason: "a table's filter is damaged".to_owned() }),
        }
    }

    /// Verifies the data blocks that a scan of all rows might not read, because a range deletion covers them.
    pub(crate) fn verify_deleted_ranges(&self) -> Result<(), Error> {
        for family in Family::ALL {
            let tables = self.db.property_value_cf(self.family(family), properties::AGGREGATED_TABLE_PROPERTIES);
            if !tables.map_err(|e| error("verification", e))?.is_some_and(|it| it.contains("# range deletions=0;")) {
                self.verify_family(family)?;
            }
        }
        Ok(())
    }

    fn verify_family(&self, family: Family) -> Result<(), Error> {
        let mut options = bulk_options();
        #[expect(deprecated, reason = "a compaction also reads the blocks that a range deletion covers")]
        options.set_ignore_range_deletions(true);
        let mut cursor = self.db.raw_iterator_cf_opt(self.family(family), options);
        cursor.seek_to_first();
        while cursor.valid() {
            cursor.next();
        }
        cursor.status().map_err(|e| error("verification", e))
    }
}
