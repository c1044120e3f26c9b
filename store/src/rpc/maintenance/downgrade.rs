//! Downgrade: a replicated target version, one minor version below the cluster's.
//!
//! While one is enabled, the cluster reports the target as its cluster and storage version.
//! Nothing on disk changes its form. The rules and errors are etcd 3.6's.

use fairlead_proto::served::etcdserverpb as pb;
use pb::downgrade_request::DowngradeAction;
use tonic::{Code, Status};

use crate::raft::Trace;
use crate::rpc::cluster::require_version;
use crate::rpc::status::{
    INVALID_DOWNGRADE_TARGET_VERSION, Known, NO_INFLIGHT_DOWNGRADE, WRONG_DOWNGRADE_VERSION_FORMAT,
};
use crate::rpc::{CLUSTER_VERSION, Context};
use crate::state::apply::{Answer, Proposal};
use crate::state::member::{self, Change};

const IN_PROGRESS: Known =
    Known { code: Code::FailedPrecondition, text: "etcdserver: cluster has a downgrade job in progress" };

impl Context {
    /// The cluster and storage version in etcd's numbering: the target of the downgrade, while one is enabled.
    pub(crate) fn cluster_version(&self) -> String {
        self.members.downgrade_target().unwrap_or_else(|| CLUSTER_VERSION.to_owned())
    }
}

pub(super) fn info(ctx: &Context) -> pb::DowngradeInfo {
    let target = ctx.members.downgrade_target();
    pb::DowngradeInfo { enabled: target.is_some(), target_version: target.unwrap_or_default() }
}

/// Serves the request, and returns the cluster's major and minor version from before it.
pub(super) async fn serve(ctx: &Context, request: &pb::DowngradeRequest) -> Result<String, Status> {
    let action =
        DowngradeAction::try_from(request.action).map_err(|_| Status::unknown("etcdserver: unknown method"))?;
    let target = match action {
        DowngradeAction::Cancel => None,
        _ => Some(major_minor(&request.version).ok_or(WRONG_DOWNGRADE_VERSION_FORMAT)?),
    };
    ctx.consensus.read_barrier().await?;
    let (major, minor) = major_minor(&ctx.cluster_version()).ok_or(WRONG_DOWNGRADE_VERSION_FORMAT)?;
    let conflict = if target.is_some() { IN_PROGRESS } else { NO_INFLIGHT_DOWNGRADE };
    if target.is_some() == ctx.members.downgrade_target().is_some() {
        return Err(conflict.into());
    }
    if target.is_some_and(|target| target != (major, minor.saturating_sub(1))) {
        return Err(INVALID_DOWNGRADE_TARGET_VERSION.into());
    }
    if action != DowngradeAction::Validate {
        require_version(ctx).await?;
        let change = Change::downgrade_to(target.map(|(major, minor)| format!("{major}.{minor}.0")));
        let reply = ctx.submit(Proposal::Cluster(change), &Trace::default()).await?;
        if reply.answer != Answer::Cluster(member::Answer::Accepted) {
            return Err(conflict.into());
        }
    }
    Ok(format!("{major}.{minor}"))
}

/// Of `3.6` or `3.6.0`.
fn major_minor(version: &str) -> Option<(u64, u64)> {
    let numbers: Option<Vec<u64>> = version.split('.').map(|number| number.parse().ok()).collect();
    match numbers?[..] {
        [major, minor] | [major, minor, _] => Some((major, minor)),
        _ => None,
    }
}
