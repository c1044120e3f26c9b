//! Checks that a cache follows the store, and has it give way when it does not.
//!
//! A cache is current as of the moment at which a linearizable read was sent, once it has reached that read's revision. An open
//! stream proves nothing: its member may have stopped applying entries. From the start of a check without progress:
//!
//! | after | step |
//! |---|---|
//! | [`DOUBT`] | watchers get no more bookmarks |
//! | [`SILENCE`] | if the store responds, the feed opens another stream |
//! | [`CACHED_PATIENCE`] | the cache is stalled: its watches end, and new ones are rejected |
//!
//! Any change that arrives is progress, so a cache that works off a backlog keeps its watchers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use fairlead_client::planted::{self, Bug};
use fairlead_stall::Stall;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use super::shared::Shared;
use crate::storage::backend::Probed;
use crate::storage::bookmark::{self, Bookmarks};
use crate::storage::outage::CACHED_PATIENCE;
use crate::storage::{Error, Revision};

/// The time between checks. A lost stream or a failed probe of the store starts one at once.
const INTERVAL: Duration = Duration::from_secs(10);
/// The time between the attempts of one check.
const RETRY: Duration = Duration::from_millis(250);
const DOUBT: Duration = Duration::from_secs(1);
const SILENCE: Duration = Duration::from_secs(4);

#[derive(Debug)]
pub(super) struct Currency {
    current_at: Mutex<Instant>,
    /// Runs during a check.
    check: Stall,
    /// Runs while the feed has no stream.
    pub(super) stream: Stall,
    /// Asks the feed for another stream.
    pub(super) reopen: Notify,
    is_stalled: AtomicBool,
    /// Whether the store has ever responded to the feed's requests for progress.
    pub(super) has_got_progress: AtomicBool,
    /// The store's revision when the cache last counted as current although its stream could not tell how far it was.
    assumed: watch::Sender<Revision>,
}

impl Currency {
    pub(super) fn new() -> Self {
        let (check, stream, reopen, is_stalled, has_got_progress, assumed) = Default::default();
        let current_at = Mutex::new(Instant::now());
        Currency { current_at, check, stream, reopen, is_stalled, has_got_progress, assumed }
    }

    pub(super) fn staleness(&self) -> Duration {
        self.current_at.lock().unwrap_or_else(PoisonError::into_inner).elapsed()
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Acquire)
    }

    /// Whether the cache counts as current up to `revision`, which it will not reach while its resource is quiet.
    pub(super) fn assumes(&self, revision: Revision) -> bool {
        *self.assumed.borrow() >= revision
    }

    /// Returns when [`Currency::assumes`] holds.
    pub(super) async fn until_assumed(&self, revision: Revision) {
        self.assumed.subscribe().wait_for(|assumed| *assumed >= revision).await.expect("the sender is ours");
    }

    /// The cache has reached a later revision.
    pub(super) fn advanced(&self) {
        self.check.advance();
    }

    /// Returns when a bookmark is due and may be sent. Clients take a bookmark as a sign that their watch works.
    pub(super) async fn bookmark_due(&self, bookmarks: Option<&mut Bookmarks>) {
        bookmark::due(bookmarks).await;
        if self.check.duration() >= DOUBT && !planted::is(Bug::CacheOutlivesStore) {
            self.check.progress().await;
        }
    }
}

/// Never returns.
pub(super) async fn run(shared: &Shared) {
    tokio::join!(check_regularly(shared), give_way(shared));
}

async fn check_regularly(shared: &Shared) {
    let (currency, outage) = (shared.currency(), shared.backend().outage());
    loop {
        tokio::select! {
            biased;
            () = sleep(INTERVAL) => {}
            () = outage.exceeds(RETRY) => {}
            () = currency.stream.exceeds(DOUBT) => {}
        }
        currency.check.begin();
        check(shared).await;
        currency.check.end();
        // A stream that is still opening after a load must not make this a busy loop.
        sleep(RETRY).await;
    }
}

/// Returns when the cache is known to be current, or when it loads and the store responds: its readers then use the store.
async fn check(shared: &Shared) {
    let (currency, silence) = (shared.currency(), Stall::default());
    let mut target: Option<Probed> = None;
    loop {
        let (started, cached) = (Instant::now(), shared.freshness().cached());
        match shared.backend().probe().await {
            Ok(_) if !shared.is_following() => return,
            Ok(probed) => {
                // The stream of a slow store is as late as its reads.
                let patience = SILENCE + probed.sent.elapsed();
                // A cache that is always a little behind a busy store reaches an earlier probe. A restore undoes that one.
                let probed = *target.insert(target.filter(|it| it.revision <= probed.revision).unwrap_or(probed));
                let is_trusted = shared.is_progress_trusted();
                let has_reached = is_trusted && shared.freshness().within(probed.revision, RETRY).await;
                // An old etcd, or a proxy that drops progress requests, cannot be asked how far a quiet watch is.
                let can_tell = is_trusted && currency.has_got_progress.load(Ordering::Relaxed);
                if (has_reached || !can_tell) && !currency.stream.is_running() {
                    *currency.current_at.lock().unwrap_or_else(PoisonError::into_inner) = probed.sent;
                    if !can_tell {
                        currency.assumed.send_replace(probed.revision);
                    }
                    return;
                }
                if shared.freshness().cached() != cached || currency.stream.is_running() {
                    silence.end();
                }
                silence.begin();
                if silence.takes_step(patience, 1) {
                    currency.reopen.notify_waiters();
                }
            }
            Err(_) => {
                silence.end();
                target = None;
            }
        }
        tokio::time::sleep_until(started + RETRY).await;
    }
}

async fn give_way(shared: &Shared) {
    if planted::is(Bug::CacheOutlivesStore) {
        return;
    }
    let (currency, collection) = (shared.currency(), shared.collection().prefix());
    loop {
        currency.check.exceeds(CACHED_PATIENCE).await;
        {
            // No watcher is joining while this is held.
            let _cache = shared.cache_mut();
            currency.is_stalled.store(true, Ordering::Release);
            shared.outlets().end_all(&Error::Ended);
        }
        tracing::warn!(%collection, "watch cache cannot follow the store; ending its watches and rejecting new ones");
        currency.check.progress().await;
        currency.is_stalled.store(false, Ordering::Release);
        tracing::info!(%collection, "watch cache follows the store again");
    }
}
