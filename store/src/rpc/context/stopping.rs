//! The stages of a planned stop, as clients see them.
//!
//! ```text
//! not ready ─▶ (leadership moves) ─▶ draining: GOAWAY, streams end ─▶ accepted calls finish ─▶ (Raft stops)
//! ```
//! Raft and the peer port run until the last stage is over, so a call that was accepted gets its result.

use std::time::Duration;

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::Context;
use crate::rpc::leaderless::{LEADER_WAIT_MAX, without_leader};

/// How long a client may take to see the GOAWAY. Until then it can send further calls.
const GOAWAY_WAIT_MAX: Duration = Duration::from_secs(1);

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
    /// How long a drain may take.
    pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(3);

    /// Sends the clients to other members, and waits for their calls; without a leader those cannot finish. `closed` resolves
    /// when all connections have ended.
    pub(crate) async fn drain(&self, closed: impl Future<Output = ()>) {
        let Stopping { draining, calls, .. } = self.stopping();
        draining.cancel();
        calls.close();
        let finished = async {
            // A stalled client never closes, and is waited for only if it has a call.
            timeout(GOAWAY_WAIT_MAX, closed).await.ok();
            calls.wait().await;
        };
        tokio::select! {
            biased;
            _ = timeout(Context::DRAIN_MAX, finished) => {}
            () = without_leader(self.consensus.watch_leader(), LEADER_WAIT_MAX, || self.consensus.is_handing_over()) => {}
            () = self.shutdown.cancelled() => {}
        }
    }
}
