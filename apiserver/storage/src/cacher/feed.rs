//! The one task that keeps a cache: lists the resource once, watches it from then on, and dispatches what comes.
//!
//! ```text
//! load at R ─▶ watch from R + 1 ─▶ state, history, watchers
//!    ▲                  │ connection lost: resumes by itself
//!    │                  │ compacted, nothing lost: watch from where it goes on
//!    └── compacted, changes lost, or the store restored: watchers end, list again
//! ```
//!
//! Promises: one list per start, and one more each time that changes are really lost; one watch of the store, however many
//! watchers. Source: apiserver `storage/cacher/cacher.go` (`startCaching`), client-go `tools/cache/reflector.go`.

use std::sync::Arc;
use std::time::Duration;

use fairlead_client::planted::{self, Bug};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::budget::Budget;
use super::currency;
use super::dispatch::dispatch;
use super::freshness::ProgressSchedule;
use super::load::{Loaded, load};
use super::shared::Shared;
use super::watch_cache::{Incoming, Recovery};
use crate::storage::backend::{BackendWatch, RawChange, Update};
use crate::storage::restore::Restore;
use crate::storage::{Codec, Decoded, Error, Revision, current};

/// First pause after the store could not be asked; it doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Keeps a cache; see the module's head.
#[derive(Debug)]
pub struct Feed {
    shared: Arc<Shared>,
}

impl Feed {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Feed { shared }
    }

    /// Keeps the cache until it is told to end; then all its watchers end.
    #[fairlead_task::compiled_once]
    pub async fn run(self, shutdown: CancellationToken) {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            () = self.keep() => {}
            () = self.learn_trust() => {}
            () = currency::run(&self.shared) => {}
        }
        self.shared.ready().stop();
        self.shared.replays().wake();
        // No watcher is joining while this is held.
        let _cache = self.shared.cache.write();
        self.shared.outlets.lock().end_all(&Error::Ended);
    }

    async fn keep(&self) {
        let mut pause = Pause::default();
        loop {
            // From before the list, so that no change of keys is missed.
            let keys = self.shared.codec().seal().map(|seal| seal.changes());
            let restore = self.shared.restores().latest();
            let loaded = tokio::select! {
                biased;
                () = self.shared.restores().after(restore) => continue,
                loaded = load(&self.shared) => loaded,
            };
            match loaded {
                // The pages may be from two histories, or the list itself has shown the restore.
                Ok(_) if self.shared.restores().latest() != restore => {}
                Ok(listed) => {
                    pause = Pause::default();
                    let from = self.begin(listed, restore);
                    tokio::select! {
                        biased;
                        () = self.shared.restores().after(restore) => {}
                        () = self.watch(from, keys) => {}
                    }
                    self.suspend();
                }
                Err(error) => {
                    let error = fairlead_errors::chain(&error);
                    tracing::warn!(collection = %self.shared.collection().prefix(), %error, "watch cache failed to list from the store; retrying");
                    pause.wait().await;
                }
            }
        }
    }

    /// Has the store asked for its progress whenever the stream's member may have come to be trusted. Never returns.
    async fn learn_trust(&self) {
        let stream = &self.shared.currency().stream;
        let mut changes = stream.state.is_trusted.subscribe();
        let nudging = async {
            while changes.changed().await.is_ok() {
                self.shared.freshness().nudge();
            }
        };
        tokio::join!(stream.assume_trust(self.shared.backend()), nudging);
    }

    /// Ends the watches before another load, so that they do not wait for it. Their clients resume on a replay, or list again.
    fn suspend(&self) {
        let cache = self.shared.cache.write();
        self.shared.set_reloading(true);
        self.shared.currency().stream.opening.end();
        let end = if self.shared.is_stale() { self.shared.restores().expired(cache.revision()) } else { Error::Ended };
        self.shared.outlets.lock().end_all(&end);
    }

    /// Takes what was loaded as the new state; returns from where to watch.
    fn begin(&self, loaded: Loaded, restore: Restore) -> Revision {
        let Loaded { objects, revision } = loaded;
        {
            let mut cache = self.shared.cache.write();
            let (cached, is_reported) = (cache.revision(), *self.shared.listed_after().borrow() != restore);
            if revision < cached && !is_reported {
                tracing::error!(%revision, %cached, "the store's history was rolled back; closing all watches with 410");
            }
            let is_restored = is_reported || revision < cached;
            if is_restored {
                cache.forget_compaction();
                self.shared.written().clear();
            }
            self.shared.snapshots().replaced(cache.bytes());
            cache.replace(objects, revision);
            self.shared.set_reloading(false);
            // Those who watched have a gap now, which only their next watch can tell. After a restore they must not resume at all.
            let end = if is_restored { self.shared.restores().expired(cached) } else { Error::Ended };
            self.shared.outlets.lock().end_all(&end);
        }
        self.shared.freshness().reached(revision);
        self.shared.dispatched(revision);
        self.shared.ready().set();
        self.shared.listed_after().send_replace(restore);
        self.shared.replays().wake();
        revision.next()
    }

    /// Follows the store until changes are lost, or what was closed can be opened.
    async fn watch(&self, from: Revision, mut keys: Option<watch::Receiver<()>>) {
        let mut watch = self.open(from);
        let mut progress = ProgressSchedule::new(Instant::now());
        let mut budget = Budget::full(Instant::now());
        let mut pause = Pause::default();
        loop {
            let update = tokio::select! {
                biased;
                () = changed(&mut keys) => match self.shared.cache.read().has_undecodable() {
                    true => return,
                    // The step starts again, since it may be looking up keys in the earlier configuration.
                    false => continue,
                },
                update = self.step(&mut watch, &mut progress) => update,
                () = self.shared.currency().stream.reopen.notified() => {
                    tracing::warn!(collection = %self.shared.collection().prefix(), "the store's watch is silent although the store responds; opening another");
                    let from = self.shared.cache.read().revision().next();
                    watch = self.open(from);
                    continue;
                }
            };
            match update {
                Ok(update) => {
                    pause = Pause::default();
                    self.take(update, &mut budget).await;
                    if self.shared.is_progress_trusted() {
                        progress.answered(Instant::now(), self.wants_progress());
                    }
                }
                Err(_) if self.shared.is_stale() => return,
                Err(Error::Expired { compacted, .. }) => {
                    let recovery = self.shared.cache.read().recover(compacted);
                    let Recovery::Watch(from) = recovery else {
                        tracing::info!(collection = %self.shared.collection().prefix(), "watch cache missed events; relisting");
                        return;
                    };
                    watch = self.open(from);
                }
                Err(error) => {
                    tracing::warn!(collection = %self.shared.collection().prefix(), %error, "watch cache failed to watch the store; retrying");
                    pause.wait().await;
                }
            }
        }
    }

    fn open(&self, from: Revision) -> Box<dyn BackendWatch> {
        let mut watch = self.shared.backend().watch(&self.shared.collection().everything(), from);
        watch.omit_previous();
        self.shared.currency().stream.attach(&mut *watch);
        watch
    }

    /// Waits for what comes next, and asks for progress when it is due.
    async fn step(&self, watch: &mut Box<dyn BackendWatch>, progress: &mut ProgressSchedule) -> Result<Update, Error> {
        loop {
            let is_trusted = self.shared.is_progress_trusted();
            tokio::select! {
                biased;
                update = watch.next() => return update,
                () = self.shared.freshness().begins() => progress.begins(Instant::now()),
                () = sleep_until(progress.due()), if is_trusted => {
                    watch.request_progress().await?;
                    progress.asked(Instant::now(), self.wants_progress());
                }
            }
        }
    }

    fn wants_progress(&self) -> bool {
        self.shared.freshness().is_awaited()
    }

    async fn take(&self, update: Update, budget: &mut Budget) {
        let received = Instant::now();
        let changes = match update {
            Update::Changes(mut raws) => {
                if planted::is(Bug::CacheDropsDelete) {
                    raws.retain(|raw| raw.value.is_some() || !raw.revision.get().is_multiple_of(5));
                }
                self.shared.counts().received.add(raws.len());
                let codec = self.shared.codec();
                let incoming = raws.iter().map(|raw| incoming(&self.shared, &*codec, raw)).collect();
                self.shared.cache.write().apply(incoming)
            }
            Update::Progress(revision) => {
                self.shared.currency().stream.got_progress();
                if self.shared.is_progress_trusted() {
                    self.shared.cache.write().progress(revision);
                }
                Vec::new()
            }
        };
        self.shared.snapshots().changed(&changes);
        super::latency::stamp(&changes, received);
        let revision = self.shared.cache.read().revision();
        if revision > self.shared.freshness().cached() {
            self.shared.currency().advanced();
        }
        self.shared.freshness().reached(revision);
        dispatch(self.shared.outlets_lock(), &changes, budget).await;
        self.shared.counts().dispatched.add(changes.len());
        self.shared.dispatched(revision);
        self.shared.cache.write().expire_history(Instant::now());
    }
}

/// Returns when other keys are in force; never for a resource without encryption.
async fn changed(keys: &mut Option<watch::Receiver<()>>) {
    match keys {
        Some(keys) => keys.changed().await.expect("the codec holds the sender"),
        None => std::future::pending().await,
    }
}

/// Decodes a change, unless it was written here.
fn incoming(shared: &Shared, codec: &dyn Codec, raw: &RawChange) -> Incoming {
    Incoming {
        key: raw.key.clone(),
        revision: raw.revision,
        current: match shared.written().take(&raw.key, raw.revision) {
            Some(object) => Some(Ok(object)),
            None => read(shared, codec, raw),
        },
    }
}

/// The state that a change has brought, with what its writer knows of it if he is here.
fn read(shared: &Shared, codec: &dyn Codec, raw: &RawChange) -> Option<Decoded> {
    let read = current(codec, raw)?;
    if let (Ok(object), Some(value)) = (&read, &raw.value) {
        shared.foretold().meet(object, value);
    }
    Some(read)
}

/// Pauses that grow.
#[derive(Default)]
pub(super) struct Pause(u32);

impl Pause {
    pub(super) async fn wait(&mut self) {
        sleep(PAUSE_MAX.min(PAUSE_MIN * 2_u32.saturating_pow(self.0))).await;
        self.0 = (self.0 + 1).min(16);
    }
}
