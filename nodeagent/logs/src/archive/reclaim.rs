//! Gives up disk space under pressure. Nothing is deleted unless that ends the pressure, and unsent lines go last.

use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

use super::{Archive, Stream};
use crate::report::Reason;

/// What a file system lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Shortage {
    /// Space.
    Bytes(u64),
    /// Files.
    Inodes(u64),
}

/// What the deletion of each of a stream's first segments frees.
type Gains = VecDeque<u64>;

fn total(gains: &[Gains]) -> u64 {
    gains.iter().flatten().sum()
}

impl Archive {
    /// Deletes old lines if that ends the shortage, and returns whether it did. It blocks.
    ///
    /// Unsent lines go only if they take at least `unsent_min`, in the unit of the shortage.
    pub fn reclaim(&self, shortage: Shortage, unsent_min: u64) -> bool {
        let (_deleting, streams, ledgers) = (self.deleting.lock(), self.streams(), self.ledgers());
        let (Shortage::Bytes(needed) | Shortage::Inodes(needed)) = shortage;
        let split = |stream: &Arc<Stream>| {
            let first_unsent = ledgers.iter().filter_map(|ledger| ledger.first_unsent(stream)).min();
            let (mut sent, mut unsent) = (Gains::new(), Gains::new());
            for (end, bytes) in stream.state.lock().segments.extents() {
                let gains = if first_unsent.is_none_or(|first| end <= first) { &mut sent } else { &mut unsent };
                gains.push_back(if matches!(shortage, Shortage::Bytes(_)) { bytes } else { 1 });
            }
            (sent, unsent)
        };
        let (sent, unsent): (Vec<_>, Vec<_>) = streams.iter().map(split).unzip();
        let spare = total(&sent);
        let rest = needed.saturating_sub(spare);
        if rest > 0 && total(&unsent) < rest.max(unsent_min) {
            return false;
        }
        // With no room to spare, the next line would bring the pressure back, and a pod would be evicted after all.
        self.free(&streams, sent, needed.saturating_add(spare / 4));
        self.free(&streams, unsent, rest + rest / 4);
        self.counters.losses.save();
        true
    }

    /// Takes from the stream that has the most to give.
    fn free(&self, streams: &[Arc<Stream>], mut gains: Vec<Gains>, mut amount: u64) {
        let mut largest: BinaryHeap<(u64, usize)> = gains.iter().map(|it| it.iter().sum()).zip(0..).collect();
        while amount > 0
            && let Some((left, index)) = largest.pop()
        {
            if let Some(gain) = gains[index].pop_front() {
                self.delete_oldest(&streams[index], Reason::DiskPressure);
                amount = amount.saturating_sub(gain);
                largest.push((left - gain, index));
            }
        }
    }
}
