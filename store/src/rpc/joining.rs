//! Holds clients' calls between a member's start and its first contact with a quorum.
//!
//! etcd responds to nothing in that time, and clients rely on it: Go's client ends a watch for good on `no leader`. So a call waits
//! here until the member has joined or the call's deadline passes, unless the member can serve it from its own state.
//! `net::held` keeps clients with several endpoints from sending calls to such a member at all.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::Context;
use super::fitness::TRY_ANOTHER_MEMBER;

/// Methods that can be served without a quorum. Where that depends on the request, the service calls [`Context::joined`].
const LOCAL_METHODS: [&str; 12] = [
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/Hash",
    "/etcdserverpb.Maintenance/HashKV",
    "/etcdserverpb.Maintenance/Defragment",
    "/etcdserverpb.Maintenance/Snapshot",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.KV/RangeStream",
    "/etcdserverpb.KV/Txn",
    "/fairlead.usage.v1.Usage/Flows",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
];

pub(super) fn is_local(path: &str) -> bool {
    LOCAL_METHODS.contains(&path)
}

/// Whether calls are held. Once released, they are never held again.
pub(crate) struct Hold {
    /// Read by every call; the token would take a lock.
    is_on: AtomicBool,
    released: CancellationToken,
}

impl Hold {
    pub(super) fn new() -> Hold {
        Hold { is_on: AtomicBool::new(true), released: CancellationToken::new() }
    }

    pub(super) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }

    /// A token that is cancelled at the release.
    pub(crate) fn released(&self) -> CancellationToken {
        self.released.child_token()
    }

    pub(super) fn release(&self) {
        self.is_on.store(false, Ordering::Release);
        self.released.cancel();
    }
}

impl Context {
    /// Waits until calls are no longer held. Fails if the member stops first, or cannot follow its leader.
    pub(super) async fn joined(&self) -> Result<(), Status> {
        if self.hold().is_on() {
            // Boxed, so that the rare wait does not enlarge the future of every read.
            let released = self.stopping().draining.run_until_cancelled(self.hold().released.cancelled());
            Box::pin(released).await.ok_or(TRY_ANOTHER_MEMBER)?;
        }
        self.require_progress()
    }

    /// Like [`Context::joined`], but returns at once if this member has applied `revision`.
    pub(super) async fn joined_or_has(&self, revision: i64) -> Result<(), Status> {
        if self.hold().is_on() && revision > self.mvcc.revision() { self.joined().await } else { Ok(()) }
    }
}

/// Releases the calls when the member has joined, or after `--wait-cluster-ready-timeout`.
pub(crate) async fn run(ctx: Context) {
    let joined = async {
        tokio::select! {
            biased;
            () = ctx.ready() => {}
            () = caught_up(&ctx) => {}
        }
        // The leader can be reported a moment after its first entries are applied.
        let mut leader = ctx.consensus.watch_leader();
        tokio::time::timeout(ctx.limits.election_timeout, leader.wait_for(Option::is_some)).await.ok();
    };
    let released = async {
        let limit = ctx.config.cluster.wait_cluster_ready_timeout;
        if limit.is_zero() {
            joined.await;
        } else if tokio::time::timeout(limit, joined).await.is_err() {
            tracing::warn!(target: "store", ?limit, "timed out waiting for a quorum; accepting client requests without one");
        }
        ctx.hold().release();
    };
    ctx.shutdown.run_until_cancelled(released).await;
}

/// Resolves once a member that has served before passes a read barrier. Its first proposal can be lost with a leader, and
/// clients must not wait until that has timed out.
async fn caught_up(ctx: &Context) {
    loop {
        let had_leader = ctx.consensus.status().leader.is_some();
        // Lets the proposal come first if it can, so that clients see this start's name and URLs.
        tokio::time::sleep(ctx.limits.election_timeout / 4).await;
        if had_leader && ctx.has_served() && ctx.consensus.read_barrier().await.is_ok() {
            return;
        }
    }
}
