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
//! never sees this cache go back; 410 only for what the store has no more, or for narrow watchers (catch_up); memory bounded by
//! the state and by the history's bounds. Objects are decoded once per revision, their bytes shared.
//! Does not: cache writes, or answer before the first list.
//! Source: apiserver `storage/cacher`.

mod budget;
mod by_node;
mod catch_up;
mod consistency;
mod counts;
mod digest;
mod dispatch;
mod feed;
mod freshness;
mod history;
mod pages;
mod ready;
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

use catch_up::CatchUp;
use consistency::Source;
use ready::State;
use shared::Shared;

use crate::storage::backend::Latest;
use crate::storage::restore::expire_in_stream;
use crate::storage::{
    At, Backend, Codec, Collection, ContinueToken, Decoded, Direct, Error, Key, Known, List, ListOptions, Object, Read,
    Revision, Scope, Storage, Swapped, Telling, Unchanged, Watch, WatchFrom, WatchOptions, Write,
};

/// A cache's bounds.
#[derive(Clone, Debug)]
pub struct Config {
    /// Changes that are kept for those who come back. Default 10,000.
    pub history_events_max: usize,
    /// Bytes that these may take. Default 32 MiB.
    pub history_bytes_max: usize,
    /// How many of the store's revisions a new cache looks back, so that those who watched another apiserver go on here without
    /// a list. Default 10,000.
    pub history_revisions_max: u64,
    /// Changes that may wait for one watcher. Default 1,000.
    pub watch_buffer_events_max: usize,
    /// Watchers from before the history that are served by watches of the store at a time; as many as come where the store's
    /// progress cannot be trusted. Default 16.
    pub catch_up_watches_max: usize,
    /// How long a read may wait for a revision. Default 3 s, as upstream.
    pub fresh_within: Duration,
    /// How long a request may wait for the first list, or for its turn to catch up. Default 3 s.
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
        Cacher::over(Direct::new(backend, codec), collection, config)
    }

    /// Like [`Cacher::new`], on top of uncached storage.
    #[doc(hidden)]
    pub fn over(direct: Direct, collection: Collection, config: Config) -> (Self, Feed) {
        let shared = Arc::new(Shared::new(direct, collection, config));
        (Cacher { shared: Arc::clone(&shared) }, Feed::new(shared))
    }

    /// Whether the first list is there: what readiness checks ask.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.shared.ready().is_ready() && !self.shared.is_stale()
    }

    /// What it holds.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let cache = self.shared.cache();
        let (watchers, closed) = {
            let outlets = self.shared.outlets();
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
        let cache = self.shared.cache();
        Digest::of(cache.revision(), cache.keys())
    }

    /// Returns when the cache can answer.
    async fn ready(&self) -> Result<(), Error> {
        match self.shared.ready().within(self.shared.config().ready_within).await {
            State::Ready if !self.shared.is_stale() || self.reloads_in_time().await => Ok(()),
            State::Ready | State::Pending => {
                Err(Error::NotReady { prefix: Arc::clone(self.shared.collection().prefix()) })
            }
            State::Stopped => Err(Error::Ended),
        }
    }

    /// Waits for the list that follows a restore of the store; returns whether it has come.
    async fn reloads_in_time(&self) -> bool {
        let mut listed_after = self.shared.listed_after().subscribe();
        let reloaded = listed_after.wait_for(|restore| *restore == self.shared.restores().latest());
        tokio::time::timeout(self.shared.config().ready_within, reloaded).await.is_ok()
    }

    /// The store's revision, for a consistent read from the cache. Reading it may show that the cache has to reload first.
    async fn store_revision(&self) -> Result<Revision, Error> {
        let revision = self.shared.direct().revision().await?;
        self.ready().await?;
        Ok(revision)
    }

    /// Rejects a client's revision that a restored store has not reached; otherwise the client would wait for it.
    async fn check_reached(&self, revision: Revision) -> Result<(), Error> {
        self.shared.restores().check_reached(self.shared.backend(), revision, self.shared.freshness().cached()).await
    }

    /// Returns when the cache is as new as this.
    async fn reaches(&self, requested: Revision) -> Result<(), Error> {
        let freshness = self.shared.freshness();
        if freshness.within(requested, self.shared.config().fresh_within).await {
            return Ok(());
        }
        Err(Error::TooLargeRevision { requested, current: freshness.cached() })
    }

    /// The object as the store has it. Mostly that is what lies here: then the store has only to say how new the answer must be.
    async fn get_live(&self, key: &Key) -> Result<Read, Error> {
        let Latest { changed, revision } = self.shared.direct().backend().latest(key).await?;
        let Some(changed) = changed else { return Ok(Read { object: None, revision, is_live: true }) };
        let is_stale = self.shared.is_stale();
        let (object, cached) = {
            let cache = self.shared.cache();
            (cache.get(key).cloned(), cache.revision())
        };
        match object {
            Some(Ok(object)) if object.revision == changed && !is_stale => {
                Ok(Read { object: Some(object), revision: cached.max(revision), is_live: true })
            }
            _ => self.shared.direct().get(key, At::MostRecent).await,
        }
    }

    /// A later page of a list, if the cache still knows what there was.
    fn later_page(&self, options: &ListOptions) -> Result<Option<List>, Error> {
        let Some(token) = options.continue_token.as_ref().filter(|_| !self.shared.is_stale()) else { return Ok(None) };
        let token = ContinueToken::decode(token, &options.scope)?;
        let range = self.shared.cache().later_page(options, &token);
        range.map(|range| range.into_list(options, self.shared.counts())).transpose()
    }

    async fn open_watch(&self, options: WatchOptions) -> Result<Box<dyn Watch>, Error> {
        let restore = self.shared.restores().latest();
        self.ready().await?;
        match options.from {
            WatchFrom::After(after) if !options.initial_events => {
                let cached = self.shared.freshness().cached();
                self.shared.restores().check_resumable(self.shared.backend(), after, cached).await?;
                catch_up::wait_for_history(&self.shared, &options, after).await;
                match self.shared.join(after, &options, restore)? {
                    Some(watch) => Ok(Box::new(watch)),
                    None => Ok(Box::new(CatchUp::new(Arc::clone(&self.shared), options, after, restore))),
                }
            }
            WatchFrom::After(_) | WatchFrom::Any | WatchFrom::MostRecent => self.watch_state(options).await,
        }
    }

    /// A watch that begins with the state.
    async fn watch_state(&self, options: WatchOptions) -> Result<Box<dyn Watch>, Error> {
        let required = match options.from {
            WatchFrom::Any => Revision::ZERO,
            WatchFrom::After(revision) => self.check_reached(revision).await.map(|()| revision)?,
            WatchFrom::MostRecent => self.store_revision().await?,
        };
        if !self.shared.is_progress_trusted() && self.shared.freshness().cached() < required {
            // The cache might learn only much later that it is new enough.
            return self.shared.direct().watch(options).await;
        }
        if !options.initial_events {
            self.reaches(required).await?;
            return Ok(Box::new(self.shared.join_with_state(&options, None)));
        }
        Ok(Box::new(self.shared.join_with_state(&options, Some(required))))
    }
}

#[async_trait]
impl Storage for Cacher {
    async fn get(&self, key: &Key, at: At) -> Result<Read, Error> {
        let direct = self.shared.direct();
        if consistency::is_for_the_store(at, false) {
            return direct.get(key, at).await;
        }
        self.ready().await?;
        match consistency::for_get(at, self.shared.freshness().cached(), self.shared.is_progress_trusted()) {
            Source::Store if at == At::MostRecent => return self.get_live(key).await,
            Source::Store => return direct.get(key, at).await,
            Source::Cache => {}
            Source::CacheFrom(revision) => self.reaches(revision).await?,
            Source::CacheUpToDate => self.reaches(self.store_revision().await?).await?,
        }
        let cache = self.shared.cache();
        let object = cache.get(key).cloned().transpose().map_err(Error::Undecodable)?;
        Ok(Read { object, revision: cache.revision(), is_live: false })
    }

    async fn list(&self, options: &ListOptions) -> Result<List, Error> {
        let direct = self.shared.direct();
        if let Some(list) = self.later_page(options)? {
            return Ok(list);
        }
        if consistency::is_for_the_store(options.at, options.continue_token.is_some()) {
            return direct.list(options).await;
        }
        self.ready().await?;
        match consistency::for_list(options.at, self.shared.freshness().cached(), self.shared.is_progress_trusted()) {
            Source::Store => return direct.list(options).await,
            Source::Cache => {}
            Source::CacheFrom(revision) => {
                self.check_reached(revision).await?;
                self.reaches(revision).await?;
            }
            Source::CacheUpToDate => {
                let now = self.store_revision().await?;
                if self.reaches(now).await.is_err() {
                    self.shared.counts().behind.add(1);
                    tracing::warn!(%now, "watch cache is behind the store; reading from the store instead");
                    return direct.list(options).await;
                }
                self.shared.counts().consistent.add(1);
            }
        }
        let range = self.shared.cache().page(options);
        range.into_list(options, self.shared.counts())
    }

    async fn count(&self, scope: &Scope) -> Result<usize, Error> {
        self.shared.direct().count(scope).await
    }

    async fn swap(&self, key: &Key, expected: Option<Revision>, write: Write) -> Result<Swapped<Decoded>, Error> {
        self.shared.direct().swap(key, expected, write).await
    }

    async fn swap_while(
        &self,
        other: &Unchanged,
        key: &Key,
        expected: Option<Revision>,
        write: Write,
    ) -> Result<Option<Swapped<Decoded>>, Error> {
        self.shared.direct().swap_while(other, key, expected, write).await
    }

    async fn watch(&self, options: WatchOptions) -> Result<Box<dyn Watch>, Error> {
        expire_in_stream(self.open_watch(options).await)
    }

    async fn revision(&self) -> Result<Revision, Error> {
        self.shared.direct().revision().await
    }

    async fn compact(&self, revision: Revision) -> Result<(), Error> {
        self.shared.direct().compact(revision).await?;
        self.shared.cache_mut().give_up_before(revision);
        Ok(())
    }

    fn codec(&self) -> &dyn Codec {
        self.shared.direct().codec()
    }

    fn foretell(&self, key: &Key, value: &Bytes, known: Known) -> Option<Telling> {
        // What comes back sealed is not known by its bytes.
        self.codec().seal().is_none().then(|| self.shared.foretold().tell(key, value, known))
    }

    fn written(&self, key: &Key, value: Bytes, revision: Revision) -> Result<Arc<Object>, Error> {
        if self.shared.is_stale() {
            return self.shared.direct().written(key, value, revision);
        }
        let (come, has_come) = {
            let cache = self.shared.cache();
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
mod stall_test;
