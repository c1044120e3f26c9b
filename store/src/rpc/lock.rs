//! Lock: a mutex by name, held by a key under a lease.
//!
//! A lock taken without a lease gets one of 60 s that nobody renews. A lock whose lease ended while it waited is not given:
//! "session is expired". Source: etcd `server/etcdserver/api/v3lock/lock.go`, `client/v3/concurrency/mutex.go`.

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;
use fairlead_proto::served::v3lockpb as lockpb;
use lockpb::lock_server::Lock;
use tonic::{Request, Response, Status};

use super::kv::mismatched;
use super::queue::{self, Waiter};
use super::{Context, validate};
use crate::raft::Trace;
use crate::state::command::{Command, Outcome};

/// The service.
#[derive(Clone)]
pub(crate) struct LockService {
    ctx: Context,
}

impl LockService {
    /// On `ctx`.
    #[must_use]
    pub(crate) fn new(ctx: Context) -> LockService {
        LockService { ctx }
    }

    /// Deletes a key; the revision of that.
    async fn deleted(ctx: &Context, key: Bytes) -> Result<i64, Status> {
        let delete = pb::DeleteRangeRequest { key, ..Default::default() };
        validate::delete_range(&delete)?;
        let (revision, outcome) = ctx.propose(Command::DeleteRange(delete), &Trace::default()).await?;
        match outcome {
            Outcome::DeleteRange(_) => Ok(revision),
            other => Err(mismatched(&other)),
        }
    }
}

#[tonic::async_trait]
impl Lock for LockService {
    async fn lock(&self, request: Request<lockpb::LockRequest>) -> Result<Response<lockpb::LockResponse>, Status> {
        let ctx = &self.ctx.for_caller(&request).lasting();
        let r = request.into_inner();
        let lease = queue::session(ctx, r.lease).await?;
        let mut waiter = Waiter::join(ctx, &r.name, lease, None).await?;
        let revision = waiter.wait().await?.ok_or_else(|| Status::unknown("mutex: session is expired"))?;
        Ok(Response::new(lockpb::LockResponse { header: Some(ctx.header(revision)), key: waiter.place.key.clone() }))
    }

    async fn unlock(
        &self,
        request: Request<lockpb::UnlockRequest>,
    ) -> Result<Response<lockpb::UnlockResponse>, Status> {
        let ctx = self.ctx.for_caller(&request);
        let revision = Self::deleted(&ctx, request.into_inner().key).await.map_err(queue::of_a_client)?;
        Ok(Response::new(lockpb::UnlockResponse { header: Some(self.ctx.header(revision)) }))
    }
}

#[cfg(test)]
#[path = "queue_test.rs"]
mod tests;
