//! When watches end because the store is away.

use std::time::Duration;

use fairlead_client::planted::{self, Bug};
use fairlead_stall::Stall;

use super::{Backend, Error, Scope};

/// A probe that takes longer begins an outage.
pub(crate) const SLOW: Duration = Duration::from_secs(1);
/// How long an outage lasts before all watches end. One of 10 s, with the time to recover from it, takes less.
pub const OUTAGE_PATIENCE: Duration = Duration::from_secs(12);

/// Returns when the store has not responded at all for [`OUTAGE_PATIENCE`], counted from when a response was [`SLOW`].
pub(crate) async fn cut_off(backend: &dyn Backend) {
    exceeds(&backend.outage(), OUTAGE_PATIENCE).await;
}

/// Returns when a watch has got no closer to a stream for as long.
pub(crate) async fn without_stream(opening: &Stall) {
    exceeds(opening, SLOW + OUTAGE_PATIENCE).await;
}

async fn exceeds(stall: &Stall, limit: Duration) {
    if planted::is(Bug::CacheOutlivesStore) {
        return std::future::pending().await;
    }
    stall.exceeds(limit).await;
}

/// Rejects a watch that would be cut off within a second: its client would take that for lost changes, and list again.
pub(crate) fn admit(backend: &dyn Backend, scope: &Scope) -> Result<(), Error> {
    match backend.outage().duration() + SLOW >= OUTAGE_PATIENCE && !planted::is(Bug::CacheOutlivesStore) {
        true => Err(Error::NotReady { prefix: scope.as_str().into() }),
        false => Ok(()),
    }
}
