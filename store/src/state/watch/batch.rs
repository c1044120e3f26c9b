//! Events on their way to watchers: matched once for all watchers of a range, encoded once for all watchers.
//!
//! A [`Cell`] is one committed event, shared by every batch that has it. Its form with `prev_kv` is made on first demand,
//! once, by whoever sends it first; apply never waits for that read.

use std::sync::{Arc, OnceLock};

use bytes::{BufMut, Bytes, BytesMut};
use fairlead_proto::encoded;
use tokio::sync::{Mutex, OnceCell};

use super::event::{Event, Kind, RevisionEvents};
use super::many::Many;
use super::source::{Source, SourceError};
use crate::base::simulated;

/// More events than this are not worked on in the runtime, where that would delay heartbeats.
pub(crate) const INLINE_EVENTS_MAX: usize = 4096;

/// Copying a larger event into a shared buffer would cost more memory than it saves time.
const PACKED_BYTES_MAX: usize = 256;

/// One committed event.
#[derive(Debug)]
pub(super) struct Cell {
    pub(super) event: Event,
    with_previous: OnceLock<Result<Bytes, SourceError>>,
}

impl Cell {
    /// The encoded event with `prev_kv`, or without where there was no value before or it is compacted away. May block.
    fn with_previous(&self, revision: i64, source: &dyn Source) -> Result<Bytes, SourceError> {
        // A compaction that is still running may not have removed it yet, and it may have been read before.
        if revision <= source.compact_revision() {
            return Ok(self.event.encoded.clone());
        }
        self.with_previous.get_or_init(|| splice_previous(&self.event, source)).clone()
    }
}

fn splice_previous(event: &Event, source: &dyn Source) -> Result<Bytes, SourceError> {
    /// Field 3, length-delimited: `mvccpb.Event.prev_kv`.
    const PREV_KV: u8 = 3 << 3 | 2;
    let created = matches!(event.kind, Kind::Put { created: true });
    let Some(previous) = event.previous.filter(|_| !created) else { return Ok(event.encoded.clone()) };
    let Some(kv) = source.previous(&event.key, previous)? else { return Ok(event.encoded.clone()) };
    let mut whole = BytesMut::with_capacity(event.encoded.len() + kv.len() + 11);
    whole.put_slice(&event.encoded);
    whole.put_u8(PREV_KV);
    prost::encoding::encode_varint(kv.len() as u64, &mut whole);
    whole.put_slice(&kv);
    Ok(whole.freeze())
}

/// A revision's events, shared.
#[derive(Clone, Debug)]
pub(super) struct Recorded {
    pub(super) revision: i64,
    pub(super) cells: Arc<Many<Arc<Cell>>>,
    pub(super) bytes: usize,
}

impl From<RevisionEvents> for Recorded {
    fn from(from: RevisionEvents) -> Self {
        let bytes = from.events.iter().map(|event| event.encoded.len()).sum();
        let cell = |event| Arc::new(Cell { event, with_previous: OnceLock::new() });
        Recorded { revision: from.revision, cells: Arc::new(Many(from.events.into_iter().map(cell).collect())), bytes }
    }
}

/// Events of whole revisions that one range and filter let through, in order. Never empty once built.
#[derive(Debug, Default)]
pub(super) struct Batch {
    cells: Many<(i64, Arc<Cell>)>,
    /// Bytes of the encoded events, without `prev_kv`.
    pub(super) bytes: usize,
    /// Set once every cell has its form with `prev_kv`.
    previous_read: OnceCell<()>,
    /// Its watchers take turns with a large one, so that their responses do not occupy the runtime all at once.
    turn: Mutex<()>,
}

impl Batch {
    /// Adds the next event.
    pub(super) fn push(&mut self, revision: i64, cell: &Arc<Cell>) {
        debug_assert!(self.cells.last().is_none_or(|(last, _)| *last <= revision), "in revision order");
        self.bytes += cell.event.encoded.len();
        self.cells.push((revision, Arc::clone(cell)));
    }

    /// Where the events from `revision` on begin; `None` where there are none.
    pub(super) fn position(&self, revision: i64) -> Option<usize> {
        let position = self.cells.partition_point(|(own, _)| *own < revision);
        (position < self.cells.len()).then_some(position)
    }

    /// Whether it has no event.
    pub(super) fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    /// Makes the form with `prev_kv` of every event. Blocks.
    pub(super) fn read_previous(&self, source: &dyn Source) -> Result<(), SourceError> {
        self.cells.iter().try_for_each(|(revision, cell)| cell.with_previous(*revision, source).map(drop))
    }

    fn encoded(&self, from: usize) -> Vec<encoded::Event> {
        self.cells[from..].iter().map(|(_, cell)| encoded::Event(cell.event.encoded.clone())).collect()
    }

    /// With `prev_kv`, read off the runtime unless it has been read already.
    async fn encoded_with_previous(
        self: &Arc<Self>,
        from: usize,
        source: &Arc<dyn Source>,
    ) -> Result<Vec<encoded::Event>, SourceError> {
        let read = || async {
            if self.cells.iter().all(|(_, cell)| cell.with_previous.get().is_some()) {
                return Ok(());
            }
            let (batch, source) = (Arc::clone(self), Arc::clone(source));
            let read = simulated::blocking(move || batch.read_previous(&*source)).await;
            read.unwrap_or_else(|error| Err(SourceError::Failed(format!("reading previous values: {error}"))))
        };
        self.previous_read.get_or_try_init(read).await?;
        self.with_previous(from, &**source)
    }

    /// Blocks, unless the previous values have been read.
    fn with_previous(&self, from: usize, source: &dyn Source) -> Result<Vec<encoded::Event>, SourceError> {
        let whole = |(revision, cell): &(i64, Arc<Cell>)| cell.with_previous(*revision, source).map(encoded::Event);
        self.cells[from..].iter().map(whole).collect()
    }
}

/// Moves the small events into one buffer. The runtime encodes and drops them, and would otherwise miss the cache for each.
fn packed(mut events: Vec<encoded::Event>) -> Vec<encoded::Event> {
    let is_small = |event: &encoded::Event| event.0.len() <= PACKED_BYTES_MAX;
    let bytes = events.iter().filter(|event| is_small(event)).map(|event| event.0.len()).sum();
    let mut buffer = BytesMut::with_capacity(bytes);
    for event in events.iter_mut().filter(|event| is_small(event)) {
        buffer.put_slice(&event.0);
        event.0 = buffer.split().freeze();
    }
    events
}

/// What identifies a watcher in this process; never used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct WatcherId(pub(super) u64);

/// A batch for one watcher.
#[derive(Clone, Debug)]
pub struct Delivery {
    pub(super) watch_id: i64,
    pub(super) revision: i64,
    pub(super) batch: Arc<Batch>,
    pub(super) from: usize,
    pub(super) previous: bool,
    pub(super) fragment: bool,
}

impl Delivery {
    /// The watcher's id on its stream.
    #[must_use]
    pub fn watch_id(&self) -> i64 {
        self.watch_id
    }

    /// Every matching event up to this revision is in this delivery or in an earlier one.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Whether the client agreed to have it cut into several responses.
    #[must_use]
    pub(crate) fn fragment(&self) -> bool {
        self.fragment
    }

    /// Its events in wire form, with `prev_kv` where the watcher wants it. Reads off the runtime where it must.
    ///
    /// # Errors
    /// [`SourceError::Failed`].
    pub async fn events(&self, source: &Arc<dyn Source>) -> Result<Vec<encoded::Event>, SourceError> {
        if self.batch.cells.len() - self.from > INLINE_EVENTS_MAX {
            let _turn = self.batch.turn.lock().await;
            let (Delivery { batch, from, previous, .. }, source) = (self.clone(), Arc::clone(source));
            let encode = move || {
                let events = if previous { batch.with_previous(from, &*source)? } else { batch.encoded(from) };
                Ok(packed(events))
            };
            simulated::blocking(encode)
                .await
                .map_err(|error| SourceError::Failed(format!("encoding events: {error}")))?
        } else if self.previous {
            self.batch.encoded_with_previous(self.from, source).await
        } else {
            Ok(self.batch.encoded(self.from))
        }
    }
}

/// What waits for a stream.
#[derive(Clone, Debug)]
pub enum Output {
    /// Events of one watcher.
    Events(Delivery),
    /// Everything up to `revision` that concerns the watcher (or, with id -1, every watcher of the stream) was sent before.
    Progress {
        /// -1 where the client asked for the whole stream.
        watch_id: i64,
        /// That revision.
        revision: i64,
    },
    /// The watcher has ended: what it should get next has been compacted away.
    Compacted {
        /// The watcher's id on its stream.
        watch_id: i64,
        /// The compact revision.
        compact_revision: i64,
    },
}

/// Whose an output is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum To {
    /// A watcher's.
    Watcher(WatcherId),
    /// That of all watchers of the stream, which had made `creations` until then.
    Stream { creations: u64 },
}

/// An output and whose it is.
#[derive(Clone, Debug)]
pub(super) struct Addressed {
    pub(super) to: To,
    pub(super) output: Output,
}

impl Addressed {
    /// What it counts against a stream's bound.
    pub(super) fn bytes(&self) -> usize {
        match &self.output {
            Output::Events(delivery) => delivery.batch.bytes,
            Output::Progress { .. } | Output::Compacted { .. } => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_proto::etcd::mvccpb;
    use prost::Message as _;

    use super::*;
    use crate::state::watch::fake::Fake;

    #[test]
    fn packing_keeps_the_events_and_copies_only_small_ones() {
        let events = [(1, 3), (2, PACKED_BYTES_MAX + 1), (3, 5)].map(|(byte, length)| Bytes::from(vec![byte; length]));
        let packed: Vec<_> = packed(events.clone().map(encoded::Event).into()).into_iter().map(|it| it.0).collect();
        assert_eq!(packed, events);
        assert_eq!([packed[1].as_ptr(), packed[2].as_ptr()], [events[1].as_ptr(), packed[0].as_ptr_range().end]);
    }

    #[test]
    fn an_event_at_the_compact_revision_has_no_previous_value_although_that_is_still_stored() {
        let source = Fake::default();
        let [_, at, after] = ["a", "b", "c"].map(|value| source.put("k", value));
        let [at, after] = [at, after].map(Recorded::from);
        let previous = |made: &Recorded| {
            let encoded = made.cells[0].with_previous(made.revision, &source).unwrap();
            mvccpb::Event::decode(encoded).unwrap().prev_kv.map(|kv| kv.value)
        };
        assert_eq!(previous(&at), Some("a".into()));
        source.compact(at.revision);
        assert_eq!([&at, &after].map(previous), [None, Some("b".into())]);
    }
}
