//! How many records to read from the store at once. etcd limits a range only by count, so the count follows the sizes seen so far.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::Error;
use super::backend::{Backend, Range, Ranged};

/// The size that a page aims at.
const BYTES: usize = 8 << 20;
/// Records of the first page, whose sizes are unknown.
const FIRST_RECORDS: usize = 16;
/// A page has at most this many times the records that its estimate rests on.
const GROWTH: usize = 32;
/// Large objects may follow small ones, so a page has no more records than this...
const RECORDS_MAX: usize = 512;
/// ...unless a range would then take more pages than this: etcd counts the rest of the range for each.
const PAGES_MAX: usize = 64;

/// The page size of one resource.
#[derive(Debug)]
pub(crate) struct PageSize(AtomicUsize);

impl Default for PageSize {
    fn default() -> Self {
        PageSize(FIRST_RECORDS.into())
    }
}

impl PageSize {
    /// Reads the first page of `range`, which may be shorter than its limit.
    pub(crate) async fn read(&self, backend: &dyn Backend, range: Range<'_>) -> Result<Ranged, Error> {
        let size = self.0.load(Ordering::Relaxed);
        let limit = range.limit.map_or(size, |limit| limit.min(size));
        let result = backend.range(Range { limit: Some(limit), ..range }).await;
        let next = match &result {
            // One object says little about the others.
            Ok(page) if page.records.len() < size.min(2) => size,
            Ok(page) => {
                let (records, bytes) =
                    (page.records.len(), page.records.iter().map(|it| it.value.len()).sum::<usize>());
                let fitting = BYTES / (bytes / records).max(1);
                fitting.min(size.max(GROWTH * records)).min(RECORDS_MAX.max(page.count / PAGES_MAX))
            }
            // The page may have been too large for the store or the link.
            Err(Error::Unavailable { .. }) => size / 4,
            Err(_) => size,
        };
        self.0.store(next.max(1), Ordering::Relaxed);
        result
    }
}
