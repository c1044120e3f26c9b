//! Estimates from samples whether the large values that are written shrink under zstd.

use std::sync::{Mutex, PoisonError};

use crate::storage::engine::{Batch, Family, Op};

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
    /// Of the samples so far. Each new one takes an eighth off the weight of the earlier ones.
    raw_bytes: u64,
    compressed_bytes: u64,
}

impl Samples {
    /// Returns whether `values` have completed a sample.
    pub(super) fn add(&self, values: &[&[u8]]) -> bool {
        let mut totals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut has_sampled = false;
        for value in values {
            if totals.to_skip > 0 {
                totals.to_skip = totals.to_skip.saturating_sub(value.len());
                continue;
            }
            totals.open.extend_from_slice(&value[..value.len().min(SAMPLE_BYTES)]);
            if totals.open.len() >= SAMPLE_BYTES {
                let sample = std::mem::take(&mut totals.open);
                let compressed = zstd::bulk::compress(&sample, 1).map_or(0, |it| it.len());
                totals.raw_bytes = totals.raw_bytes * 7 / 8 + sample.len() as u64;
                totals.compressed_bytes = totals.compressed_bytes * 7 / 8 + compressed as u64;
                (totals.to_skip, has_sampled) = (INTERVAL_BYTES, true);
            }
        }
        has_sampled
    }

    /// Whether the recent samples shrink, or there is none.
    pub(super) fn shrink(&self) -> bool {
        let totals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        totals.raw_bytes == 0 || shrinks(totals.raw_bytes, totals.compressed_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_past_of_random_values_is_soon_forgotten() {
        let random: Vec<u8> = rand::random_iter().take(SAMPLE_BYTES).collect();
        let (samples, zeros) = (Samples::default(), vec![0; SAMPLE_BYTES]);
        let add = |value: &[u8], count| samples.add(&vec![value; count * (INTERVAL_BYTES / SAMPLE_BYTES + 1)]);
        assert!(samples.shrink() && add(&random, 100) && !samples.shrink());
        assert!(add(&zeros, 2) && samples.shrink());
    }
}
