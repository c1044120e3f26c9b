//! One call of Lock or Campaign. If it is cancelled while it waits, it deletes its key, but never one that another call holds.
//!
//! Calls with the same lease share a key, and a paused member may clean up long after its client has retried elsewhere. So a call
//! that finds the key of a waiting call writes it again, and a clean-up requires the key to be as its own call wrote it.

use std::time::Duration;

use bytes::Bytes;
use fairlead_proto::etcd::mvccpb::KeyValue;
use fairlead_proto::served::etcdserverpb as pb;
use fairlead_task::SpawnBoxed as _;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use tokio_util::task::task_tracker::TaskTrackerToken;
use tonic::Status;

use super::{QueueKey, created_at, delete, first, get, of_a_client, one, put, read, run, wait_for_turn};
use crate::rpc::Context;
use crate::rpc::status::STOPPED;
use crate::state::auth::Credentials;

/// How long a clean-up is repeated, as when there is no leader, and how often.
const CLEAN_UP_MAX: Duration = Duration::from_secs(60);
const CLEAN_UP_PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct Waiter {
    ctx: Context,
    prefix: Bytes,
    pub(in crate::rpc) place: QueueKey,
    /// The revision at which it joined the queue.
    pub(crate) revision: i64,
    /// The revision at which it wrote the key, for as long as it has to wait.
    waiting_since: Option<i64>,
    /// A planned stop waits for the clean-up too.
    call: TaskTrackerToken,
}

impl Waiter {
    /// Creates the key of `lease` under `name` with `value`, or takes over the one that exists.
    pub(crate) async fn join(ctx: &Context, name: &[u8], lease: i64, value: Option<Bytes>) -> Result<Waiter, Status> {
        let own = ctx.clone();
        let prefix = super::prefix(name);
        let key = super::key(name, lease);
        let ((tell, told), call) = (oneshot::channel(), ctx.stopping().calls.token());
        // In a task, so that a call that is cancelled before it has learnt its place still gives it up.
        ctx.tasks().spawn_boxed(async move {
            drop(tell.send(Waiter::take_place(&own, (prefix, key), lease, value, call).await))
        });
        told.await.map_err(|_| STOPPED)?
    }

    async fn take_place(
        ctx: &Context,
        (prefix, key): (Bytes, Bytes),
        lease: i64,
        value: Option<Bytes>,
        call: TaskTrackerToken,
    ) -> Result<Waiter, Status> {
        loop {
            let create = pb::TxnRequest {
                compare: vec![created_at(&key, 0)],
                success: vec![put(&key, value.clone().unwrap_or_default(), lease), get(first(&prefix))],
                failure: vec![get(first(&prefix)), get(one(&key))],
            };
            let placed = run(ctx, create).await?;
            let [owner, existing] = [0, 1].map(|at| placed.ranges.get(at).and_then(|kvs| kvs.first()));
            let created = existing.map_or(placed.revision, |own| own.create_revision);
            let must_wait = owner.is_some_and(|owner| owner.create_revision != created);
            let mut written = placed.revision;
            if let Some(own) = existing {
                let value = value.as_ref().unwrap_or(&own.value).clone();
                if must_wait || value != own.value || may_be_cleaned_up(ctx, &prefix, own).await {
                    let rewritten = run(ctx, only_if(created_at(&key, created), put(&key, value, lease))).await?;
                    if !rewritten.succeeded {
                        continue;
                    }
                    written = rewritten.revision;
                }
            }
            let place = QueueKey { key, created };
            let waiting_since = must_wait.then_some(written);
            return Ok(Waiter { ctx: ctx.clone(), prefix, place, revision: placed.revision, waiting_since, call });
        }
    }

    /// Returns a revision at which it is the owner, or `None` if its key is gone.
    pub(crate) async fn wait(&mut self) -> Result<Option<i64>, Status> {
        if self.waiting_since.is_none() {
            return Ok(Some(self.revision));
        }
        let turn = wait_for_turn(&self.ctx, &self.prefix, &self.place).await?;
        self.ctx
            .access()
            .and_then(|access| access.write_keys(std::slice::from_ref(&self.place.key)))
            .map_err(of_a_client)?;
        self.waiting_since = None;
        Ok(turn)
    }

    fn clean_up(&self, written: i64) -> pb::TxnRequest {
        let QueueKey { key, created } = &self.place;
        let is_unchanged = pb::Compare {
            target: CompareTarget::Mod as i32,
            target_union: Some(TargetUnion::ModRevision(written)),
            ..created_at(key, 0)
        };
        if written == *created {
            return only_if(is_unchanged, delete(key));
        }
        // The call that created the key may have succeeded since, unless an older key is left.
        let is_owner = pb::Compare {
            result: CompareResult::Greater as i32,
            range_end: first(&self.prefix).range_end,
            ..created_at(&self.prefix, created - 1)
        };
        let unless_owner = pb::TxnRequest { compare: vec![is_owner], success: Vec::new(), failure: vec![delete(key)] };
        only_if(is_unchanged, pb::RequestOp { request: Some(pb::request_op::Request::RequestTxn(unless_owner)) })
    }
}

fn only_if(compare: pb::Compare, operation: pb::RequestOp) -> pb::TxnRequest {
    pb::TxnRequest { compare: vec![compare], success: vec![operation], failure: Vec::new() }
}

/// Whether the call that created the owner's key may still delete it. Otherwise a repeated call writes nothing, as in etcd.
async fn may_be_cleaned_up(ctx: &Context, prefix: &Bytes, own: &KeyValue) -> bool {
    let at_creation = pb::RangeRequest { revision: own.create_revision, ..first(prefix) };
    own.version == 1 && !matches!(read(ctx, at_creation).await, Ok((_, Some(owner))) if owner.key == own.key)
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let Some(written) = self.waiting_since else { return };
        let key = self.place.key.clone();
        let txn = self.clean_up(written);
        let call = self.call.clone();
        // The caller may have lost its rights.
        let ctx = self.ctx.with_caller(Credentials::of_root());
        self.ctx.tasks().spawn_boxed(async move {
    let _call = call;
    let began = Instant::now();
    while let Err(status) = run(&ctx, txn.clone()).await {
        if began.elapsed() >= CLEAN_UP_MAX || ctx.shutdown.run_until_cancelled(sleep(CLEAN_UP_PAUSE)).await.is_none() {
            let key = key.escape_ascii();
            tracing::warn!(%key, %status, "failed to delete a waiter's key; it remains until its lease expires");
            break;
        }
    }
});
    }
}
