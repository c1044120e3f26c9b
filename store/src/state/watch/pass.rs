//! One read of history for many watchers that catch up.
//!
//! Planned under the hub's lock, read without it on a thread that may block, and handed back under the lock. Watchers of
//! the same range and filters share a batch. A watcher's first pass searches its keys for changes; if that fails, it reads history.

use std::collections::HashMap;
use std::sync::Arc;

use super::batch::{Batch, Recorded, WatcherId};
use super::config::Config;
use super::index::Index;
use super::range::{Filters, KeyRange};
use super::source::{Source, SourceError};
use super::watcher::Watcher;

/// A watcher that is fewer revisions behind only reads history.
const SEARCH_BEHIND_MIN: usize = 16;
/// A search may look at so many keys, however little its watcher is behind.
const SEARCH_KEYS_MIN: usize = 256;
/// The keys that all searches of a pass may look at, and the events that they may find. Other watchers wait meanwhile.
const SEARCH_KEYS_MAX: usize = 1 << 18;
const SEARCH_BYTES_MAX: usize = 16 << 20;

/// What to read, and for whom.
#[derive(Debug)]
pub(super) struct Pass {
    from: i64,
    revisions_max: usize,
    bytes_max: usize,
    wants: HashMap<(KeyRange, Filters), Want>,
}

#[derive(Debug, Default)]
struct Want {
    watchers: Vec<(WatcherId, i64)>,
    previous: bool,
    may_search: bool,
    /// Set if a search has found all its events up to this revision.
    through: Option<i64>,
    batch: Batch,
}

/// What was read.
#[derive(Debug)]
pub(super) enum Read {
    /// Events from the pass's start on.
    Events {
        /// Watchers that have got further.
        found: Vec<Found>,
    },
    /// Its start has been compacted away.
    Compacted { compact_revision: i64 },
}

/// What was read for one watcher.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) id: WatcherId,
    /// What it needed next when the pass was planned.
    pub(super) next: i64,
    /// The batch has all its events up to this revision.
    pub(super) through: i64,
    /// Whether a search has found them, and not a read of all history.
    pub(super) was_searched: bool,
    /// `None`: nothing of it concerns the watcher.
    pub(super) batch: Option<Arc<Batch>>,
}

impl Pass {
    /// A read from `from` on.
    pub(super) fn new(from: i64, config: &Config) -> Pass {
        let (revisions_max, bytes_max) = (config.catchup_revisions_max, config.batch_bytes_max);
        Pass { from, revisions_max, bytes_max, wants: HashMap::new() }
    }

    /// Includes a watcher whose next revision is not below the pass's start.
    pub(super) fn add(&mut self, watcher: &Watcher) {
        let spec = &watcher.spec;
        let want = self.wants.entry((spec.range.clone(), spec.filters)).or_default();
        want.watchers.push((watcher.id, watcher.next));
        want.may_search |= !watcher.has_been_read_for;
        want.previous |= spec.previous;
    }

    /// Reads. Blocks.
    pub(super) fn read(mut self, source: &dyn Source) -> Result<Read, SourceError> {
        fail::fail_point!("beforeSyncWatchers");
        // Taken first: whatever is committed later is not claimed to have been read.
        let committed = source.revision();
        let searching = self.wants.values().filter(|want| want.may_search).count();
        let behind = usize::try_from(committed - self.from).unwrap_or(0);
        if searching > 0 && behind >= SEARCH_BEHIND_MIN {
            // A key costs about as much as a revision with one small change.
            let keys_max = behind.max(SEARCH_KEYS_MIN).min(SEARCH_KEYS_MAX / searching);
            let bytes_max = self.bytes_max.min(SEARCH_BYTES_MAX / searching);
            for (wanted, want) in self.wants.iter_mut().filter(|(_, want)| want.may_search) {
                if let Some((through, revisions)) = source.search(&wanted.0, self.from, keys_max, bytes_max)? {
                    revisions.into_iter().for_each(|events| want.take(wanted, &events.into()));
                    want.through = Some(through);
                }
            }
        }
        let mut scanned_through = committed;
        if self.wants.values().any(|want| want.through.is_none()) {
            let revisions = match source.events(self.from, self.revisions_max, self.bytes_max) {
                Ok(revisions) => revisions,
                Err(SourceError::Compacted) => {
                    // Above the start, whatever the order in which the source publishes the two.
                    let compact_revision = source.compact_revision().max(self.from + 1);
                    return Ok(Read::Compacted { compact_revision });
                }
                Err(error) => return Err(error),
            };
            scanned_through = revisions.last().map_or(committed, |last| last.revision);
            self.distribute(revisions.into_iter().map(Recorded::from));
        }
        let mut found = Vec::new();
        for want in self.wants.into_values() {
            if want.previous {
                want.batch.read_previous(source)?;
            }
            let (through, was_searched) = (want.through.unwrap_or(scanned_through), want.through.is_some());
            let batch = Some(Arc::new(want.batch)).filter(|batch| !batch.is_empty());
            let further = want.watchers.into_iter().filter(|(_, next)| *next <= through);
            found.extend(further.map(|(id, next)| Found { id, next, through, was_searched, batch: batch.clone() }));
        }
        // By id, not by hash, so that a seed replays.
        found.sort_unstable_by_key(|found| found.id);
        Ok(Read::Events { found })
    }

    /// Gives each event to the wants that no search has served.
    fn distribute(&mut self, revisions: impl Iterator<Item = Recorded>) {
        let (mut index, mut batches) = (Index::default(), HashMap::new());
        for ((range, filters), want) in self.wants.iter_mut().filter(|(_, want)| want.through.is_none()) {
            let (first, _) = want.watchers[0];
            index.insert(range, *filters, first);
            batches.insert(first, &mut want.batch);
        }
        for recorded in revisions {
            for cell in recorded.cells.iter() {
                index.matching(&cell.event, |class| {
                    let batch = class.watchers.first().and_then(|first| batches.get_mut(first));
                    batch.expect("each class is one want").push(recorded.revision, cell);
                });
            }
        }
    }
}

impl Want {
    fn take(&mut self, (range, filters): &(KeyRange, Filters), recorded: &Recorded) {
        for cell in recorded.cells.iter().filter(|c| range.has(&c.event.key) && filters.pass(&c.event)) {
            self.batch.push(recorded.revision, cell);
        }
    }
}
