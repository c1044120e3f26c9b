//! Lease: grant and revoke through the log, renew and ask on the leader, list here.
//!
//! Promises: a renewal is answered only after proof of leadership, one answer per request, in order but during a large delete; it costs no log entry.
//! Does not: know when a lease ends (`lease::Lessor` on the leader does).
//! Source: etcd `server/etcdserver/api/v3rpc/lease.go`, `server/etcdserver/v3_server.go`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;
use futures::future::{BoxFuture, MaybeDone, join_all};
use futures::stream::{BoxStream, FuturesOrdered};
use futures::{FutureExt, Stream as Items, StreamExt, TryStreamExt, stream};
use pb::lease_server::Lease;
use prost::Message as _;
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};

use super::Context;
use super::kv::mismatched;
use super::leaderless::leaderless;
use super::phases::{Phase, Phases};
use super::status::{LEASE_TTL_TOO_LARGE, NO_LEADER, STOPPED};
use crate::base::flow;
use crate::state::auth::{self, Access};
use crate::state::command::{Command, Outcome, Refusal};
use crate::state::lease::TTL_MAX;
use crate::state::quota;

/// Renewals of one stream in flight at once.
const RENEWALS_AT_ONCE_MAX: usize = 128;

/// A renewal is overtaken after this time, during a large delete.
const OVERTAKE_AFTER: Duration = Duration::from_millis(200);

/// The service.
#[derive(Clone)]
pub(crate) struct LeaseService {
    ctx: Context,
}

impl LeaseService {
    /// On `ctx`.
    #[must_use]
    pub(crate) fn new(ctx: Context) -> LeaseService {
        LeaseService { ctx }
    }

    fn for_caller<T>(&self, request: &Request<T>) -> LeaseService {
        LeaseService { ctx: self.ctx.for_caller(request) }
    }

    async fn granted(&self, r: &pb::LeaseGrantRequest, phases: &mut Phases) -> Result<pb::LeaseGrantResponse, Status> {
        if r.ttl > TTL_MAX {
            return Err(LEASE_TTL_TOO_LARGE.into());
        }
        phases.enter(Phase::Propose);
        let ttl = r.ttl.max(self.ctx.limits.lease_ttl_min());
        loop {
            let id = if r.id == 0 { self.ctx.lease_id() } else { r.id };
            let grant = pb::LeaseGrantRequest { id, ttl };
            let (revision, outcome) =
                self.ctx.write(Command::LeaseGrant(grant), quota::lease_cost(), phases.trace()).await?;
            match outcome {
                // A drawn id that is taken is nobody's fault.
                Err(Refusal::LeaseExists) if r.id == 0 => {}
                Err(refusal) => return Err(refusal.into()),
                Ok(Outcome::LeaseGrant { id, ttl }) => {
                    let header = Some(self.ctx.header(revision));
                    return Ok(pb::LeaseGrantResponse { header, id, ttl, error: String::new() });
                }
                Ok(other) => return Err(mismatched(&other)),
            }
        }
    }

    async fn revoked(&self, id: i64, phases: &mut Phases) -> Result<pb::LeaseRevokeResponse, Status> {
        phases.enter(Phase::Propose);
        let revoke = Command::LeaseRevoke(pb::LeaseRevokeRequest { id });
        let (revision, _) = self.ctx.propose(revoke, phases.trace()).await?;
        Ok(pb::LeaseRevokeResponse { header: Some(self.ctx.header(revision)) })
    }

    async fn time_to_live(&self, r: pb::LeaseTimeToLiveRequest) -> Result<pb::LeaseTimeToLiveResponse, Status> {
        self.ctx.access()?.authenticated()?;
        fail::fail_point!("beforeLookupWhenLeaseTimeToLive");
        self.ctx.require_unfenced().await?;
        let Some(time) = self.ctx.consensus.lease_time(r.id).await.map_err(|error| self.ctx.unserved(error))? else {
            let header = Some(self.ctx.header(self.ctx.mvcc.revision()));
            return Ok(pb::LeaseTimeToLiveResponse { header, id: r.id, ttl: -1, ..Default::default() });
        };
        let mut keys = Vec::new();
        if r.keys {
            // The time is the leader's; the keys are read here, and must not be older.
            self.ctx.consensus.read_barrier().await?;
            let read = self.ctx.read_as_caller(Some(flow::LEASES), move |view, access| {
                let keys = view.lease_keys(r.id)?;
                if access.is_limited() {
                    access.read_keys(&keys)?;
                }
                Ok(keys)
            });
            keys = read.await?;
        }
        let header = Some(self.ctx.header(self.ctx.mvcc.revision()));
        Ok(pb::LeaseTimeToLiveResponse { header, id: r.id, ttl: time.remaining, granted_ttl: time.granted, keys })
    }
}

#[tonic::async_trait]
impl Lease for LeaseService {
    type LeaseKeepAliveStream = BoxStream<'static, Result<pb::LeaseKeepAliveResponse, Status>>;

    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        let call = self.for_caller(&request);
        let mut phases = Phases::start(&call.ctx, "LeaseGrant", &[]);
        let result = call.granted(request.get_ref(), &mut phases).await;
        phases.finish(&result);
        result.map(Response::new)
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        let call = self.for_caller(&request);
        let mut phases = Phases::start(&call.ctx, "LeaseRevoke", &[]);
        let result = call.revoked(request.get_ref().id, &mut phases).await;
        phases.finish(&result);
        result.map(Response::new)
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let leaderless = leaderless(&self.ctx, request.metadata());
        let keeping = KeepAlive::new(self.ctx.for_caller(&request), request.into_inner().boxed(), leaderless);
        Ok(Response::new(keeping.into_stream().boxed()))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        let call = self.for_caller(&request);
        let response = call.time_to_live(request.into_inner()).await?;
        Ok(call.ctx.until_sent(flow::LEASES, response.encoded_len(), Response::new(response)))
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        let caller = self.ctx.for_caller(&request);
        caller.room_to_respond(&flow::LEASES).await;
        let ids = self.ctx.leases.ids_by_expiry();
        check_keys(&caller, &ids, Access::first_unreadable).await?;
        let leases = ids.into_iter().map(|id| pb::LeaseStatus { id }).collect();
        let header = Some(self.ctx.header(self.ctx.mvcc.revision()));
        let response = pb::LeaseLeasesResponse { header, leases };
        Ok(caller.until_sent(flow::LEASES, response.encoded_len(), Response::new(response)))
    }
}

/// One client's stream of renewals. Requests that have arrived are renewed together, so that they share a proof of
/// leadership; the next ones are read once their responses have been taken.
struct KeepAlive {
    ctx: Arc<Context>,
    requests: BoxStream<'static, Result<pb::LeaseKeepAliveRequest, Status>>,
    leaderless: BoxFuture<'static, ()>,
    overtaken: Overtaken,
    /// A planned stop lets a stream that it has accepted read its first request.
    is_new: bool,
}

type Renewed = Result<pb::LeaseKeepAliveResponse, Status>;

/// Renewals that wait in tasks of their own, while later ones are answered.
type Overtaken = FuturesOrdered<BoxFuture<'static, Renewed>>;

impl KeepAlive {
    fn new(
        ctx: Context,
        requests: BoxStream<'static, Result<pb::LeaseKeepAliveRequest, Status>>,
        leaderless: BoxFuture<'static, ()>,
    ) -> KeepAlive {
        KeepAlive { ctx: Arc::new(ctx), requests, leaderless, overtaken: Overtaken::new(), is_new: true }
    }

    fn into_stream(self) -> impl Items<Item = Result<pb::LeaseKeepAliveResponse, Status>> {
        let keeping = KeepAlive { requests: self.requests.fuse().boxed(), ..self };
        let batches = stream::try_unfold(keeping, |mut keeping| async move {
            let responses = keeping.next().await?;
            Ok::<_, Status>((!responses.is_empty()).then_some((stream::iter(responses), keeping)))
        });
        batches.try_flatten()
    }

    /// The results of the next requests; empty when the client has no more requests.
    async fn next(&mut self) -> Result<Vec<Renewed>, Status> {
        let KeepAlive { ctx, requests, leaderless, overtaken, is_new } = self;
        let renewals = async {
            loop {
                let first = tokio::select! {
                    biased;
                    Some(renewed) = overtaken.next() => return vec![renewed],
                    () = ctx.stopping().draining.cancelled(), if !*is_new => return vec![overtaken.next().await.unwrap_or(Err(STOPPED.into()))],
                    first = requests.next(), if overtaken.len() < RENEWALS_AT_ONCE_MAX => first,
                };
                *is_new = false;
                let Some(first) = first else { return overtaken.next().await.into_iter().collect() };
                let mut batch = vec![first];
                batch.extend(std::iter::from_fn(|| requests.next().now_or_never()?).take(RENEWALS_AT_ONCE_MAX - 1));
                if batch.len() > 1 {
                    // Earlier responses go out first: a client that stops reading must not leave a batch suspended halfway.
                    tokio::task::yield_now().await;
                }
                let renewed = renew_together(ctx, batch, overtaken).await;
                if !renewed.is_empty() {
                    return renewed;
                }
            }
        };
        tokio::select! {
            biased;
            () = ctx.shutdown.cancelled() => Err(STOPPED.into()),
            () = leaderless => Err(NO_LEADER.into()),
            results = renewals => Ok(results),
        }
    }
}

/// Returns the results in order. During a large delete it moves those that take long to `overtaken`: a client has one stream for all
/// its leases, and would give the others up while the renewal of one waits for its revoke to be applied.
async fn renew_together(
    ctx: &Arc<Context>,
    batch: Vec<Result<pb::LeaseKeepAliveRequest, Status>>,
    overtaken: &mut Overtaken,
) -> Vec<Renewed> {
    let start = |request| {
        // A planned stop waits for the renewals that have been read, and not for their stream.
        let (ctx, calls) = (Arc::clone(ctx), &ctx.stopping().calls);
        MaybeDone::Future(calls.track_future(async move { renew(&ctx, request).await }).boxed())
    };
    let mut renewals: Vec<_> = batch.into_iter().map(start).collect();
    while timeout(OVERTAKE_AFTER, join_all(&mut renewals)).await.is_err() && !ctx.consensus.is_in_large_delete() {}
    let mut renewed = Vec::with_capacity(renewals.len());
    for renewal in renewals {
        match renewal {
            MaybeDone::Done(result) => renewed.push(result),
            MaybeDone::Future(waiting) => {
                overtaken
                    .push_back(fairlead_task::spawn(waiting).map(|ended| ended.unwrap_or(Err(STOPPED.into()))).boxed());
            }
            MaybeDone::Gone => unreachable!("no result has been taken"),
        }
    }
    renewed
}

/// Requires a user, and unless it has the root role, permission for the keys of each lease.
///
/// It skips the keys in each permitted range, so a lease of a million keys costs no more than one with a key in each range.
async fn check_keys(
    ctx: &Context,
    leases: &[i64],
    first_forbidden: fn(&Access, &Bytes) -> Result<Option<Bytes>, auth::Error>,
) -> Result<(), Status> {
    let access = ctx.access()?;
    access.authenticated()?;
    if !access.is_limited() {
        return Ok(());
    }
    // A renewal must not queue behind large reads: its lease could expire meanwhile.
    let (large, leases) = (leases.len() > 1, leases.to_vec());
    ctx.read_as_caller(large.then_some(flow::LEASES), move |view, access| {
        for lease in leases {
            let mut from = Bytes::new();
            while let Some(key) = view.first_lease_key(lease, &from)? {
                match first_forbidden(access, &key)? {
                    Some(forbidden) if forbidden == key => return Err(auth::Error::PermissionDenied.into()),
                    Some(forbidden) => from = forbidden,
                    None => break,
                }
            }
        }
        Ok(())
    })
    .await
}

async fn renew(
    ctx: &Context,
    request: Result<pb::LeaseKeepAliveRequest, Status>,
) -> Result<pb::LeaseKeepAliveResponse, Status> {
    let request = request.inspect_err(|status| ctx.stream_failed("lease-keepalive", status))?;
    check_keys(ctx, &[request.id], Access::first_unwritable).await?;
    // The revision before the renewal: what the client reads at it was not deleted by this lease's end.
    let header = Some(ctx.header(ctx.mvcc.revision()));
    ctx.require_unfenced().await?;
    let renewed = ctx.consensus.renew_lease(request.id).await.map_err(|error| ctx.unserved(error))?;
    if renewed.is_some() {
        ctx.metrics.lease.renewed_total.inc();
    }
    Ok(pb::LeaseKeepAliveResponse { header, id: request.id, ttl: renewed.unwrap_or(0) })
}

#[cfg(test)]
#[path = "lease_test.rs"]
mod tests;
