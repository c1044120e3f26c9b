//! What a starting member can learn of its past from its cluster. `tasks::settle` decides with it.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use fairlead_proto::peer::Frame;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};

use crate::base::flow::Client;
use crate::raft::base::trace::Trace;
use crate::raft::base::types::{LogId, Vote, VoteRequest};
use crate::raft::base::wire;
use crate::raft::node::Node;
use crate::state::apply::Proposal;
use crate::state::command::Unserved;
use crate::state::jump::Jump;
use crate::state::member::version;

/// What has become of a jump of the revision.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Jumped {
    /// While the fence of `back-to-etcd` is set, it takes effect with the cancellation.
    Applied,
    /// A member runs an older binary, or the leader has yet to raise the cluster version.
    NeedsVersion,
}

impl Node {
    /// Lets clients in.
    pub(crate) fn settle(&self) {
        self.replica.settled.set(()).ok();
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.replica.settled.initialized()
    }

    /// From now on this member neither votes nor campaigns, until it has caught up or has heard every voter.
    pub(crate) fn abstain(&self) {
        self.replica.voting.abstain();
    }

    /// Waits until this member has applied all that its cluster has committed. Unlike a client's read, it is never held.
    pub(crate) async fn catch_up(&self) -> Result<(), Unserved> {
        tokio::select! {
            biased;
            caught_up = self.reads.barrier() => caught_up?,
            never = self.hear_voters() => match never {},
        }
        self.replica.voting.end_abstention(None);
        Ok(())
    }

    /// Ends an abstention once every other voter has said where its log ends. What this member may have acknowledged is in
    /// the longest of those logs, so it then votes as if it had that.
    async fn hear_voters(&self) -> std::convert::Infallible {
        let mut ends = BTreeMap::new();
        while self.replica.voting.abstains() {
            let voters = self.other_voters();
            let ask = async |id| Some((id, self.log_end_of(id).await?));
            let asking: FuturesUnordered<_> = voters.iter().copied().map(ask).collect();
            ends.extend(asking.collect::<Vec<_>>().await.into_iter().flatten());
            if voters.iter().all(|id| ends.contains_key(id)) {
                self.replica.voting.end_abstention(ends.values().copied().max().flatten());
            }
            sleep(self.replica.timing.heartbeat).await;
        }
        std::future::pending().await
    }

    fn other_voters(&self) -> Vec<u64> {
        self.replica.effective_membership().voter_ids().filter(|id| *id != self.replica.me).collect()
    }

    /// Asks for a pre-vote that cannot be granted, since every release names its last entry in the response.
    async fn log_end_of(&self, voter: u64) -> Option<Option<LogId>> {
        let request = VoteRequest::new(Vote::new(0, self.replica.me), None);
        let mut client = self.peers.raft(voter)?;
        let call = client.pre_vote(Frame { body: wire::encode_vote_request(&request) });
        let response = timeout(self.peers.with_distance(self.replica.timing.election), call).await.ok()?.ok()?;
        Some(wire::decode_vote_response(response.into_inner().body).ok()?.last_log_id)
    }

    /// Whether another voter serves clients. The cluster then has not lost its past, or has dealt with that.
    pub(crate) async fn has_settled_peer(&self) -> bool {
        let ask = |id| self.peers.bulletin_of(id, self.replica.timing.election);
        let asking: FuturesUnordered<_> = self.other_voters().into_iter().map(ask).collect();
        asking.any(|response| std::future::ready(response.is_some_and(|it| !it.unwrap_or_default().is_settling))).await
    }

    /// For each other voter that responds, whether it still holds its clients.
    pub(crate) async fn others_settle(&self) -> Vec<bool> {
        let ask = |id| self.peers.bulletin_of(id, self.replica.timing.election);
        let responses = futures::future::join_all(self.other_voters().into_iter().map(ask)).await;
        responses.into_iter().flatten().map(|it| it.unwrap_or_default().is_settling).collect()
    }

    pub(crate) async fn jump(&self, jump: Jump) -> Result<Jumped, Unserved> {
        self.replica.wants_jump.store(true, Ordering::Relaxed);
        if self.replica.cluster_version() < version::JUMPS {
            return Ok(Jumped::NeedsVersion);
        }
        self.writes.submit(Proposal::Jump(jump), &Client::Member, &Trace::default()).await?;
        Ok(Jumped::Applied)
    }
}
