//! The task that reads one stream of the store into a replay's segments.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use fairlead_stall::Stall;
use tokio::time::{Instant, timeout_at};

use super::Replay;
use crate::recover;
use crate::storage::backend::{BackendWatch, RawChange, Update};
use crate::storage::outage::{cut_off, without_stream};
use crate::storage::{Change, Decoded, Error, Key, Object, Record, Revision, decode};

/// Each segment wakes all watchers, so the more there are, the longer its first change waits for others.
const GATHER_PER_WATCHER: Duration = Duration::from_micros(100);
const GATHER_MIN: Duration = Duration::from_millis(20);
/// How often a silent store is asked for its progress: etcd drops the request while it still sends past events.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// After this long without progress, a reader makes way for an older watcher.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// Keys whose last state a reader remembers.
const RECENT_MAX: usize = 10_000;

pub(super) async fn run(replay: Arc<Replay>, slot: usize, position: Revision) {
    let shared = &replay.shared;
    let mut reader = Reader { replay: &replay, slot, position, unasked: 0, recent: HashMap::new() };
    let stream = Stall::default();
    let result = tokio::select! {
        biased;
        () = shared.ready().stopped() => Some(Err(Error::Ended)),
        () = shared.restores().after(replay.restore) => Some(Err(shared.restores().expired(position))),
        result = recover::catching(reader.read(stream.clone())) => result,
        () = cut_off(shared.backend()) => Some(Err(Error::Ended)),
        () = without_stream(&stream) => Some(Err(Error::Ended)),
    };
    let error = result.unwrap_or_else(|| Err(Error::unavailable("reading the store's watch panicked"))).err();
    let mut state = replay.state.lock();
    state.readers[slot] = None;
    if let Some(watchers) = state.waiting.remove(&reader.position) {
        watchers.send_replace(error.clone());
    }
    if let Some(error @ Error::Expired { compacted, .. }) = error {
        // A watch can still begin with the changes of the compacted revision itself.
        let lost = compacted.map_or(Revision::ZERO, |compacted| compacted.back(2)).max(reader.position);
        state.waiting.retain(|position, _| *position > lost);
        state.lost = state.lost.take().filter(|(known, _)| *known > lost).or(Some((lost, error)));
    }
    replay.start_readers(&mut state);
}

struct Reader<'r> {
    replay: &'r Arc<Replay>,
    slot: usize,
    /// Everything up to this revision is in a segment.
    position: Revision,
    /// Bytes that were read since a watcher last waited for any.
    unasked: usize,
    /// Lets a change share its previous state with the change before.
    recent: HashMap<Key, Weak<Object>>,
}

/// Changes that are not yet in a segment.
#[derive(Default)]
struct Gathered {
    changes: Vec<Arc<Change>>,
    bytes: usize,
    upto: Revision,
}

impl Reader<'_> {
    /// Reads until the cache or another segment takes over, or no watcher follows.
    async fn read(&mut self, stream: Stall) -> Result<(), Error> {
        let mut watch = self.replay.shared.backend().watch(&self.replay.scope, self.position.next());
        watch.report_to(stream);
        self.request_progress(&mut *watch).await?;
        let (mut gathered, mut advanced) = (Gathered::default(), Instant::now());
        let mut due = Instant::now() + PROGRESS_INTERVAL;
        loop {
            match timeout_at(due, watch.next()).await {
                Ok(Ok(Update::Changes(raws))) => {
                    for revision in raws.chunk_by(|one, other| one.revision == other.revision) {
                        self.gather(&mut gathered, revision)?;
                        if gathered.bytes >= self.replay.bytes_max / 8 {
                            if !self.publish(std::mem::take(&mut gathered)) {
                                return Ok(());
                            }
                            tokio::task::yield_now().await;
                        }
                    }
                    advanced = Instant::now();
                    let watchers = u32::try_from(Arc::strong_count(self.replay)).unwrap_or(u32::MAX);
                    due = due.min(advanced + GATHER_MIN + watchers * GATHER_PER_WATCHER);
                }
                Ok(Ok(Update::Progress(revision))) => {
                    if revision > self.position && self.replay.shared.is_progress_trusted() {
                        (gathered.upto, due) = (gathered.upto.max(revision), Instant::now());
                    }
                }
                Ok(Err(error)) => return Err(error),
                Err(_) => {
                    let has_changes = !gathered.changes.is_empty();
                    let is_silent = gathered.upto <= self.position;
                    if !is_silent && !self.publish(std::mem::take(&mut gathered)) {
                        return Ok(());
                    }
                    if is_silent && advanced.elapsed() >= PROGRESS_INTERVAL && !self.is_needed(advanced) {
                        return Ok(());
                    }
                    if is_silent || has_changes {
                        self.request_progress(&mut *watch).await?;
                    }
                    due = Instant::now() + PROGRESS_INTERVAL;
                }
            }
        }
    }

    /// Progress shows where a quiet past ends.
    async fn request_progress(&self, watch: &mut dyn BackendWatch) -> Result<(), Error> {
        if self.replay.shared.is_progress_trusted() { watch.request_progress().await } else { Ok(()) }
    }

    fn is_needed(&self, advanced: Instant) -> bool {
        let mut state = self.replay.state.lock();
        let is_in_the_way = state.unserved().is_some() && advanced.elapsed() >= SILENCE_MAX;
        !is_in_the_way && state.waiting.range(self.position..).next().is_some()
    }

    /// Decodes the changes of one revision.
    fn gather(&mut self, gathered: &mut Gathered, raws: &[RawChange]) -> Result<(), Error> {
        for raw in raws {
            if raw.previous.is_none() && !raw.created {
                return Err(Error::Expired {
                    requested: self.position,
                    compacted: Some(raw.revision),
                    continue_token: None,
                });
            }
            let previous = raw.previous.as_ref().map(|record| self.decode(record));
            let current = raw.value.clone().map(|value| Record { key: raw.key.clone(), revision: raw.revision, value });
            let change = Change::new(raw.key.clone(), raw.revision, current.map(|it| self.decode(&it)), previous);
            (gathered.bytes, gathered.upto) = (gathered.bytes + change.bytes(), raw.revision);
            gathered.changes.push(Arc::new(change));
        }
        Ok(())
    }

    fn decode(&mut self, record: &Record) -> Decoded {
        let known = self.recent.get(&record.key).and_then(Weak::upgrade);
        if let Some(known) = known.filter(|known| known.revision == record.revision) {
            return Ok(known);
        }
        if self.recent.len() >= RECENT_MAX {
            self.recent.clear();
        }
        let object = decode(&*self.replay.shared.codec(), record)?;
        self.recent.insert(record.key.clone(), Arc::downgrade(&object));
        Ok(object)
    }

    /// Adds a segment and wakes its watchers. Returns whether to read on.
    fn publish(&mut self, gathered: Gathered) -> bool {
        let mut state = self.replay.state.lock();
        if state.segments.covers(self.position) || self.replay.shared.restores().latest() != self.replay.restore {
            return false;
        }
        let start = self.position;
        self.position = state.segments.insert(start, gathered.upto, gathered.changes);
        state.readers[self.slot] = Some(self.position);
        let has_met_another = state.segments.covers(self.position);
        state.segments.shrink_to(self.replay.bytes_max);
        let woken = state.waiting.extract_if(start..self.position, |_, _| true).count();
        // The other reader will pass this one's watchers, so a newer watcher need not wait behind both.
        let makes_way = state.readers.iter().flatten().any(|other| *other < self.position)
            && state.waiting.range(self.position.next()..).any(|(_, watchers)| !watchers.is_closed());
        drop(state);
        self.unasked = if woken > 0 { 0 } else { self.unasked + gathered.bytes };
        !has_met_another
            && !makes_way
            && self.unasked < self.replay.bytes_max / 4
            && !self.replay.shared.covers(self.position)
    }
}
