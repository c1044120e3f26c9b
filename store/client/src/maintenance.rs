//! A cluster's members and their upkeep.
//!
//! What concerns one member ([`Client::status`], [`Client::hash_kv`], [`Client::snapshot`]) is answered by whichever
//! member's turn it is: narrow the client down with [`Client::only`] first.

use tonic::metadata::MetadataValue;
use tonic::{Request, Status, Streaming};

use fairlead_proto::etcd::etcdserverpb::cluster_client::ClusterClient;
use fairlead_proto::etcd::etcdserverpb::maintenance_client::MaintenanceClient;
use fairlead_proto::usage::usage_client::UsageClient;

use super::error::{Effect, Error};
use super::pb::alarm_request::AlarmAction;
use super::{Channel, Client, pb, usage};

/// The metadata that requests a snapshot's format. A member that supports it repeats it in the response.
const SNAPSHOT_FORMAT: &str = "fairlead-snapshot-format";

fn stub(channel: Channel) -> MaintenanceClient<Channel> {
    MaintenanceClient::new(channel).max_decoding_message_size(usize::MAX)
}

impl Client {
    /// The members; `linearizable` asks for a quorum's agreement.
    ///
    /// # Errors
    /// As for [`Client::range`].
    #[fairlead_task::compiled_once]
    pub async fn member_list(&self, linearizable: bool) -> Result<pb::MemberListResponse, Error> {
        let send = |channel, request| async move { ClusterClient::<Channel>::new(channel).member_list(request).await };
        self.call(Effect::Read, pb::MemberListRequest { linearizable }, send).await
    }

    /// How a member is: version, sizes, leader, term and indexes.
    ///
    /// # Errors
    /// As for [`Client::range`].
    #[fairlead_task::compiled_once]
    pub async fn status(&self) -> Result<pb::StatusResponse, Error> {
        let send = |channel, request| async move { stub(channel).status(request).await };
        self.call(Effect::Read, pb::StatusRequest {}, send).await
    }

    /// What each client asks of a member. etcd, and Fairlead before 0.7, refuse this as `Unimplemented`.
    ///
    /// # Errors
    /// As for [`Client::range`].
    #[fairlead_task::compiled_once]
    pub async fn flows(&self) -> Result<usage::FlowsResponse, Error> {
        let send = |channel, request| async move { UsageClient::<Channel>::new(channel).flows(request).await };
        self.call(Effect::Read, usage::FlowsRequest {}, send).await
    }

    /// The hash of a member's keys at a revision; 0 is the current one.
    ///
    /// # Errors
    /// As for [`Client::range`].
    #[fairlead_task::compiled_once]
    pub async fn hash_kv(&self, revision: i64) -> Result<pb::HashKvResponse, Error> {
        let send = |channel, request| async move { stub(channel).hash_kv(request).await };
        self.call(Effect::Read, pb::HashKvRequest { revision }, send).await
    }

    /// Lists, raises or clears alarms.
    ///
    /// # Errors
    /// As for [`Client::range`] when it lists, else as for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn alarm(&self, request: pb::AlarmRequest) -> Result<pb::AlarmResponse, Error> {
        let effect = if request.action == AlarmAction::Get as i32 { Effect::Read } else { Effect::Write };
        self.call(effect, request, |channel, request| async move { stub(channel).alarm(request).await }).await
    }

    /// Hands leadership to another member. Only the leader does this: see [`Client::only`].
    ///
    /// # Errors
    /// As for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn move_leader(&self, target: u64) -> Result<pb::MoveLeaderResponse, Error> {
        let send = |channel, request| async move { stub(channel).move_leader(request).await };
        self.call(Effect::Write, pb::MoveLeaderRequest { target_id: target }, send).await
    }

    /// A member's whole state, as the file that a restore takes.
    ///
    /// # Errors
    /// As for [`Client::range`].
    #[fairlead_task::compiled_once]
    pub async fn snapshot(&self) -> Result<SnapshotStream, Error> {
        let open = |channel, request| async move { stub(channel).snapshot(request).await };
        Ok(SnapshotStream { parts: self.call(Effect::Read, pb::SnapshotRequest {}, open).await? })
    }

    /// Like [`Client::snapshot`], as Fairlead's own snapshot file inside zstd. The parts have no `remaining_bytes`.
    ///
    /// # Errors
    /// As for [`Client::range`]. The code is `Unimplemented` if the member lacks this format.
    #[fairlead_task::compiled_once]
    pub async fn snapshot_zstd(&self) -> Result<SnapshotStream, Error> {
        let open = |channel, request| async move {
            let mut request = Request::new(request);
            request.metadata_mut().insert(SNAPSHOT_FORMAT, MetadataValue::from_static("zstd"));
            let response = stub(channel).snapshot(request).await?;
            if response.metadata().contains_key(SNAPSHOT_FORMAT) {
                return Ok(response);
            }
            Err(Status::unimplemented(
                "the server cannot send a snapshot in zstd; etcd, proxies and Fairlead up to 0.5.0 send only etcd's format",
            ))
        };
        Ok(SnapshotStream { parts: self.call(Effect::Read, pb::SnapshotRequest {}, open).await? })
    }
}

/// The parts of a snapshot file, in order.
#[derive(Debug)]
pub struct SnapshotStream {
    parts: Streaming<pb::SnapshotResponse>,
}

impl SnapshotStream {
    /// The next part; `None` after the last one.
    ///
    /// # Errors
    /// That the connection was lost: what has come so far is not a snapshot.
    ///
    /// # Cancel safety
    /// Nothing is lost.
    #[fairlead_task::compiled_once]
    pub async fn next(&mut self) -> Result<Option<pb::SnapshotResponse>, Error> {
        let part = self.parts.message().await;
        part.map_err(|status| Error::from_status(Effect::Read, "snapshot stream", status))
    }
}

/// Whether a member of this version answers [`Watch::request_progress`](crate::Watch::request_progress) only after the events
/// before it. Older releases of etcd may not (etcd issues 15220, 17507), and the watch then skips those events.
#[must_use]
pub fn reports_progress_in_order(version: &str) -> bool {
    let mut numbers = version.split(['.', '-', '+']).map(|part| part.parse::<u32>().unwrap_or_default());
    let mut number = || numbers.next().unwrap_or_default();
    match (number(), number(), number()) {
        (3, 4, patch) => patch >= 31,
        (3, 5, patch) => patch >= 13,
        version => version >= (3, 6, 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_trusted_from_the_releases_on_that_have_it_in_order() {
        for (version, trusted) in [
            ("3.4.23", false),
            ("3.4.31", true),
            ("3.5.0", false),
            ("3.5.12", false),
            ("3.5.13", true),
            ("3.6.0-rc.1", true),
            ("3.7.1", true),
            ("4.0.0", true),
            ("3.3.27", false),
            ("", false),
        ] {
            assert_eq!(reports_progress_in_order(version), trusted, "{version}");
        }
    }
}
