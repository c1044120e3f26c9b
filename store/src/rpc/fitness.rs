//! What clients see of full disks, and of a member that cannot follow its leader.

use fairlead_proto::served::etcdserverpb as pb;
use tonic::{Code, Status};

use super::Context;
use super::status::Known;

/// For a request that has had no effect. Only on this text does etcd's Go client send a write again, to its next endpoint
/// (`isSafeRetryMutableRPC`).
pub(super) const TRY_ANOTHER_MEMBER: Known =
    Known { code: Code::Unavailable, text: "there is no connection available" };

/// Renewals are forwarded to the leader, and touch neither this member's disk nor its state.
pub(super) fn needs_apply(path: &str) -> bool {
    !super::joining::is_local(path) && path != "/etcdserverpb.Lease/LeaseKeepAlive"
}

impl Context {
    /// Rejects a request that would wait in vain for this member's apply.
    pub(super) fn require_progress(&self) -> Result<(), Status> {
        if self.node.is_left_behind() { Err(TRY_ANOTHER_MEMBER.into()) } else { Ok(()) }
    }

    /// Resolves once [`Context::require_progress`] fails.
    pub(super) async fn left_behind(self) {
        self.node.left_behind().await;
    }

    /// Whether growth would use up the reserve of a disk that the quorum needs.
    pub(super) fn lacks_space(&self) -> bool {
        self.node.full_voters().map_or_else(|| self.disk.low(), |full| !full.is_empty())
    }

    /// The stored alarms, and NOSPACE for the voters whose disks stop growth.
    pub(crate) fn active_alarms(&self) -> Vec<pb::AlarmMember> {
        let full = self.node.full_voters().into_iter().flatten();
        let unlisted = full.filter(|id| !self.alarms.is_active(*id, pb::AlarmType::Nospace));
        let mut alarms = self.alarms.list();
        alarms.extend(unlisted.map(|member_id| pb::AlarmMember { member_id, alarm: pb::AlarmType::Nospace.into() }));
        alarms
    }
}
