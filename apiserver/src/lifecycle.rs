//! Where the process is on its way out.
//!
//! ```text
//! serving ──stop()──▶ stopping: /readyz fails, all else goes on   (--shutdown-delay-duration)
//!                       └─▶ draining: connections close, watches end, what has been sent is served
//! ```
//! Source: apiserver `pkg/server/{lifecycle_signals,genericapiserver}.go`.

use tokio_util::sync::CancellationToken;

/// The two steps, as tokens that all rooms may wait for. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lifecycle {
    /// Load balancers are to send their clients elsewhere.
    pub stopping: CancellationToken,
    /// No more connections or watches.
    pub draining: CancellationToken,
}
