//! The fence as clients meet it: the error for their requests, and the write that sets or cancels it.
//!
//! Apply is what keeps writes out. The check before a proposal only keeps them out of the log.

use rand::RngExt as _;
use tonic::{Code, Status};

use super::Context;
use super::status::Known;
use crate::raft::Trace;
use crate::state::apply::Proposal;
use crate::state::command::Unserved;
use crate::state::fence::{self, Fence};

/// Unavailable is the code after which etcd's clients repeat a read, and open a watch or a keep-alive stream again.
pub(super) const FENCED: Known = Known { code: Code::Unavailable, text: fence::MESSAGE };

impl Context {
    /// Fails while the fence is set. Catches up first, because another member may just have cancelled it.
    pub(super) async fn require_unfenced(&self) -> Result<(), Status> {
        if self.members.fence().is_set() {
            // Without a quorum the fence is still the better explanation. Boxed, so that this does not enlarge every request.
            Box::pin(tokio::time::timeout(self.limits.election_timeout, self.consensus.read_barrier())).await.ok();
        }
        if self.members.fence().is_set() { Err(FENCED.into()) } else { Ok(()) }
    }

    /// The barrier of a client's linearizable read of keys.
    pub(crate) async fn linearize(&self) -> Result<(), Status> {
        self.require_unfenced().await?;
        self.consensus.read_barrier().await?;
        if self.members.fence().is_set() { Err(FENCED.into()) } else { Ok(()) }
    }

    /// The status of a request that was in flight when the fence was set, or that failed for another reason.
    pub(super) fn unserved(&self, error: Unserved) -> Status {
        if self.members.fence().is_set() { FENCED.into() } else { error.into() }
    }
}

/// Returns once the fence is as wanted, as of a moment during the call.
pub(crate) async fn change(ctx: &Context, is_set: bool) -> Result<(), Status> {
    ctx.consensus.read_barrier().await?;
    let current = ctx.members.fence().get();
    if current.is_set() != is_set {
        let nonce = ctx.rng.lock().expect("no holder of the lock panics").random();
        let next = Fence { generation: current.generation + 1, nonce, ..Fence::default() };
        // After a conflict, another request has made the same change.
        ctx.submit(Proposal::Fence(next), &Trace::default()).await?;
    }
    Ok(())
}
