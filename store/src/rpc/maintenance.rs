//! Maintenance: what operators ask of one member.
//!
//! Answers about this member as it is (Status, HashKV, Hash, Snapshot) pass no barrier. Defragment returns at once: space
//! comes back by itself, and the account only drops what is dead.
//! Source: etcd `server/etcdserver/api/v3rpc/maintenance.go`.

mod downgrade;

use std::sync::Arc;

use fairlead_proto::served::etcdserverpb as pb;
use futures::StreamExt;
use futures::stream::BoxStream;
use pb::alarm_request::AlarmAction;
use pb::maintenance_server::Maintenance;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::kv::mismatched;
use super::status::{NO_LEADER, NOT_LEADER};
use super::{Context, snapshot_stream};
use crate::base::config::ETCD_VERSION;
use crate::base::flow;
use crate::raft::MemberId;
use crate::raft::Trace;
use crate::state::command::{Command, Outcome};
use crate::state::{mvcc, quota};

/// The service.
#[derive(Clone)]
pub(crate) struct MaintenanceService {
    ctx: Context,
    snapshot_streams: Arc<Semaphore>,
}

impl MaintenanceService {
    /// On `ctx`.
    #[must_use]
    pub(crate) fn new(ctx: Context) -> MaintenanceService {
        MaintenanceService { ctx, snapshot_streams: Arc::new(Semaphore::new(snapshot_stream::STREAMS_MAX)) }
    }

    /// The hash at `revision`, 0 for now, and the store's revision.
    async fn hashed(&self, revision: i64) -> Result<(i64, mvcc::Hashed), Status> {
        let (now, hashed) =
            self.ctx.read(Some(flow::ADMIN), move |view| (view.revision(), view.hash_for_client(revision))).await?;
        Ok((now, hashed?))
    }
}

#[tonic::async_trait]
impl Maintenance for MaintenanceService {
    type SnapshotStream = BoxStream<'static, Result<pb::SnapshotResponse, Status>>;

    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Result<Response<pb::AlarmResponse>, Status> {
        let r = request.into_inner();
        let alarms = match AlarmAction::try_from(r.action) {
            Ok(AlarmAction::Get) => {
                self.ctx.consensus.read_barrier().await?;
                let mut alarms = self.ctx.active_alarms();
                alarms.retain(|alarm| r.alarm == pb::AlarmType::None as i32 || alarm.alarm == r.alarm);
                alarms
            }
            // An unknown type reads as `None` too. Stored, it would fail the health check until a raw request removes it.
            Ok(AlarmAction::Activate) if r.alarm() == pb::AlarmType::None => Vec::new(),
            Ok(AlarmAction::Activate | AlarmAction::Deactivate) => {
                match self.ctx.propose(Command::Alarm(r), &Trace::default()).await?.1 {
                    Outcome::Alarm(alarms) => alarms,
                    other => return Err(mismatched(&other)),
                }
            }
            Err(_) => Vec::new(),
        };
        let header = Some(self.ctx.header(self.ctx.mvcc.revision()));
        Ok(Response::new(pb::AlarmResponse { header, alarms }))
    }

    async fn status(&self, _: Request<pb::StatusRequest>) -> Result<Response<pb::StatusResponse>, Status> {
        let ctx = &self.ctx;
        let (raft, sizes) = (ctx.consensus.status(), ctx.mvcc.sizes());
        let no_leader = raft.leader.is_none().then(|| NO_LEADER.text.to_owned());
        let fenced = ctx.members.fence().is_set().then(|| crate::state::fence::MESSAGE.to_owned());
        let full = ctx.sharing().quota_alarm.is_refusing_some(ctx).then(|| quota::ABOVE_QUOTA.to_owned());
        let alarms = ctx.active_alarms().into_iter().map(|alarm| {
            let name = pb::AlarmType::try_from(alarm.alarm).map_or("UNKNOWN", |alarm| alarm.as_str_name());
            format!("memberID:{} alarm:{name}", alarm.member_id)
        });
        Ok(Response::new(pb::StatusResponse {
            header: Some(ctx.header(ctx.mvcc.revision())),
            version: ETCD_VERSION.into(),
            db_size: sizes.total,
            leader: raft.leader.unwrap_or(0),
            raft_index: raft.committed_index,
            raft_term: raft.term,
            raft_applied_index: raft.applied_index,
            errors: no_leader.into_iter().chain(fenced).chain(full).chain(alarms).collect(),
            db_size_in_use: sizes.in_use,
            is_learner: raft.learner,
            storage_version: ctx.cluster_version(),
            db_size_quota: ctx.quota.bytes().unwrap_or(-1),
            downgrade_info: Some(downgrade::info(ctx)),
        }))
    }

    async fn defragment(&self, _: Request<pb::DefragmentRequest>) -> Result<Response<pb::DefragmentResponse>, Status> {
        let begun = Instant::now();
        let before = self.ctx.mvcc.sizes();
        fail::fail_point!("defragBeforeCopy");
        self.ctx.mvcc.defragmented();
        fail::fail_point!("defragBeforeRename");
        let after = self.ctx.mvcc.sizes();
        self.ctx.metrics.disk.backend_defrag_duration_seconds.observe(begun.elapsed().as_secs_f64());
        tracing::info!(
            "current-db-size-bytes" = after.total,
            "current-db-size-in-use-bytes" = after.in_use,
            took = ?begun.elapsed(),
            "finished defragmenting directory"
        );
        tracing::info!(before = before.total, after = after.total, in_use = after.in_use, "finished defragment");
        Ok(Response::new(pb::DefragmentResponse::default()))
    }

    async fn hash(&self, _: Request<pb::HashRequest>) -> Result<Response<pb::HashResponse>, Status> {
        let timer = self.ctx.metrics.mvcc.hash_duration_seconds.start_timer();
        let (revision, hashed) = self.hashed(0).await?;
        timer.observe_duration();
        Ok(Response::new(pb::HashResponse { header: Some(self.ctx.header(revision)), hash: hashed.hash }))
    }

    async fn hash_kv(&self, request: Request<pb::HashKvRequest>) -> Result<Response<pb::HashKvResponse>, Status> {
        self.ctx.joined_or_has(request.get_ref().revision).await?;
        // The auth state may have changed during the wait.
        self.ctx.for_caller(&request).access()?.administer()?;
        let timer = self.ctx.metrics.mvcc.hash_rev_duration_seconds.start_timer();
        let (revision, hashed) = self.hashed(request.into_inner().revision).await?;
        timer.observe_duration();
        Ok(Response::new(pb::HashKvResponse {
            header: Some(self.ctx.header(revision)),
            hash: hashed.hash,
            compact_revision: hashed.compact_revision,
            hash_revision: hashed.hash_revision,
        }))
    }

    async fn snapshot(&self, request: Request<pb::SnapshotRequest>) -> Result<Response<Self::SnapshotStream>, Status> {
        let format = snapshot_stream::Format::requested(request.metadata())?;
        let permit = Arc::clone(&self.snapshot_streams).try_acquire_owned().map_err(|_| {
            Status::resource_exhausted(format!(
                "this member is sending {} snapshots already",
                snapshot_stream::STREAMS_MAX
            ))
        })?;
        let ctx = self.ctx.for_caller(&request).lasting();
        let blobs = snapshot_stream::open(&self.ctx, permit, format).await?;
        let mut response = Response::new(ctx.while_permitted(blobs, crate::state::auth::Access::administer).boxed());
        if let Some(name) = request.metadata().get(snapshot_stream::FORMAT_KEY) {
            response.metadata_mut().insert(snapshot_stream::FORMAT_KEY, name.clone());
        }
        Ok(response)
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        let raft = self.ctx.consensus.status();
        if raft.leader != Some(raft.member) {
            return Err(NOT_LEADER.into());
        }
        self.ctx.consensus.move_leader(MemberId(request.into_inner().target_id)).await?;
        Ok(Response::new(pb::MoveLeaderResponse::default()))
    }

    async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Result<Response<pb::DowngradeResponse>, Status> {
        let version = downgrade::serve(&self.ctx, request.get_ref()).await?;
        Ok(Response::new(pb::DowngradeResponse { header: Some(self.ctx.header(self.ctx.mvcc.revision())), version }))
    }
}

#[cfg(test)]
#[path = "maintenance_test.rs"]
mod tests;
