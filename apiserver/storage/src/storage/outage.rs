//! Watches that read straight from the store, while it is away.

use std::time::Duration;

use fairlead_client::planted::{self, Bug};
use fairlead_stall::Stall;
use tokio::time::timeout;

use super::{Backend, Error, Scope};

/// A probe that takes longer begins an outage.
pub(crate) const SLOW: Duration = Duration::from_secs(1);
/// How long an uncached watch waits for the store. An election takes less, and so does a response that is 4 s late.
pub(crate) const UNCACHED_PATIENCE: Duration = Duration::from_millis(3500);
/// How long a cache and its replays wait. An outage of 8 s, with the time to recover from it, takes less.
pub(crate) const CACHED_PATIENCE: Duration = Duration::from_secs(12);
/// How long a new watch waits to learn whether an outage is over.
const RECHECK_MAX: Duration = Duration::from_secs(1);

/// Returns when the store has not responded, or a watch has got no closer to a `stream`, for `patience`. Either counts
/// from when a response is [`SLOW`].
pub(crate) async fn cut_off(backend: &dyn Backend, stream: &Stall, patience: Duration) {
    if planted::is(Bug::CacheOutlivesStore) {
        return std::future::pending().await;
    }
    let outage = backend.outage();
    tokio::select! {
        biased;
        () = outage.exceeds(patience) => {}
        () = stream.exceeds(SLOW + patience) => {}
    }
}

/// Rejects a watch that would be cut off at once: its client would take that for lost changes, and list again.
pub(crate) async fn admit(backend: &dyn Backend, scope: &Scope) -> Result<(), Error> {
    let is_away = backend.outage().duration() >= UNCACHED_PATIENCE - RECHECK_MAX;
    if !is_away || planted::is(Bug::CacheOutlivesStore) {
        return Ok(());
    }
    match timeout(RECHECK_MAX, backend.probe()).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(Error::NotReady { prefix: scope.as_str().into() }),
    }
}
