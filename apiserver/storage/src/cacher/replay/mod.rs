//! One replay of the store's history for all watchers that are behind the cache.
//!
//! ```text
//! store ─▶ at most two readers ─▶ segments ◀── watchers, each at its own pace
//!                 ▲                                │ no segment at its position
//!                 └──────────── waits there ◀──────┘
//! ```
//! One reader starts at the oldest waiting watcher, and serves all that it passes. The other starts at the newest, so that a
//! watcher which is a little behind does not wait for a long history. Readers never wait for a watcher, and watchers hold no
//! segment in memory: one whose segment has been dropped waits again.

mod reader;
mod segment;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, MutexGuard, Weak};
use std::time::Duration;

use fairlead_sync::Mutex;
use tokio::sync::watch;

pub(super) use segment::Batch;
use segment::Segments;

use super::shared::Shared;
use crate::storage::restore::Restore;
use crate::storage::{Error, Revision, Scope, WatchOptions};

/// Bytes of the segments of a whole resource's replay. That of a namespace or an object keeps a quarter.
const BYTES_MAX: usize = 64 << 20;
/// A replay lives at least this long: after a restart, clients return one after another.
const LIFE_MIN: Duration = Duration::from_secs(30);

/// The replays of one cache, by scope.
#[derive(Debug, Default)]
pub(super) struct Replays(Mutex<HashMap<Box<str>, Weak<Replay>>>);

impl Replays {
    fn lock(&self) -> MutexGuard<'_, HashMap<Box<str>, Weak<Replay>>> {
        self.0.lock()
    }

    /// The replay for a watcher. The first few scopes get their own, which reads less; the others share the whole resource's.
    pub(super) fn of(&self, shared: &Arc<Shared>, scope: &Scope, restore: Restore) -> Arc<Replay> {
        let (mut replays, everything) = (self.lock(), shared.collection().everything());
        replays.retain(|_, replay| replay.upgrade().is_some_and(|replay| replay.restore == restore));
        let has_own = replays.contains_key(scope.as_str()) || replays.len() < shared.config().catch_up_watches_max;
        let scope = if has_own { scope } else { &everything };
        if let Some(replay) = replays.get(scope.as_str()).and_then(Weak::upgrade) {
            return replay;
        }
        let replay = Arc::new(Replay {
            shared: Arc::clone(shared),
            scope: scope.clone(),
            restore,
            bytes_max: if scope.as_str() == everything.as_str() { BYTES_MAX } else { BYTES_MAX / 4 },
            state: Mutex::default(),
        });
        replays.insert(scope.as_str().into(), Arc::downgrade(&replay));
        let kept = Arc::clone(&replay);
        fairlead_task::spawn(async move { tokio::time::timeout(LIFE_MIN, kept.shared.ready().stopped()).await.ok() });
        replay
    }

    /// Has all waiting watchers look again, because the cache has loaded or stopped.
    pub(super) fn wake(&self) {
        self.lock().values().filter_map(Weak::upgrade).for_each(|replay| replay.state.lock().waiting.clear());
    }
}

#[derive(Debug)]
pub(super) struct Replay {
    shared: Arc<Shared>,
    scope: Scope,
    /// The latest restore when it began; a later one ends it.
    restore: Restore,
    bytes_max: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    segments: Segments,
    /// Watchers by position. Dropping the sender wakes them.
    waiting: BTreeMap<Revision, watch::Sender<Option<Error>>>,
    /// The positions of the running readers.
    readers: [Option<Revision>; 2],
    /// The store has compacted what follows any position up to this one.
    lost: Option<(Revision, Error)>,
}

impl State {
    /// The oldest waiting position, if no reader will pass it.
    fn unserved(&mut self) -> Option<Revision> {
        self.waiting.retain(|_, watchers| !watchers.is_closed());
        let oldest = *self.waiting.keys().next()?;
        self.readers.iter().flatten().all(|reader| oldest < *reader).then_some(oldest)
    }
}

impl Replay {
    /// The next changes after `position`. `None` after a wait: the caller tries the cache, and then asks again.
    ///
    /// # Cancel safety
    /// Nothing is lost.
    pub(super) async fn read(
        self: &Arc<Self>,
        position: Revision,
        options: &WatchOptions,
    ) -> Result<Option<Batch>, Error> {
        let mut woken = {
            let mut state = self.state.lock();
            if let Some(batch) = state.segments.read(position, options) {
                return Ok(Some(batch));
            }
            if let Some((_, error)) = state.lost.as_ref().filter(|(lost, _)| position <= *lost) {
                return Err(error.clone());
            }
            let woken = state.waiting.entry(position).or_default().subscribe();
            self.start_readers(&mut state);
            woken
        };
        // The cache may have loaded just before this watcher began to wait.
        if self.shared.covers(position) {
            return Ok(None);
        }
        woken.changed().await.ok();
        woken.borrow().clone().map_or(Ok(None), Err)
    }

    fn start_readers(self: &Arc<Self>, state: &mut State) {
        while let Some(slot) = state.readers.iter().position(Option::is_none) {
            let oldest = state.unserved();
            let newest = state.waiting.keys().next_back().filter(|newest| !state.readers.contains(&Some(**newest)));
            let Some(position) = oldest.or(newest.copied()) else { return };
            state.readers[slot] = Some(position);
            fairlead_task::spawn(reader::run(Arc::clone(self), slot, position));
        }
    }
}
