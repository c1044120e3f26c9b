//! Estimates from samples whether the large values that are written shrink under zstd.

use std::sync::{Mutex, PoisonError};

use crate::engine::{Batch, Family, Op};

/// Smaller values stay with their keys, and come to `base` only as old versions.
const LARGE_BYTES_MIN: usize = 1200;
const SAMPLE_BYTES: usize = 32 << 10;
/// Bytes that pass between two samples.
const INTERVAL_BYTES: usize = 8 << 20;

/// Whether compression saves at least a tenth.
pub(super) fn shrinks(raw_bytes: u64, compressed_bytes: u64) -> bool {
    compressed_bytes < raw_bytes - raw_bytes / 10
}

/// The large values that `batch` puts into `base`.
pub(super) fn large_values(batch: &Batch) -> Vec<&[u8]> {
    let large = batch.ops.iter().filter_map(|op| match op {
        Op::Put(Family::Base, _, value) if value.len() >= LARGE_BYTES_MIN => Some(&value[..]),
        _ => None,
    });
    large.collect()
}

#[derive(Default)]
pub(super) struct Samples(Mutex<Totals>);

#[derive(Default)]
struct Totals {
    /// The sample that is being collected, and the bytes to pass before it begins.
    open: Vec<u8>,
    to_skip: usize,
    /// Of all samples so far.
    raw_bytes: u64,
    compressed_bytes: u64,
}

impl Samples {
    /// Returns whether `values` have completed a sample.
    pub(super) fn add(&self, values: &[&[u8]]) -> bool {
        let mut totals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let before = totals.raw_bytes;
        for value in values {
            if totals.to_skip > 0 {
                totals.to_skip = totals.to_skip.saturating_sub(value.len());
                continue;
            }
            totals.open.extend_from_slice(&value[..value.len().min(SAMPLE_BYTES)]);
            if totals.open.len() >= SAMPLE_BYTES {
                let sample = std::mem::take(&mut totals.open);
                totals.raw_bytes += sample.len() as u64;
                totals.compressed_bytes += zstd::bulk::compress(&sample, 1).map_or(0, |it| it.len() as u64);
                totals.to_skip = INTERVAL_BYTES;
            }
        }
        totals.raw_bytes > before
    }

    /// Whether the samples together shrink.
    pub(super) fn shrink(&self) -> bool {
        let totals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        shrinks(totals.raw_bytes, totals.compressed_bytes)
    }
}
