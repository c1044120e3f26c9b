//! The messages of etcd's Raft library that appear in its files, with the fields that a reader needs.

use bytes::Bytes;

/// [`Entry::kind`] of a request, or of a new leader's empty entry.
pub const ENTRY_NORMAL: i32 = 0;
/// [`Entry::kind`] of a [`ConfChange`].
pub const ENTRY_CONF_CHANGE: i32 = 1;

/// A log entry.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Entry {
    /// [`ENTRY_NORMAL`] or [`ENTRY_CONF_CHANGE`].
    #[prost(int32, tag = "1")]
    pub kind: i32,
    /// The term of the leader that appended it.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Its position, from 1.
    #[prost(uint64, tag = "3")]
    pub index: u64,
    /// The encoded request or change.
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}

/// What a member must remember besides its log.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct HardState {
    /// The current term.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// The member that it voted for in this term, or 0.
    #[prost(uint64, tag = "2")]
    pub vote: u64,
    /// An index that is known to be committed. Later entries may be committed too.
    #[prost(uint64, tag = "3")]
    pub commit: u64,
}

/// A change of one member.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ConfChange {
    /// 0 adds or promotes a voter, 1 removes a member, 2 updates its URLs, 3 adds a learner.
    #[prost(int32, tag = "2")]
    pub kind: i32,
    /// The member's id.
    #[prost(uint64, tag = "3")]
    pub member: u64,
    /// The member as JSON.
    #[prost(bytes = "bytes", tag = "4")]
    pub context: Bytes,
}
