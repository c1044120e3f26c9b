//! The cacher: one watch of the store per resource, however many read and watch it here.
//!
//! ```text
//!            ┌── feed: list once, watch ──▶ watch_cache: state + history at one revision
//!  store ◀───┤                                  │ lists and gets, once new enough (consistency, freshness)
//!            │                                  └─ dispatch ─▶ watcher ─▶ watcher ─▶ …
//!            └── exact lists, writes; what begins before the history: watchers (catch_up), later pages
//! ```
//!
//! Promises: what [`Storage`] does, proved by the same suite; one list per start, and no more while nothing is lost; a reader
//! never sees this cache go back; 410 only for what the store has no more; memory bounded by
//! the state and by the history's bounds. Objects are decoded once per revision, their bytes shared.
//! Does not: cache writes.
//! Source: apiserver `storage/cacher`.

mod budget;
mod by_node;
mod catch_up;
mod consistency;
mod counts;
mod currency;
mod digest;
mod dispatch;
mod feed;
mod freshness;
mod history;
mod latency;
mod load;
mod pages;
mod reads;
mod ready;
mod replay;
mod shared;
mod snapshots;
mod watch_cache;
mod watcher;
mod written;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

pub use counts::Done;
pub use digest::Digest;
pub use feed::Feed;

use shared::Shared;

use crate::storage::restore::expire_in_stream;
use crate::storage::{
    At, Backend, Codec, Collection, Decoded, Direct, Error, Key, Known, List, ListOptions, Object, Read, Revision,
    Scope, Storage, Swapped, Telling, Unchanged, Watch, WatchOptions, Write,
};

/// A cache's bounds.
#[derive(Clone, Debug)]
pub struct Config {
    /// Changes that are kept for those who come back. Default 10,000.
    pub history_events_max: usize,
    /// Bytes that these may take. Default 32 MiB.
    pub history_bytes_max: usize,
    /// Has no effect: what precedes the history is replayed from the store when a watcher needs it.
    pub history_revisions_max: u64,
    /// Changes that may wait for one watcher. Default 1,000.
    pub watch_buffer_events_max: usize,
    /// Namespaces and objects that may have a replay of their own; the others share that of the whole resource. Default 16.
    pub catch_up_watches_max: usize,
    /// How long a read may wait for a revision. Default 3 s, as upstream.
    pub fresh_within: Duration,
    /// How long a request may wait for the first list, if the store is not asked instead. Default 3 s.
    pub ready_within: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            history_events_max: 10_000,
            history_bytes_max: 32 << 20,
            history_revisions_max: 10_000,
            watch_buffer_events_max: 1_000,
            catch_up_watches_max: 16,
            fresh_within: Duration::from_secs(3),
            ready_within: Duration::from_secs(3),
        }
    }
}

/// What a cache holds, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stats {
    /// Its revision.
    pub revision: Revision,
    /// Objects in it.
    pub objects: usize,
    /// Bytes they take, about.
    pub object_bytes: usize,
    /// Changes in its history.
    pub history_events: usize,
    /// Changes that it may keep.
    pub history_events_max: usize,
    /// Bytes they keep alive at most: a state that is also current counts twice.
    pub history_bytes: usize,
    /// The first revision whose changes are all in it.
    pub history_from: Revision,
    /// Those who watch it, catching up aside.
    pub watchers: usize,
    /// How often it was listed from the store.
    pub lists: usize,
    /// What it has done since it began.
    pub done: Done,
}

/// A cache of one resource; cheap to clone. It answers while its [`Feed`] runs.
#[derive(Clone, Debug)]
pub struct Cacher {
    shared: Arc<Shared>,
}

impl Cacher {
    /// A cache of this collection, and the task that keeps it.
    #[must_use]
    pub fn new(
        backend: Arc<dyn Backend>,
        codec: Arc<dyn Codec>,
        collection: Collection,
        config: Config,
    ) -> (Self, Feed) {
        Cacher::over(Direct::new(backend, codec).of_collection(&collection), collection, config)
    }

    /// Like [`Cacher::new`], on top of uncached storage.
    pub fn over(direct: Direct, collection: Collection, config: Config) -> (Self, Feed) {
        let shared = Arc::new(Shared::new(direct, collection, config));
        (Cacher { shared: Arc::clone(&shared) }, Feed::new(shared))
    }

    /// Whether the first list is there: what readiness checks ask.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.shared.is_loaded()
    }

    /// The time since it was last known to have every acknowledged write, or since its start.
    #[must_use]
    pub fn staleness(&self) -> Duration {
        self.shared.currency().staleness()
    }

    /// For a planned stop: catches up with the store for at most `within`, then has every watcher send a bookmark. Its client
    /// can so resume elsewhere, even if the store has just been compacted.
    pub async fn send_last_bookmarks(&self, within: Duration) {
        let catching_up = async {
            let Ok(revision) = self.shared.direct().revision().await else { return };
            if self.shared.freshness().within(revision, within).await {
                self.shared.dispatched_from(revision).await;
            }
        };
        if self.shared.is_progress_trusted() && self.shared.outlets.lock().len() > 0 {
            tokio::time::timeout(within, catching_up).await.ok();
        }
        self.shared.outlets.lock().request_bookmarks();
    }

    /// What it holds.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let cache = self.shared.cache.read();
        let (watchers, closed) = {
            let outlets = self.shared.outlets.lock();
            (outlets.len(), outlets.closed())
        };
        Stats {
            revision: cache.revision(),
            objects: cache.len(),
            object_bytes: cache.bytes(),
            history_events: cache.history().len(),
            history_events_max: self.shared.config().history_events_max,
            history_bytes: cache.history().bytes(),
            history_from: cache.history().low(),
            watchers,
            lists: self.shared.lists(),
            done: self.shared.counts().done(closed),
        }
    }

    /// A digest of its state, to be compared with [`Digest::of_list`] of an exact list at the same revision.
    #[must_use]
    pub fn digest(&self) -> Digest {
        let cache = self.shared.cache.read();
        Digest::of(cache.revision(), cache.keys())
    }
}

#[async_trait]
impl Storage for Cacher {
    async fn get(&self, key: &Key, at: At) -> Result<Read, Error> {
        self.read_one(key, at).await
    }

    async fn list(&self, options: &ListOptions) -> Result<List, Error> {
        self.read_many(options).await
    }

    async fn count(&self, scope: &Scope) -> Result<usize, Error> {
        self.shared.direct().count(scope).await
    }

    async fn swap(&self, key: &Key, expected: Option<Revision>, write: Write) -> Result<Swapped<Decoded>, Error> {
        self.shared.direct().swap(key, expected, write).await
    }

    async fn swap_while(
        &self,
        others: &[Unchanged],
        key: &Key,
        expected: Option<Revision>,
        write: Write,
    ) -> Result<Option<Swapped<Decoded>>, Error> {
        self.shared.direct().swap_while(others, key, expected, write).await
    }

    async fn watch(&self, options: WatchOptions) -> Result<Box<dyn Watch>, Error> {
        expire_in_stream(self.open_watch(options).await)
    }

    async fn revision(&self) -> Result<Revision, Error> {
        self.shared.direct().revision().await
    }

    async fn compact(&self, revision: Revision) -> Result<(), Error> {
        self.shared.direct().compact(revision).await?;
        self.shared.cache.write().give_up_before(revision);
        Ok(())
    }

    fn is_stalled(&self) -> bool {
        self.shared.currency().is_stalled()
    }

    fn last_written(&self, key: &Key) -> Option<Arc<Object>> {
        self.shared
            .written()
            .get(key)
            .filter(|object| self.is_ready() && object.revision > self.shared.freshness().cached())
    }

    fn codec(&self) -> &dyn Codec {
        self.shared.direct().codec()
    }

    fn foretell(&self, key: &Key, value: &Bytes, known: Known) -> Option<Telling> {
        // What comes back sealed is not known by its bytes.
        self.codec().seal().is_none().then(|| self.shared.foretold().tell(key, value, known))
    }

    fn written(&self, key: &Key, value: Bytes, revision: Revision) -> Result<Arc<Object>, Error> {
        if !self.is_ready() {
            return self.shared.direct().written(key, value, revision);
        }
        let (come, has_come) = {
            let cache = self.shared.cache.read();
            (cache.get(key).and_then(|object| object.as_ref().ok()).cloned(), cache.revision() >= revision)
        };
        if let Some(object) = come.filter(|object| object.revision == revision) {
            return Ok(object);
        }
        let object = self.shared.direct().written(key, value.clone(), revision)?;
        self.shared.foretold().meet(&object, &value);
        // What seals it in the store may have changed since: then only its change tells by which key it lies there.
        if !has_come && self.codec().seal().is_none() {
            self.shared.written().expect(&object);
        }
        Ok(object)
    }
}

#[cfg(test)]
mod cacher_test;
#[cfg(test)]
mod outage_test;
#[cfg(test)]
mod slow_link_test;
#[cfg(test)]
mod stall_test;
