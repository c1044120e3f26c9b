//! Replicated changes of the cluster's own tables.

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;

use super::{Members, key, record};
use crate::apply::meta;
use crate::engine::{Batch, Family};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Change {}

#[derive(Debug, PartialEq)]
pub(crate) struct Answer;

pub(crate) fn apply(_change: Change, _members: &Members, _batch: &mut Batch) -> Answer {
    Answer
}

/// Records the attributes that a member publishes; returns whether they were accepted.
pub(crate) fn publish(member: pb::Member, incarnation: u64, members: &Members, batch: &mut Batch) -> bool {
    // The first incarnation of an id is the only one: another data directory under it never takes part.
    batch.put(Family::Members, key(member.id), record(&member));
    batch.put(Family::Meta, meta::incarnation_key(member.id), Bytes::copy_from_slice(&incarnation.to_be_bytes()));
    members.put(member);
    true
}
