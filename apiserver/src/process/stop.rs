//! The stages of a planned stop, up to the point where the server drains.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::lifecycle::Lifecycle;
use crate::registry::Stores;

/// How long the shutdown delay waits for the apiserver to leave its Service.
const LEAVE_MAX: Duration = Duration::from_secs(2);
/// How long a stop waits for the caches to catch up with the store, for their last bookmarks.
const CATCH_UP_MAX: Duration = Duration::from_millis(300);

/// After `shutdown`, serves for `delay` and then drains. `left` is cancelled once the apiserver has left its Service.
pub(super) async fn follow(
    shutdown: CancellationToken,
    delay: Duration,
    lifecycle: &Lifecycle,
    left: &CancellationToken,
    stores: &Stores,
) {
    shutdown.cancelled().await;
    lifecycle.stopping.cancel();
    if !delay.is_zero() {
        // The delay is for the nodes' proxies too, which can react only from then on.
        timeout(LEAVE_MAX, left.cancelled()).await.ok();
        sleep(delay).await;
    }
    let caches = stores.caches();
    join_all(caches.iter().map(|(_, cache)| cache.send_last_bookmarks(CATCH_UP_MAX))).await;
    lifecycle.draining.cancel();
}
