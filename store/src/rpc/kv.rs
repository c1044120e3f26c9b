//! KV: reads on this member after a barrier, writes through the log.
//!
//! Promises: a linearizable read sees everything acknowledged anywhere before it, or fails; the header's revision and the
//! data come from one view; a request is checked before it is admitted to the log, and answered by what this member
//! applied. A transaction without writes costs no log entry.
//! Does not: evaluate anything (`mvcc` does). Source: etcd `server/etcdserver/v3_server.go`, `api/v3rpc/{key,quota}.go`.

pub(crate) mod request_id;

use fairlead_proto::served::etcdserverpb as pb;
use fairlead_task::SpawnBoxed as _;
use futures::StreamExt;
use futures::stream::BoxStream;
use pb::kv_server::Kv;
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request as Op;
use prost::Message as _;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::phases::{Phase, Phases};
use super::range_stream::{self, Chunks};
use super::status::{NOT_SUPPORTED_FOR_LEARNER, STOPPED};
use super::{Context, spliced, validate};
use crate::base::flow;
use crate::state::command::{Command, Outcome, txn_prefix};
use crate::state::mvcc::{Ranged, Spliced};
use crate::state::quota;

/// The end of a read.
type Ended = oneshot::Receiver<Result<(), ()>>;

/// The service.
#[derive(Clone)]
pub(crate) struct KvService {
    ctx: Context,
}

impl KvService {
    /// On `ctx`.
    #[must_use]
    pub(crate) fn new(ctx: Context) -> KvService {
        KvService { ctx }
    }

    fn for_caller<T>(&self, request: Request<T>) -> (KvService, T) {
        (KvService { ctx: self.ctx.for_caller(&request) }, request.into_inner())
    }

    /// Holds a range that a member cannot serve before it has joined a quorum.
    async fn joined_for(&self, r: &pb::RangeRequest) -> Result<(), Status> {
        if r.serializable { self.ctx.joined_or_has(r.revision).await } else { self.ctx.joined().await }
    }

    /// If the read goes on after the response has begun, `reading` gets its start and its end.
    async fn ranged(
        &self,
        r: pb::RangeRequest,
        phases: &mut Phases,
        reading: &mut Option<(Instant, Ended)>,
    ) -> Result<Response<pb::RangeResponse>, Status> {
        if r.serializable {
            self.ctx.reads_released().await;
        } else {
            phases.enter(Phase::Barrier);
            self.ctx.linearize().await?;
        }
        phases.enter(Phase::Read);
        let begun = Instant::now();
        let prefix = flow::shared_prefix(&r.key);
        let ranged = if is_large(&r) {
            self.begin_large_range(r).await.and_then(|(revision, ranged, rest)| {
                let (rest, ended) = rest.unzip();
                *reading = ended.map(|ended| (begun, ended));
                let bytes = spliced::record_bytes(&ranged, rest.as_ref());
                self.ctx.count_read(prefix.clone(), bytes);
                Ok(self.ctx.until_sent(prefix, bytes, spliced::range(self.ctx.header(revision), ranged, rest)?))
            })
        } else {
            let answer = |(revision, ranged): (i64, Ranged)| pb::RangeResponse {
                header: Some(self.ctx.header(revision)),
                kvs: ranged.kvs,
                more: ranged.more,
                count: ranged.count,
            };
            self.ctx.room_to_respond(&prefix).await;
            self.ctx.read_range(false, r).await.map(answer).map(|response| {
                let bytes = response.kvs.iter().map(|kv| kv.0.len()).sum();
                self.ctx.count_read(prefix.clone(), bytes);
                self.ctx.until_sent(prefix, bytes, Response::new(response))
            })
        };
        if reading.is_none() {
            self.ctx.durations().read(ranged.is_ok(), begun.elapsed());
        }
        ranged
    }

    /// Returns as soon as the length of the response is known. The read then goes on, at its own pace and not the client's.
    async fn begin_large_range(
        &self,
        r: pb::RangeRequest,
    ) -> Result<(i64, Spliced, Option<(spliced::Rest, Ended)>), Status> {
        let (tell, told) = oneshot::channel();
        let read = self.ctx.read_as_caller(Some(flow::shared_prefix(&r.key)), move |view, access| {
            access.read(&r.key, &r.range_end)?;
            let (ranged, postponed) = view.begin_range(&r)?;
            if postponed.bytes() == 0 {
                return Ok(Some((view.revision(), ranged, None)));
            }
            let (rest, read_rest) = spliced::rest(postponed);
            let (end, ended) = oneshot::channel();
            if tell.send((view.revision(), ranged, Some((rest, ended)))).is_ok() {
                end.send(read_rest(view)).ok();
            }
            Ok(None)
        });
        tokio::select! {
            biased;
            Ok(begun) = told => Ok(begun),
            Some(ended) = async { read.await.transpose() } => ended,
            else => Err(STOPPED.into()),
        }
    }

    async fn read_txn(&self, r: pb::TxnRequest, phases: &mut Phases) -> Result<Response<pb::TxnResponse>, Status> {
        if is_serializable(&r) {
            self.ctx.reads_released().await;
        } else {
            phases.enter(Phase::Barrier);
            self.ctx.linearize().await?;
        }
        phases.enter(Phase::Read);
        let large = ranges(&r).any(|range| range.is_some_and(is_large))
            || r.compare.iter().any(|compare| !compare.range_end.is_empty());
        let prefix = txn_prefix(&r);
        self.ctx.room_to_respond(&prefix).await;
        let read = self.ctx.read_as_caller(large.then(|| prefix.clone()), move |view, access| {
            access.txn(&r)?;
            Ok((view.revision(), view.txn(&r)?))
        });
        let (revision, response) = read.await?;
        let response = whole(response, "in this transaction, ")?;
        let mvcc = &self.ctx.metrics.mvcc;
        mvcc.range_total.inc_by(response.responses.len() as u64);
        if response.responses.len() > 1 {
            mvcc.txn_total.inc();
        }
        let bytes = response.encoded_len();
        self.ctx.count_read(prefix.clone(), bytes);
        let response = Response::new(pb::TxnResponse { header: Some(self.ctx.header(revision)), ..response });
        Ok(self.ctx.until_sent(prefix, bytes, response))
    }

    async fn compacted(&self, r: pb::CompactionRequest, phases: &mut Phases) -> Result<pb::CompactionResponse, Status> {
        phases.enter(Phase::Propose);
        let (revision, _) = self.ctx.propose(Command::Compact(r), phases.trace()).await?;
        if r.physical {
            phases.enter(Phase::Compact);
            tokio::select! {
                biased;
                () = self.ctx.shutdown.cancelled() => return Err(STOPPED.into()),
                () = self.ctx.mvcc.physical_done(r.revision) => {}
            }
        }
        Ok(pb::CompactionResponse { header: Some(self.ctx.header(revision)) })
    }

    async fn write(&self, command: Command, cost: i64, phases: &mut Phases) -> Result<(i64, Outcome), Status> {
        phases.enter(Phase::Propose);
        let (revision, outcome) = self.ctx.write(command, cost, phases.trace()).await?;
        Ok((revision, outcome?))
    }
}

/// An answer of another kind than the question: a bug in apply, told and not hidden.
pub(super) fn mismatched(outcome: &Outcome) -> Status {
    tracing::error!(?outcome, "the apply result does not match the request type");
    Status::internal("the apply result does not match the request type")
}

#[tonic::async_trait]
impl Kv for KvService {
    type RangeStreamStream = BoxStream<'static, Result<pb::RangeStreamResponse, Status>>;

    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        let wants_ticket = request_id::wants_ticket(&request);
        let (call, r) = self.for_caller(request);
        self.joined_for(&r).await?;
        if !r.serializable && self.ctx.consensus.status().learner {
            return Err(NOT_SUPPORTED_FOR_LEARNER.into());
        }
        validate::range(&r)?;
        let mut phases = Phases::start(&call.ctx, "Range", &r.key);
        let mut reading = None;
        let result = call.ranged(r, &mut phases, &mut reading).await;
        self.ctx.metrics.mvcc.range_total.inc();
        match reading {
            None => phases.finish(&result),
            Some((begun, ended)) => drop(self.ctx.tasks().spawn_boxed(async move {
                let read = ended.await.unwrap_or(Err(()));
                call.ctx.durations().read(read.is_ok(), begun.elapsed());
                phases.finish(&read);
            })),
        }
        result.map(|response| self.ctx.with_ticket(wants_ticket, response))
    }

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let (call, r) = self.for_caller(request);
        validate::range_stream(&r)?;
        self.joined_for(&r).await?;
        if r.serializable {
            self.ctx.reads_released().await;
        } else {
            self.ctx.linearize().await?;
        }
        self.ctx.metrics.mvcc.range_total.inc();
        call.ctx.access()?.read(&r.key, &r.range_end)?;
        let (ctx, key, range_end) = (call.ctx.lasting(), r.key.clone(), r.range_end.clone());
        let prefix = flow::shared_prefix(&key);
        let (chunks, held_bytes) = if is_natural(&r) {
            (Chunks::new(ctx.clone(), r).into_stream().boxed(), 0)
        } else {
            range_stream::sorted(&ctx, r).await.map(|(chunks, bytes)| (chunks.boxed(), bytes))?
        };
        let permitted = ctx.while_permitted(chunks, move |access| access.read(&key, &range_end));
        Ok(ctx.until_sent(prefix, held_bytes, Response::new(permitted.boxed())))
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        let (call, r) = self.for_caller(request);
        validate::put(&r)?;
        let mut phases = Phases::start(&call.ctx, "Put", &r.key);
        let turn = call.ctx.turn_to_write(&r, |r| flow::shared_prefix(&r.key)).await?;
        let cost = quota::put_cost(&r);
        let result = match call.write(Command::Put(r), cost, &mut phases).await {
            Ok((revision, Outcome::Put(response))) => {
                Ok(pb::PutResponse { header: Some(self.ctx.header(revision)), ..response })
            }
            Ok((_, other)) => Err(mismatched(&other)),
            Err(status) => Err(status),
        };
        phases.finish(&result);
        result.map(|response| call.ctx.end_turn(turn, response))
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        let (call, r) = self.for_caller(request);
        validate::delete_range(&r)?;
        let mut phases = Phases::start(&call.ctx, "DeleteRange", &r.key);
        let turn = call.ctx.turn_to_write(&r, |r| flow::shared_prefix(&r.key)).await?;
        let result = match call.write(Command::DeleteRange(r), 0, &mut phases).await {
            Ok((revision, Outcome::DeleteRange(response))) => {
                Ok(pb::DeleteRangeResponse { header: Some(self.ctx.header(revision)), ..response })
            }
            Ok((_, other)) => Err(mismatched(&other)),
            Err(status) => Err(status),
        };
        phases.finish(&result);
        result.map(|response| call.ctx.end_turn(turn, response))
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        let wants_ticket = request_id::wants_ticket(&request);
        let (call, mut r) = self.for_caller(request);
        let id = request_id::take(&mut r);
        validate::txn(&r, self.ctx.limits.txn_ops_max)?;
        let first_key = r.compare.first().map(|compare| compare.key.clone()).unwrap_or_default();
        if is_read_only(&r) {
            if self.ctx.hold().is_on() {
                for range in ranges(&r).flatten().collect::<Vec<_>>() {
                    self.joined_for(range).await?;
                }
            }
            let mut phases = Phases::start(&call.ctx, "ReadonlyTxn", &first_key);
            let result = call.read_txn(r, &mut phases).await;
            phases.finish(&result);
            return result.map(|response| self.ctx.with_ticket(wants_ticket, response));
        }
        self.ctx.joined().await?;
        let mut phases = Phases::start(&call.ctx, "Txn", &first_key);
        let turn = call.ctx.turn_to_write(&r, txn_prefix).await?;
        let written = if let Some(id) = id {
            phases.enter(Phase::Propose);
            call.ctx.txn_once(id, r, phases.trace()).await
        } else {
            let cost = quota::txn_cost(&r);
            call.write(Command::Txn(r), cost, &mut phases).await
        };
        let result = match written {
            Ok((revision, Outcome::Txn(response))) => whole(
                pb::TxnResponse { header: Some(self.ctx.header(revision)), ..response },
                "the transaction was applied, but ",
            ),
            Ok((_, other)) => Err(mismatched(&other)),
            Err(status) => Err(status),
        };
        phases.finish(&result);
        result.map(|response| self.ctx.with_ticket(wants_ticket, call.ctx.end_turn(turn, response)))
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        let (call, r) = self.for_caller(request);
        let mut phases = Phases::start(&call.ctx, "Compaction", b"");
        let result = call.compacted(r, &mut phases).await;
        phases.finish(&result);
        result.map(Response::new)
    }
}

fn whole(response: pb::TxnResponse, effect: &str) -> Result<pb::TxnResponse, Status> {
    if !crate::state::mvcc::is_cut(&response) {
        return Ok(response);
    }
    Err(Status::resource_exhausted(format!(
        "fairlead: {effect}the ranges return more than 16 MiB, and more than all keys take; read each key once"
    )))
}

/// The operations of both branches: each a range, or `None` for any other kind.
fn ranges(r: &pb::TxnRequest) -> impl Iterator<Item = Option<&pb::RangeRequest>> {
    r.success.iter().chain(&r.failure).map(|op| match &op.request {
        Some(Op::RequestRange(range)) => Some(range),
        _ => None,
    })
}

/// Whether neither branch writes. One that nests another transaction goes through the log, as in etcd.
fn is_read_only(r: &pb::TxnRequest) -> bool {
    ranges(r).all(|range| range.is_some())
}

/// Whether a transaction that only reads may be answered from this member's state as it is.
fn is_serializable(r: &pb::TxnRequest) -> bool {
    ranges(r).all(|range| range.is_some_and(|range| range.serializable))
}

/// Whether a range may touch many keys. A limit does not bound that: the rest is counted, which can take seconds.
fn is_large(r: &pb::RangeRequest) -> bool {
    !r.range_end.is_empty()
}

/// Whether the keys' own order is asked for.
fn is_natural(r: &pb::RangeRequest) -> bool {
    let descending = r.sort_order == SortOrder::Descend as i32;
    r.sort_target == SortTarget::Key as i32 && !descending
}

#[cfg(test)]
#[path = "kv_test.rs"]
mod tests;
