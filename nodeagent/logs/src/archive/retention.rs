//! Chooses what is deleted. Ended streams with nothing unsent give way, down to half of the limit. Further space is taken from
//! the pod that has the most, so a flood displaces no smaller log that is still written or shipped.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use super::{Archive, Cause, Stream};
use crate::files;
use crate::report::Reason;

/// Beyond it, the namespace with the most closed streams loses its oldest.
const STREAMS_MAX: usize = 5000;

fn oldest(stream: &Stream) -> Option<i64> {
    stream.state.lock().segments.oldest()
}

fn size(stream: &Stream) -> u64 {
    stream.state.lock().segments.bytes()
}

impl Archive {
    pub(super) fn delete_oldest(&self, stream: &Stream, reason: Reason) -> u64 {
        stream.delete_oldest(&|start, until| {
            if reason != Reason::Expired && start > stream.start() {
                self.counters.losses.add(stream, Cause::Deleted, until);
            }
            self.counters.add_dropped(reason, start.saturating_sub(stream.start()));
            self.ledgers().iter().for_each(|ledger| ledger.skip(stream, start, reason));
        })
    }

    /// Frees `excess` bytes of ended streams with nothing unsent, largest first, while they have more than `share`.
    fn shrink_ended(&self, streams: &[Arc<Stream>], mut excess: u64, share: u64, reason: Reason) {
        let (ledgers, mut total) = (self.ledgers(), 0_u64);
        let rank = |index: usize| oldest(&streams[index]).map(|time| (size(&streams[index]), Reverse((time, index))));
        let mut by_size = BinaryHeap::new();
        for (index, stream) in streams.iter().enumerate() {
            let has_ended = stream.is_closed() || stream.has_exited.load(SeqCst);
            if has_ended && ledgers.iter().all(|ledger| ledger.first_unsent(stream).is_none()) {
                total += size(stream);
                by_size.extend(rank(index));
            }
        }
        while excess > 0
            && total > share
            && let Some((_, Reverse((_, index)))) = by_size.pop()
        {
            let freed = self.delete_oldest(&streams[index], reason);
            (excess, total) = (excess.saturating_sub(freed), total.saturating_sub(freed));
            by_size.extend(rank(index));
        }
    }

    /// Returns whether anything was deleted.
    pub(super) fn shrink_to(&self, limit: &dyn Fn(u64) -> u64, reason: Reason) -> bool {
        let (_deleting, streams) = (self.deleting.lock(), self.streams());
        let before: u64 = streams.iter().map(|stream| size(stream)).sum();
        let limit = limit(before);
        if before <= limit {
            self.counters.bytes.store(before, SeqCst);
            return false;
        }
        self.shrink_ended(&streams, before - limit, limit / 2, reason);
        let mut pods = HashMap::<&str, (u64, Vec<&Stream>)>::new();
        for stream in &streams {
            let (bytes, streams) = pods.entry(&stream.metadata.uid).or_default();
            *bytes += size(stream);
            streams.push(stream);
        }
        let mut total: u64 = pods.values().map(|(bytes, _)| bytes).sum();
        let mut largest: BinaryHeap<_> = pods.iter().map(|(uid, (bytes, _))| (*bytes, *uid)).collect();
        while total > limit
            && let Some((bytes, uid)) = largest.pop()
        {
            let stored = pods[uid].1.iter().filter_map(|stream| Some((oldest(stream)?, stream)));
            if let Some((_, stream)) = stored.min_by_key(|(time, _)| *time) {
                let freed = self.delete_oldest(stream, reason);
                total = total.saturating_sub(freed);
                largest.push((bytes.saturating_sub(freed), uid));
            }
        }
        self.counters.bytes.store(total, SeqCst);
        self.counters.losses.save();
        total < before
    }

    /// Applies the limits on age and on streams, and removes closed streams that have no lines left.
    pub(super) fn expire(&self) {
        let _deleting = self.deleting.lock();
        let expired = self.settings.expired();
        self.counters.losses.expire(expired);
        let mut closed = HashMap::<String, Vec<Arc<Stream>>>::new();
        for stream in self.streams() {
            while oldest(&stream).is_some_and(|time| time < expired) {
                self.delete_oldest(&stream, Reason::Expired);
            }
            if stream.is_closed() {
                stream.flush(&self.counters);
                match oldest(&stream) {
                    Some(_) => closed.entry(stream.metadata.namespace.clone()).or_default().push(stream),
                    None => self.remove(&stream, Reason::DiskPressure),
                }
            }
        }
        let count = self.index.lock().by_id.len();
        if count > STREAMS_MAX {
            closed.values_mut().for_each(|streams| streams.sort_by_cached_key(|it| Reverse(oldest(it))));
        }
        for _ in STREAMS_MAX..count {
            if let Some(stream) = closed.values_mut().max_by_key(|streams| streams.len()).and_then(Vec::pop) {
                self.remove(&stream, Reason::BufferFull);
            }
        }
    }

    fn remove(&self, stream: &Arc<Stream>, reason: Reason) {
        while self.delete_oldest(stream, reason) > 0 {}
        {
            let mut index = self.index.lock();
            // It may have been repaired meanwhile.
            if !index.by_id.get(&stream.id).is_some_and(|current| Arc::ptr_eq(current, stream)) {
                return;
            }
            index.by_id.remove(&stream.id);
        }
        self.ledgers().iter().for_each(|ledger| ledger.forget(stream));
        let directory = self.stream_directory(&stream.id);
        if let Err(error) = files::if_present(std::fs::remove_dir_all(&directory)) {
            tracing::warn!(path = %directory.display(), %error, "cannot delete retained logs");
        }
    }
}
