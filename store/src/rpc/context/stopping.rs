//! The stages of a planned stop, as clients see them.
//!
//! ```text
//! not ready ─▶ (leadership moves) ─▶ draining: GOAWAY, streams end ─▶ accepted calls finish ─▶ (Raft stops)
//! ```
//! Raft and the peer port run until the last stage is over, so a call that was accepted gets its result.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::Context;
use crate::rpc::leaderless::{LEADER_WAIT_MAX, without_leader};

/// The stages. The member's shutdown implies all of them.
pub(crate) struct Stopping {
    /// Health checks fail; everything is still served.
    pub(crate) unready: CancellationToken,
    /// Client listeners close. Calls that would last as long as their client wants end with Unavailable.
    pub(crate) draining: CancellationToken,
    /// The calls in flight, except bidirectional streams: one whose client does not read would never end.
    pub(in crate::rpc) calls: TaskTracker,
}

impl Stopping {
    pub(super) fn new(shutdown: &CancellationToken) -> Stopping {
        let draining = shutdown.child_token();
        Stopping { unready: draining.child_token(), draining, calls: TaskTracker::new() }
    }
}

impl Context {
    /// How long accepted calls may take.
    pub(crate) const CALLS_WAIT_MAX: Duration = Duration::from_secs(2);

    /// Waits for the calls in flight, and returns whether all have finished. Without a leader they cannot.
    pub(crate) async fn finish_calls(&self) -> bool {
        let calls = &self.stopping().calls;
        calls.close();
        tokio::select! {
            biased;
            () = calls.wait() => true,
            () = without_leader(self.consensus.watch_leader(), LEADER_WAIT_MAX) => false,
            () = self.shutdown.cancelled() => false,
            () = tokio::time::sleep(Context::CALLS_WAIT_MAX) => false,
        }
    }
}
