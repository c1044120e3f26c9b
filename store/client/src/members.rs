//! Changes of a cluster's membership. [`Client::member_list`] reads it.

use fairlead_proto::etcd::etcdserverpb::cluster_client::ClusterClient;

use super::error::{Effect, Error};
use super::{Channel, Client, pb};

fn stub(channel: Channel) -> ClusterClient<Channel> {
    ClusterClient::new(channel)
}

impl Client {
    /// Adds a voting member or a learner.
    ///
    /// # Errors
    /// As for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn member_add(&self, peer_urls: Vec<String>, is_learner: bool) -> Result<pb::MemberAddResponse, Error> {
        let request = pb::MemberAddRequest { peer_ur_ls: peer_urls, is_learner };
        self.call(Effect::Write, request, |channel, request| async move { stub(channel).member_add(request).await })
            .await
    }

    /// Removes a member.
    ///
    /// # Errors
    /// As for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn member_remove(&self, id: u64) -> Result<pb::MemberRemoveResponse, Error> {
        let request = pb::MemberRemoveRequest { id };
        self.call(Effect::Write, request, |channel, request| async move { stub(channel).member_remove(request).await })
            .await
    }

    /// Replaces a member's peer URLs.
    ///
    /// # Errors
    /// As for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn member_update(&self, id: u64, peer_urls: Vec<String>) -> Result<pb::MemberUpdateResponse, Error> {
        let request = pb::MemberUpdateRequest { id, peer_ur_ls: peer_urls };
        self.call(Effect::Write, request, |channel, request| async move { stub(channel).member_update(request).await })
            .await
    }

    /// Promotes a learner that has caught up to a voting member.
    ///
    /// # Errors
    /// As for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn member_promote(&self, id: u64) -> Result<pb::MemberPromoteResponse, Error> {
        let request = pb::MemberPromoteRequest { id };
        self.call(Effect::Write, request, |channel, request| async move { stub(channel).member_promote(request).await })
            .await
    }
}
