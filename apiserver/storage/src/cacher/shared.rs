//! What a cache's feed, its readers and its watchers share.
//!
//! Two locks, always taken in this order: the cache, then the outlets. A watcher joins under both, so that what it finds in the
//! cache and what is dispatched to it have no gap between them; what they have in common it skips by revision.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use fairlead_sync::{Mutex, RwLock};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::Instant;

use super::Config;
use super::counts::Counts;
use super::currency::Currency;
use super::dispatch::{End, Outlets, Queued};
use super::freshness::Freshness;
use super::ready::Ready;
use super::replay::Replays;
use super::snapshots::Snapshots;
use super::watch_cache::{Bounds, WatchCache};
use super::watcher::{Beginning, CacheWatch, Registration};
use super::written::Written;
use crate::storage::restore::Restore;
use crate::storage::{Backend, Codec, Collection, Direct, Error, Foretold, Restores, Revision, Scope, WatchOptions};

/// How long after its start a cache is waited for, before reads go to the store.
const QUICK_LOAD: Duration = Duration::from_millis(250);
/// Lists that may scan the store at a time while the cache loads.
const SCANS_MAX: usize = 4;

#[derive(Debug)]
pub(crate) struct Shared {
    direct: Direct,
    collection: Collection,
    config: Config,
    pub(super) cache: RwLock<WatchCache>,
    pub(super) outlets: Mutex<Outlets>,
    ready: Ready,
    freshness: Arc<Freshness>,
    currency: Currency,
    /// Everything up to this revision lies in the watchers' buffers.
    dispatched: watch::Sender<Revision>,
    /// Whether the state is old and follows no changes, until the next load ends.
    is_reloading: AtomicBool,
    replays: Replays,
    scans: Semaphore,
    created: Instant,
    lists: AtomicUsize,
    counts: Counts,
    written: Written,
    foretold: Arc<Foretold>,
    snapshots: Snapshots,
    listed_after: watch::Sender<Restore>,
}

impl Shared {
    pub(crate) fn new(direct: Direct, collection: Collection, config: Config) -> Self {
        let bounds = Bounds { events_max: config.history_events_max, bytes_max: config.history_bytes_max };
        Shared {
            cache: RwLock::new(WatchCache::new(bounds)),
            outlets: Mutex::new(Outlets::new(Arc::clone(collection.prefix()))),
            ready: Ready::pending(),
            freshness: Arc::new(Freshness::new()),
            currency: Currency::new(),
            dispatched: watch::channel(Revision::ZERO).0,
            is_reloading: AtomicBool::new(false),
            replays: Replays::default(),
            scans: Semaphore::new(SCANS_MAX),
            created: Instant::now(),
            lists: AtomicUsize::new(0),
            counts: Counts { meter: direct.shared_codec().meter().cloned(), ..Counts::default() },
            written: Written::default(),
            foretold: Arc::default(),
            snapshots: Snapshots::default(),
            listed_after: watch::Sender::default(),
            direct,
            collection,
            config,
        }
    }

    pub(crate) fn direct(&self) -> &Direct {
        &self.direct
    }

    pub(crate) fn backend(&self) -> &dyn Backend {
        self.direct.backend()
    }

    pub(crate) fn codec(&self) -> Arc<dyn Codec> {
        self.direct.shared_codec()
    }

    pub(crate) fn collection(&self) -> &Collection {
        &self.collection
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) fn ready(&self) -> &Ready {
        &self.ready
    }

    pub(crate) fn freshness(&self) -> &Arc<Freshness> {
        &self.freshness
    }

    pub(super) fn currency(&self) -> &Currency {
        &self.currency
    }

    pub(super) fn written(&self) -> &Written {
        &self.written
    }

    pub(super) fn foretold(&self) -> &Arc<Foretold> {
        &self.foretold
    }

    pub(super) fn replays(&self) -> &Replays {
        &self.replays
    }

    pub(super) fn scans(&self) -> &Semaphore {
        &self.scans
    }

    /// When a small resource has loaded.
    pub(super) fn expected_by(&self) -> Instant {
        self.created + QUICK_LOAD
    }

    /// Whether the cache holds a state of the store's current history.
    pub(super) fn is_loaded(&self) -> bool {
        self.ready.is_ready() && !self.is_stale()
    }

    pub(super) fn is_reloading(&self) -> bool {
        self.is_reloading.load(Ordering::Acquire)
    }

    /// To be called with the cache locked for writing, so that no watcher is joining.
    pub(super) fn set_reloading(&self, is_reloading: bool) {
        self.is_reloading.store(is_reloading, Ordering::Release);
    }

    /// Whether the cache is loaded, and gets the store's changes.
    pub(super) fn is_following(&self) -> bool {
        self.is_loaded() && !self.is_reloading()
    }

    /// Returns when no load is under way.
    pub(super) async fn loaded(&self) {
        let mut loads = self.listed_after.subscribe();
        while !self.is_following() {
            loads.changed().await.expect("the sender is ours");
        }
    }

    /// Whether the cache has all changes after this revision.
    pub(super) fn covers(&self, after: Revision) -> bool {
        self.is_following() && self.cache.read().history().after(after).is_some()
    }

    pub(crate) fn outlets_lock(&self) -> &Mutex<Outlets> {
        &self.outlets
    }

    pub(crate) fn is_progress_trusted(&self) -> bool {
        self.currency.stream.is_progress_trusted()
    }

    /// How often the resource was listed from the store.
    pub(crate) fn lists(&self) -> usize {
        self.lists.load(Ordering::Relaxed)
    }

    pub(crate) fn listed(&self) {
        self.lists.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Everything up to this revision lies in the watchers' buffers now.
    pub(crate) fn dispatched(&self, revision: Revision) {
        self.dispatched.send_if_modified(|dispatched| std::mem::replace(dispatched, revision) != revision);
    }

    /// How far changes have been dispatched.
    pub(crate) fn dispatched_now(&self) -> Revision {
        *self.dispatched.borrow()
    }

    /// Returns when changes have been dispatched so far.
    pub(crate) async fn dispatched_from(&self, revision: Revision) {
        let mut dispatched = self.dispatched.subscribe();
        let reached = dispatched.wait_for(|dispatched| *dispatched >= revision).await;
        reached.expect("the sender is ours");
    }

    pub(super) fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    pub(super) fn restores(&self) -> &Restores {
        self.direct.restores()
    }

    /// Whether the store has been restored since the cache was listed.
    pub(super) fn is_stale(&self) -> bool {
        *self.listed_after.borrow() != self.restores().latest()
    }

    /// The latest restore of the store when the cache was listed.
    pub(super) fn listed_after(&self) -> &watch::Sender<Restore> {
        &self.listed_after
    }

    /// A watcher from just after this revision; `None` when history does not reach so far back.
    ///
    /// # Errors
    /// [`Error::Expired`] when `restore`, the latest when the watch began, is not the latest any more.
    pub(crate) fn join(
        self: &Arc<Self>,
        after: Revision,
        options: &WatchOptions,
        restore: Restore,
    ) -> Result<Option<CacheWatch>, Error> {
        let cache = self.cache.read();
        if self.restores().latest() != restore {
            return Err(self.restores().expired(after));
        }
        if self.currency.is_stalled() {
            return Err(Error::Ended);
        }
        if !self.is_following() {
            return if self.ready.is_stopped() { Err(Error::Ended) } else { Ok(None) };
        }
        let is_unchanged = |key| matches!(cache.get(key), Some(Ok(object)) if object.revision <= after);
        let changes = match &options.scope {
            Scope::Object(key) if is_unchanged(key) => Some(Vec::new()),
            scope => cache.after(after, scope),
        };
        let Some(changes) = changes else { return Ok(None) };
        let upto = cache.revision().max(after);
        self.counts.initial.add(changes.len());
        let changes = changes.iter().map(Queued::of).collect();
        let beginning = Beginning { state: None, changes, upto };
        Ok(Some(CacheWatch::new(self.register(options), beginning, options.clone())))
    }

    /// A watcher that begins with the state.
    pub(crate) fn join_with_state(self: &Arc<Self>, options: &WatchOptions) -> Result<CacheWatch, Error> {
        let cache = self.cache.read();
        if self.ready.is_stopped() || self.currency.is_stalled() {
            return Err(Error::Ended);
        }
        let objects = cache.list(&options.scope, options.predicate.node_name());
        self.counts.initial.add(objects.len());
        let state = Some(self.snapshots.take(objects, cache.revision(), cache.bytes()));
        let beginning = Beginning { state, changes: Vec::new(), upto: cache.revision() };
        Ok(CacheWatch::new(self.register(options), beginning, options.clone()))
    }

    /// To be called with the cache locked.
    fn register(self: &Arc<Self>, options: &WatchOptions) -> Registration {
        let (sender, buffer) = mpsc::channel(self.config.watch_buffer_events_max);
        let end = End::default();
        let (scope, id) =
            self.outlets.lock().add(&options.scope, options.predicate.node_name(), sender, Arc::clone(&end));
        Registration { shared: Arc::clone(self), scope, id, buffer, end }
    }
}
