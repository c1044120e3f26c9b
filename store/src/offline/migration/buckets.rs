//! The names and record formats of etcd's buckets, and the records of our state that correspond to them.

use fairlead_proto::served::etcdserverpb as pb;
use serde::{Deserialize, Serialize};

use crate::state::mvcc::Revision;

pub(super) const ALARM: &str = "alarm";
pub(super) const AUTH: &str = "auth";
pub(super) const AUTH_ROLES: &str = "authRoles";
pub(super) const AUTH_USERS: &str = "authUsers";
pub(super) const CLUSTER: &str = "cluster";
pub(super) const KEY: &str = "key";
pub(super) const LEASE: &str = "lease";
pub(super) const MEMBERS: &str = "members";
pub(super) const MEMBERS_REMOVED: &str = "members_removed";
pub(super) const META: &str = "meta";
/// Our own, which etcd ignores: the table of applied batches.
pub(super) const BATCHES: &str = "fairlead_batches";
/// Our own, which etcd ignores: the record of the fence.
pub(super) const FENCE: &str = "fairlead_fence";
/// Our own, which etcd ignores: the jumps of the revision, under the consistent index at which the file was written.
pub(super) const SKIPPED: &str = "fairlead_skipped";
/// Our own, which etcd ignores: a compact revision that may lack deletes.
pub(super) const PARTIAL: &str = "fairlead_partial";
/// Our own, which etcd ignores: the table of request IDs, without the responses.
pub(super) const REQUESTS: &str = "fairlead_requests";
/// Our own, which etcd ignores: the name of the archive's timeline.
pub(super) const TIMELINE: &str = "fairlead_timeline";

/// Keys of the bucket `auth`.
pub(super) const AUTH_ENABLED: &[u8] = b"authEnabled";
pub(super) const AUTH_REVISION: &[u8] = b"authRevision";

/// Keys of the bucket `meta`.
pub(super) const CONF_STATE: &[u8] = b"confState";
pub(super) const CONSISTENT_INDEX: &[u8] = b"consistent_index";
pub(super) const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";
pub(super) const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
pub(super) const STORAGE_VERSION: &[u8] = b"storageVersion";
pub(super) const TERM: &[u8] = b"term";

/// Keys and key prefixes of `Family::Meta`; see `docs/design/disk-format.md`.
pub(super) mod ours {
    pub(in crate::offline::migration) const AUTH_ENABLED: &[u8] = b"auth/enabled";
    pub(in crate::offline::migration) const AUTH_REVISION: &[u8] = b"auth/revision";
    pub(in crate::offline::migration) const ROLE: &[u8] = b"auth/role/";
    pub(in crate::offline::migration) const USER: &[u8] = b"auth/user/";
    pub(in crate::offline::migration) const REMOVED: &[u8] = b"removed/";
}

/// A key of the bucket `key`: main revision, `_`, sub-revision, and `t` for a tombstone.
pub(super) fn revision_key(revision: Revision, tombstone: bool) -> Vec<u8> {
    let mark: &[u8] = if tombstone { b"t" } else { b"" };
    [&revision.main.to_be_bytes()[..], b"_", &revision.sub.to_be_bytes(), mark].concat()
}

pub(super) fn parse_revision_key(key: &[u8]) -> Option<(Revision, bool)> {
    let (main, rest) = key.split_first_chunk()?;
    let (sub, mark) = rest.strip_prefix(b"_")?.split_first_chunk()?;
    let revision = Revision { main: i64::from_be_bytes(*main), sub: i64::from_be_bytes(*sub) };
    (matches!(mark, b"" | b"t") && revision.main >= 0 && revision.sub >= 0).then_some((revision, !mark.is_empty()))
}

/// A value of the bucket `lease`.
#[derive(prost::Message)]
pub(super) struct Lease {
    #[prost(int64, tag = "1")]
    pub(super) id: i64,
    #[prost(int64, tag = "2")]
    pub(super) granted: i64,
    #[prost(int64, tag = "3")]
    pub(super) remaining: i64,
    /// Our checkpoint, in a field that etcd skips. Unless its own checkpoints are on, etcd would cut every renewal to `remaining`.
    #[prost(int64, tag = "1000")]
    pub(super) checkpoint: i64,
}

/// A value of the bucket `authRoles` without what depends on etcd's sorting: the order of the permissions, and repeated ones.
pub(super) fn normal_role(record: &[u8]) -> Result<Vec<u8>, prost::DecodeError> {
    let mut role = <fairlead_proto::served::authpb::Role as prost::Message>::decode(record)?;
    role.key_permission.sort_by(|a, b| (&a.key, &a.range_end, a.perm_type).cmp(&(&b.key, &b.range_end, b.perm_type)));
    role.key_permission.dedup();
    Ok(prost::Message::encode_to_vec(&role))
}

/// A member as JSON, whole or in part: in the bucket `members`, in the v2 store and in log entries.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Member {
    pub(super) id: u64,
    #[serde(rename = "peerURLs", deserialize_with = "list_or_null")]
    pub(super) peer_urls: Vec<String>,
    #[serde(rename = "isLearner", skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_learner: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) name: String,
    #[serde(rename = "clientURLs", deserialize_with = "list_or_null", skip_serializing_if = "Vec::is_empty")]
    pub(super) client_urls: Vec<String>,
}

/// Go writes an empty list as `null`.
fn list_or_null<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

impl From<Member> for pb::Member {
    fn from(Member { id, peer_urls, is_learner, name, client_urls }: Member) -> pb::Member {
        pb::Member { id, name, peer_ur_ls: peer_urls, client_ur_ls: client_urls, is_learner }
    }
}
