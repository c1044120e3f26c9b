//! Where the process is on its way out.
//!
//! ```text
//! serving ──stop()──▶ stopping: /readyz fails, all else goes on   (--shutdown-delay-duration)
//!                       └─▶ draining: connections close, watches end, what has been sent is served
//! ```
//! Source: apiserver `pkg/server/{lifecycle_signals,genericapiserver}.go`.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

/// The two steps, as tokens that all rooms may wait for. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Lifecycle {
    /// Load balancers are to send their clients elsewhere.
    pub stopping: CancellationToken,
    /// No more connections or watches.
    pub draining: CancellationToken,
}

impl Lifecycle {
    /// Follows `shutdown`: stopping at once, draining after `delay`.
    pub async fn follow(&self, shutdown: CancellationToken, delay: Duration) {
        shutdown.cancelled().await;
        self.stopping.cancel();
        tokio::time::sleep(delay).await;
        self.draining.cancel();
    }
}
