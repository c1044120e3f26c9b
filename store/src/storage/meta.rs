//! Apply's own records in the meta family: what has been applied, and under which membership.
//!
//! They ride in the same batch as the data, so that after a crash the data and the applied id agree.

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::storage::engine::{self, Direction, Family, Snapshot};

/// Key of the applied log id: term u64, index u64, big-endian.
pub(crate) const APPLIED: &[u8] = b"applied";
/// Key of the membership, in `raft::wire`'s form.
pub(crate) const MEMBERSHIP: &[u8] = b"membership";

/// Key of the history that the state belongs to: a `raft::Lineage`.
pub(crate) const LINEAGE: &[u8] = b"lineage";

/// Key of the cluster version: u32, big-endian.
pub(crate) const CLUSTER_VERSION: &[u8] = b"cluster-version";

/// Key of the membership change that is decided and not yet in raft's membership: a `member::Step`.
pub(crate) const MEMBER_CHANGE: &[u8] = b"member-change";
/// Key of the target of the downgrade that is enabled, as text.
pub(crate) const DOWNGRADE: &[u8] = b"downgrade";

/// Key of the archive's record: its generation u64, big-endian, and JSON.
pub(crate) const ARCHIVE: &[u8] = b"archive";

/// Key of the timeline and the public keys of the archive of the state that was restored, as JSON.
pub(crate) const ARCHIVE_ORIGIN: &[u8] = b"archive-origin";

/// Front of the keys of the table of applied batches. A member id and a boot number follow.
pub(crate) const BATCHES: &[u8] = b"batch/";

/// Front of the keys of removed members; the member id follows, big-endian. The value is empty.
const REMOVED: &[u8] = b"removed/";

/// The key that marks a member as removed.
pub(crate) fn removed_key(member: u64) -> Bytes {
    [REMOVED, &member.to_be_bytes()].concat().into()
}

/// The ids of all removed members.
pub(crate) fn removed(snapshot: &dyn Snapshot) -> Result<BTreeSet<u64>, engine::Error> {
    let (mut found, to) = (BTreeSet::new(), [REMOVED, &[0xff; 9]].concat());
    snapshot.scan(Family::Meta, REMOVED, Some(&to), Direction::Ascending, &mut |key, _| {
        found.extend(<[u8; 8]>::try_from(&key[REMOVED.len()..]).ok().map(u64::from_be_bytes));
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// Front of the keys of members' incarnations; the member id follows, big-endian. The value is the incarnation, likewise.
const INCARNATION: &[u8] = b"incarnation/";

/// The key of a member's incarnation.
pub(crate) fn incarnation_key(member: u64) -> Bytes {
    [INCARNATION, &member.to_be_bytes()].concat().into()
}

/// [from, to) of all incarnations.
pub(crate) fn incarnation_range() -> (Bytes, Bytes) {
    (Bytes::from_static(INCARNATION), [INCARNATION, &[0xff; 9]].concat().into())
}

/// All members' incarnations.
pub(crate) fn incarnations(snapshot: &dyn Snapshot) -> Result<HashMap<u64, u64>, engine::Error> {
    let number = |bytes: &[u8]| <[u8; 8]>::try_from(bytes).ok().map(u64::from_be_bytes);
    let mut found = HashMap::new();
    let (from, to) = incarnation_range();
    snapshot.scan(Family::Meta, &from, Some(&to), Direction::Ascending, &mut |key, value| {
        if let (Some(member), Some(incarnation)) = (number(&key[INCARNATION.len()..]), number(value)) {
            found.insert(member, incarnation);
        }
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// The applied id's record.
pub(crate) fn encode_applied(term: u64, index: u64) -> Bytes {
    let mut out = BytesMut::with_capacity(16);
    out.put_u64(term);
    out.put_u64(index);
    out.freeze()
}

/// (term, index) of an applied id's record.
pub(crate) fn decode_applied(mut record: Bytes) -> Result<(u64, u64), engine::Error> {
    if record.remaining() != 16 {
        let reason = format!("the applied id has {} bytes, not 16", record.remaining());
        return Err(engine::Error::Io { operation: "read", reason });
    }
    Ok((record.get_u64(), record.get_u64()))
}

/// (term, index) of the last entry in the state.
pub(crate) fn applied(snapshot: &dyn Snapshot) -> Result<Option<(u64, u64)>, engine::Error> {
    snapshot.get(Family::Meta, APPLIED)?.map(decode_applied).transpose()
}

/// The cluster version that the state records.
pub(crate) fn cluster_version(snapshot: &dyn Snapshot) -> Result<Option<u32>, engine::Error> {
    let Some(record) = snapshot.get(Family::Meta, CLUSTER_VERSION)? else { return Ok(None) };
    let malformed = |_| {
        let reason = format!("the cluster version has {} bytes, not 4", record.len());
        engine::Error::Io { operation: "read", reason }
    };
    Ok(Some(u32::from_be_bytes(record[..].try_into().map_err(malformed)?)))
}

/// The membership that the state knows.
pub(crate) fn membership(snapshot: &dyn Snapshot) -> Result<Option<Bytes>, engine::Error> {
    snapshot.get(Family::Meta, MEMBERSHIP)
}
