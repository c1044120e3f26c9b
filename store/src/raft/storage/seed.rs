//! Raft's records for a member that starts from etcd's log, and its membership for a snapshot that etcd reads.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::base::planted::{self, Bug};
use crate::raft::base::types::{EntryPayload, LeaderId, Membership, Peer, StoredMembership, Vote, log_id};
use crate::raft::base::wire;
use crate::storage::log::LogId;

/// A member as Raft knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) id: u64,
    pub(crate) peer_urls: Vec<String>,
    pub(crate) is_learner: bool,
}

/// The members in a state's membership record. During a change of voters, the new ones count.
pub(crate) fn nodes(record: Bytes) -> Result<Vec<Node>, wire::Error> {
    let stored = wire::decode_stored_membership(record)?;
    let voters = stored.membership().get_joint_config().last().cloned().unwrap_or_default();
    let node =
        |(id, peer): (&u64, &Peer)| Node { id: *id, peer_urls: peer.urls.clone(), is_learner: !voters.contains(id) };
    Ok(stored.membership().nodes().map(node).collect())
}

fn membership(nodes: Vec<Node>) -> Result<Membership, wire::Error> {
    let voters: BTreeSet<u64> = nodes.iter().filter(|node| !node.is_learner).map(|node| node.id).collect();
    let peers: BTreeMap<u64, Peer> = nodes.into_iter().map(|node| (node.id, Peer { urls: node.peer_urls })).collect();
    Membership::new(vec![voters], peers).map_err(|error| wire::Error::Membership(error.to_string()))
}

/// The membership record of a state that ends at `applied`.
pub(crate) fn membership_record(applied: LogId, nodes: Vec<Node>) -> Result<Bytes, wire::Error> {
    let at = log_id(applied.term, applied.index);
    Ok(wire::encode_stored_membership(&StoredMembership::new(Some(at), membership(nodes)?)))
}

/// The payload of a log entry that sets the membership.
pub(crate) fn membership_entry(nodes: Vec<Node>) -> Result<Bytes, wire::Error> {
    Ok(wire::entry_body(&EntryPayload::Membership(membership(nodes)?)))
}

/// The payload of a log entry without effect.
pub(crate) fn blank_entry() -> Bytes {
    wire::entry_body(&EntryPayload::Blank)
}

/// The vote of a member that knows no leader in `term`. No member has the id 0, so that stands for a vote that was not cast.
pub(crate) fn vote(term: u64, voted_for: u64) -> Bytes {
    wire::encode_vote(&Vote { leader_id: LeaderId { term, voted_for }, committed: false })
}

/// Whether the saved vote is from before `term`, or absent.
pub(crate) fn is_vote_before(vote: Option<Bytes>, term: u64) -> Result<bool, wire::Error> {
    let voted = vote.map(wire::decode_vote).transpose()?.map_or(0, |vote| vote.leader_id.term);
    // The planted bug must get past the start, because it tests the checkers of histories.
    Ok(voted < term && !planted::is(Bug::VoteNotSynced))
}
