//! Checks that a cache follows the store, and has it give way when it does not.
//!
//! A cache is current as of the moment at which a linearizable read was sent, once it has reached that read's revision,
//! or has been found to hold that revision's state. Watchers get no bookmarks
//! once a check has made no progress for [`DOUBT`]. The cache is stalled when the store is [away](cut_off), or when
//! every [stream](crate::storage::stream) is silent: its watches then end, and new ones are rejected.
//!
//! Any change that arrives is progress, so a cache that works off a backlog keeps its watchers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fairlead_client::planted::{self, Bug};
use fairlead_stall::Stall;
use fairlead_sync::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use super::shared::Shared;
use crate::storage::backend::Probed;
use crate::storage::bookmark::{self, Bookmarks};
use crate::storage::outage::cut_off;
use crate::storage::stream::{CHECK_RETRY, Silence, Stream};
use crate::storage::{Error, Revision};

const DOUBT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Currency {
    current_at: Mutex<Instant>,
    /// Runs during a check.
    check: Stall,
    /// The feed's.
    pub(super) stream: Stream,
    /// Signals that no stream delivers although the store responds.
    hopeless: Notify,
    is_stalled: AtomicBool,
    /// The store's revision when the cache was last found to hold its state, although its stream could not tell how far it was.
    confirmed: watch::Sender<Revision>,
}

impl Currency {
    pub(super) fn new() -> Self {
        let (check, stream, hopeless, is_stalled, confirmed) = Default::default();
        let current_at = Mutex::new(Instant::now());
        Currency { current_at, check, stream, hopeless, is_stalled, confirmed }
    }

    pub(super) fn staleness(&self) -> Duration {
        self.current_at.lock().elapsed()
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Acquire)
    }

    /// Whether the cache counts as current up to `revision`, which it will not reach while its resource is quiet.
    pub(super) fn is_confirmed_at(&self, revision: Revision) -> bool {
        *self.confirmed.borrow() >= revision
    }

    /// Returns when [`Currency::is_confirmed_at`] holds.
    pub(super) async fn until_confirmed(&self, revision: Revision) {
        self.confirmed.subscribe().wait_for(|confirmed| *confirmed >= revision).await.expect("the sender is ours");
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

/// A lost stream or a slow probe of the store starts a check at once.
async fn check_regularly(shared: &Shared) {
    let (currency, outage) = (shared.currency(), shared.backend().outage());
    loop {
        tokio::select! {
            biased;
            () = sleep(currency.stream.take_pause()) => {}
            () = outage.exceeds(CHECK_RETRY) => {}
            () = currency.stream.opening.exceeds(DOUBT) => {}
        }
        currency.check.begin();
        check(shared).await;
        currency.check.end();
        // A stream that is still opening after a load must not make this a busy loop.
        sleep(CHECK_RETRY).await;
    }
}

/// Returns when the cache is known to be current, or when it loads and the store responds: its readers then use the store.
async fn check(shared: &Shared) {
    let (currency, mut silence) = (shared.currency(), Silence::default());
    let (stream, mut target) = (&currency.stream, None::<Probed>);
    loop {
        let started = Instant::now();
        match shared.backend().probe().await {
            Ok(_) if !shared.is_following() => return,
            Ok(probed) => {
                let response_time = probed.sent.elapsed();
                // A cache that is always a little behind a busy store reaches an earlier probe. A restore undoes that one.
                let probed = *target.insert(target.filter(|it| it.revision <= probed.revision).unwrap_or(probed));
                let has_reached = shared.freshness().within(probed.revision, CHECK_RETRY).await;
                let can_tell = stream.can_tell();
                let is_current = match has_reached || can_tell || stream.opening.is_running() {
                    true => has_reached,
                    false => match holds_state_at(shared, probed.revision).await {
                        Ok(holds) => holds,
                        Err(_) => {
                            (silence, target) = (Silence::default(), None);
                            sleep(CHECK_RETRY).await;
                            continue;
                        }
                    },
                };
                if is_current && !stream.opening.is_running() {
                    *currency.current_at.lock() = probed.sent;
                    if !can_tell {
                        currency.confirmed.send_replace(probed.revision);
                    }
                    return;
                }
                if silence.is_hopeless(stream, shared.freshness().cached(), response_time) {
                    currency.hopeless.notify_waiters();
                }
            }
            Err(_) => (silence, target) = (Silence::default(), None),
        }
        tokio::time::sleep_until(started + CHECK_RETRY).await;
    }
}

async fn holds_state_at(shared: &Shared, revision: Revision) -> Result<bool, Error> {
    let summary =
        shared.currency().stream.summary(shared.backend(), &shared.collection().everything(), revision).await?;
    let cache = shared.cache.read();
    Ok(cache.revision() >= revision || summary.is_known_at(cache.revision(), cache.len()))
}

async fn give_way(shared: &Shared) {
    if planted::is(Bug::CacheOutlivesStore) {
        return;
    }
    let (currency, collection) = (shared.currency(), shared.collection().prefix());
    loop {
        tokio::select! {
            biased;
            () = cut_off(shared.backend()) => {}
            () = currency.hopeless.notified() => {}
        }
        // Unless a check runs, the next one ends the stall.
        currency.check.begin();
        {
            // No watcher is joining while this is held.
            let _cache = shared.cache.write();
            currency.is_stalled.store(true, Ordering::Release);
            shared.outlets.lock().end_all(&Error::Ended);
        }
        tracing::warn!(%collection, "watch cache cannot follow the store; ending its watches and rejecting new ones");
        currency.check.progress().await;
        currency.is_stalled.store(false, Ordering::Release);
        tracing::info!(%collection, "watch cache follows the store again");
    }
}
