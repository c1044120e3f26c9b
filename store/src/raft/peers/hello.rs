//! Who calls whom: checked on every peer call, in both directions.
//!
//! An incarnation is a random number that a data directory gets at its first start and publishes through the log. A member
//! whose incarnation differs from the applied one lives in another directory: its disk was emptied or copied, and what it
//! once acknowledged may be gone. It must not vote or acknowledge again under the old id.
//!
//! Beside the hello, every call and every response carries the sender's version (`member::version`). A call also carries the
//! log id of the caller's membership, by which a member that lags recognises a caller that was added meanwhile.

use std::collections::HashMap;
use std::sync::{Arc, RwLock};

use fairlead_proto::peer::Hello;
use http::{HeaderMap, HeaderName};
use prost::Message;
use tonic::metadata::{AsciiMetadataValue, BinaryMetadataValue, MetadataMap};
use tonic::{Code, Status};

use crate::raft::base::types::{LogId, log_id, term_of};
use crate::raft::storage::lineage;
use crate::raft::storage::lineage::Lineage;
use crate::state::member::version;

const KEY: &str = "fairlead-hello-bin";
const VERSION_KEY: HeaderName = HeaderName::from_static("fairlead-version");
pub(super) const MEMBERSHIP_KEY: &str = "fairlead-membership";
/// The last entry that the callee acknowledged to the caller (`voting`).
const ACKNOWLEDGED_KEY: &str = "fairlead-acknowledged";
/// The ids and incarnations that the caller knows, 8 bytes each, big-endian. Sent only to a callee whose own it does not know.
const HISTORY_KEY: &str = "fairlead-history-bin";
const HISTORY_MEMBERS_MAX: usize = 64;
/// The caller's [`Lineage`].
const LINEAGE_KEY: &str = "fairlead-lineage-bin";
/// In the response to a caller that has been removed.
pub(super) const REMOVED_KEY: &str = "fairlead-removed";

/// The member id of an admitted caller, in the extensions of its request.
#[derive(Clone, Copy)]
pub(crate) struct Caller(pub(crate) u64);

/// This member, as its peers must know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) cluster: u64,
    pub(crate) member: u64,
    pub(crate) incarnation: u64,
}

/// The incarnations that the group has agreed on: filled by apply and from the state at start.
#[derive(Clone, Debug, Default)]
pub(crate) struct Incarnations(Arc<RwLock<HashMap<u64, u64>>>);

impl Incarnations {
    /// Replaces all, at start and after a snapshot install.
    pub(crate) fn replace(&self, all: HashMap<u64, u64>) {
        *self.0.write().expect("no holder panics") = all;
    }

    /// Notes one, from apply.
    pub(crate) fn set(&self, member: u64, incarnation: u64) {
        self.0.write().expect("no holder panics").insert(member, incarnation);
    }

    /// The one of `member`, where it has published one.
    pub(crate) fn of(&self, member: u64) -> Option<u64> {
        self.0.read().expect("no holder panics").get(&member).copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.read().expect("no holder panics").is_empty()
    }

    fn encode(&self) -> Vec<u8> {
        let mut all: Vec<_> = self.0.read().expect("no holder panics").iter().map(|(id, disk)| [*id, *disk]).collect();
        all.sort_unstable();
        all.into_iter().take(HISTORY_MEMBERS_MAX).flatten().flat_map(u64::to_be_bytes).collect()
    }

    /// A member of which the caller knows another incarnation.
    fn conflict(&self, metadata: &MetadataMap) -> Option<u64> {
        let bytes = metadata.get_bin(HISTORY_KEY)?.to_bytes().ok()?;
        let mut pairs = bytes.as_chunks::<8>().0.as_chunks::<2>().0.iter().map(|pair| pair.map(u64::from_be_bytes));
        pairs.find(|[member, theirs]| self.of(*member).is_some_and(|ours| ours != *theirs)).map(|[member, _]| member)
    }
}

/// Adds the hello for `target` to a call.
pub(crate) fn put(metadata: &mut MetadataMap, me: Identity, target: u64, incarnations: &Incarnations) {
    let hello = Hello {
        cluster_id: me.cluster,
        from: me.member,
        to: target,
        incarnation: me.incarnation,
        to_incarnation: incarnations.of(target).unwrap_or(0),
    };
    metadata.insert_bin(KEY, BinaryMetadataValue::from_bytes(&hello.encode_to_vec()));
    if hello.to_incarnation == 0 {
        metadata.insert_bin(HISTORY_KEY, BinaryMetadataValue::from_bytes(&incarnations.encode()));
    }
}

/// The hello among the headers of a call.
pub(crate) fn of(headers: &HeaderMap) -> MetadataMap {
    let header = |key| Some((HeaderName::from_static(key), headers.get(key)?.clone()));
    MetadataMap::from_headers([KEY, HISTORY_KEY].into_iter().filter_map(header).collect())
}

/// Adds this binary's version to a call or a response.
pub(crate) fn put_version(headers: &mut HeaderMap) {
    headers.insert(VERSION_KEY, version::CURRENT.into());
}

/// The version of the sender of a call or a response.
pub(crate) fn version(headers: &HeaderMap) -> u32 {
    headers.get(VERSION_KEY).and_then(|value| value.to_str().ok()?.parse().ok()).unwrap_or(version::FIRST)
}

/// Term and index of the caller's membership.
pub(crate) fn membership(headers: &HeaderMap) -> Option<(u64, u64)> {
    term_and_index(headers, MEMBERSHIP_KEY)
}

pub(super) fn put_acknowledged(metadata: &mut MetadataMap, id: Option<LogId>) {
    if let Some(value) = id.and_then(|id| format!("{}.{}", term_of(&id), id.index()).parse().ok()) {
        metadata.insert(ACKNOWLEDGED_KEY, value);
    }
}

pub(crate) fn acknowledged(headers: &HeaderMap) -> Option<LogId> {
    term_and_index(headers, ACKNOWLEDGED_KEY).map(|(term, index)| log_id(term, index))
}

pub(super) fn put_lineage(metadata: &mut MetadataMap, lineage: &lineage::Shared) {
    metadata.insert_bin(LINEAGE_KEY, BinaryMetadataValue::from_bytes(&lineage.lock().own.encode()));
}

/// Keeps a whole lineage that the call has already.
pub(super) fn put_origin(metadata: &mut MetadataMap, lineage: &lineage::Shared) {
    if let Some(origin) = lineage.lock().own.only_origin().filter(|_| !metadata.contains_key(LINEAGE_KEY)) {
        metadata.insert_bin(LINEAGE_KEY, BinaryMetadataValue::from_bytes(&origin.encode()));
    }
}

/// Empty if the call has none.
pub(crate) fn lineage(headers: &HeaderMap) -> Lineage {
    let Some(value) = headers.get(LINEAGE_KEY) else { return Lineage::default() };
    let metadata =
        MetadataMap::from_headers([(HeaderName::from_static(LINEAGE_KEY), value.clone())].into_iter().collect());
    Lineage::decode(&metadata.get_bin(LINEAGE_KEY).and_then(|value| value.to_bytes().ok()).unwrap_or_default())
}

fn term_and_index(headers: &HeaderMap, key: &str) -> Option<(u64, u64)> {
    let (term, index) = headers.get(key)?.to_str().ok()?.split_once('.')?;
    Some((term.parse().ok()?, index.parse().ok()?))
}

/// What the callee knows of a caller's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Member,
    Unknown,
    Removed,
}

/// Why a caller is turned away.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refused {
    #[error("the caller is not a Fairlead member: the request has no valid identity header")]
    Stranger,
    #[error("cluster id mismatch: caller {theirs:x}, this member {ours:x}")]
    Cluster { theirs: u64, ours: u64 },
    #[error(
        "the request is for member {wanted:x}, but this is member {ours:x}: check the peer URLs for a duplicate address"
    )]
    Misdirected { wanted: u64, ours: u64 },
    #[error("member {0:x} sent a peer request to itself: check the peer URLs")]
    Self_(u64),
    #[error("caller {0:x} is not a member of this cluster")]
    NotMember(u64),
    #[error("caller {0:x} has been permanently removed from the cluster")]
    Removed(u64),
    #[error(
        "caller {member:x} has version {theirs} and the cluster has version {cluster}: start it with a newer binary"
    )]
    TooOld { member: u64, theirs: u32, cluster: u32 },
    #[error(
        "member {member:x} uses a different data directory than the cluster has recorded: its disk was emptied or copied"
    )]
    CallerReplaced { member: u64 },
    #[error(
        "this member ({member:x}) uses a different data directory than the cluster has recorded: its disk was emptied or copied"
    )]
    WeAreReplaced { member: u64 },
    #[error(
        "caller {caller:x} has another history, with a different data directory of member {member:x}: run `fairlead member recover`"
    )]
    OtherHistory { caller: u64, member: u64 },
    #[error("the caller is of the cluster from before this member's restore: stop it, and restore it too")]
    Survivor,
    #[error("caller {caller:x} has another history: {}; see docs/recovery.md", crate::raft::storage::divergence::cause(*term))]
    Diverged { caller: u64, term: u64 },
}

impl From<Refused> for Status {
    fn from(refused: Refused) -> Self {
        let mut status = Status::new(Code::FailedPrecondition, refused.to_string());
        if matches!(refused, Refused::Removed(_)) {
            status.metadata_mut().insert(REMOVED_KEY, AsciiMetadataValue::from_static("true"));
        }
        status
    }
}

/// The caller's member id, if this member may talk to it.
pub(crate) fn check(
    metadata: &MetadataMap,
    me: Identity,
    incarnations: &Incarnations,
    standing: impl FnOnce(u64) -> Standing,
) -> Result<u64, Refused> {
    let bytes = metadata.get_bin(KEY).and_then(|value| value.to_bytes().ok()).ok_or(Refused::Stranger)?;
    let hello = Hello::decode(bytes).map_err(|_| Refused::Stranger)?;
    if hello.cluster_id != me.cluster {
        return Err(Refused::Cluster { theirs: hello.cluster_id, ours: me.cluster });
    }
    // Before a removal, which ends the caller and holds only in this member's history.
    if let Some(member) = incarnations.conflict(metadata) {
        return Err(Refused::OtherHistory { caller: hello.from, member });
    }
    // Before the callee's id: the address that a removed member calls may belong to a successor by now.
    let standing = standing(hello.from);
    if standing == Standing::Removed {
        return Err(Refused::Removed(hello.from));
    }
    if hello.to != me.member {
        return Err(Refused::Misdirected { wanted: hello.to, ours: me.member });
    }
    if hello.from == me.member {
        return Err(Refused::Self_(me.member));
    }
    if standing == Standing::Unknown {
        return Err(Refused::NotMember(hello.from));
    }
    if incarnations.of(hello.from).is_some_and(|known| known != hello.incarnation) {
        return Err(Refused::CallerReplaced { member: hello.from });
    }
    if hello.to_incarnation != 0 && hello.to_incarnation != me.incarnation {
        return Err(Refused::WeAreReplaced { member: me.member });
    }
    Ok(hello.from)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(from: Identity, to: u64, known: &Incarnations) -> MetadataMap {
        let mut metadata = MetadataMap::new();
        put(&mut metadata, from, to, known);
        metadata
    }

    #[test]
    fn a_caller_from_another_history_is_neither_admitted_nor_told_that_it_is_removed() {
        let [me, peer] = [1, 3].map(|member| Identity { cluster: 1, member, incarnation: member * 10 });
        let (ours, theirs) = (Incarnations::default(), Incarnations::default());
        ours.replace([(1, 10), (2, 20)].into());
        theirs.replace([(2, 20), (3, 30)].into());
        let check = |standing| check(&of(&call(peer, 1, &theirs).into_headers()), me, &ours, |_| standing);
        assert_eq!(check(Standing::Member), Ok(3));
        theirs.set(2, 21);
        for standing in [Standing::Member, Standing::Removed] {
            assert_eq!(check(standing), Err(Refused::OtherHistory { caller: 3, member: 2 }));
        }
    }

    #[test]
    fn only_the_right_caller_is_let_in() {
        let me = Identity { cluster: 1, member: 2, incarnation: 3 };
        let peer = Identity { cluster: 1, member: 4, incarnation: 5 };
        let known = Incarnations::default();
        known.set(4, 5);
        known.set(2, 3);
        let standing = |id| match id {
            4 => Standing::Member,
            8 => Standing::Removed,
            _ => Standing::Unknown,
        };
        let check = |metadata: &MetadataMap, me, known: &Incarnations| check(metadata, me, known, standing);
        assert_eq!(check(&call(Identity { member: 8, ..peer }, 7, &known), me, &known), Err(Refused::Removed(8)));
        assert_eq!(check(&call(Identity { member: 9, ..peer }, 2, &known), me, &known), Err(Refused::NotMember(9)));
        assert_eq!(check(&call(peer, 2, &known), me, &known), Ok(4));
        assert_eq!(check(&MetadataMap::new(), me, &known), Err(Refused::Stranger));
        let other = Identity { cluster: 9, ..peer };
        assert_eq!(check(&call(other, 2, &known), me, &known), Err(Refused::Cluster { theirs: 9, ours: 1 }));
        assert_eq!(check(&call(peer, 7, &known), me, &known), Err(Refused::Misdirected { wanted: 7, ours: 2 }));
        assert_eq!(check(&call(me, 2, &known), me, &known), Err(Refused::Self_(2)));
        let wiped = Identity { incarnation: 6, ..peer };
        assert_eq!(check(&call(wiped, 2, &known), me, &known), Err(Refused::CallerReplaced { member: 4 }));
        let wiped_me = Identity { incarnation: 8, ..me };
        assert_eq!(check(&call(peer, 2, &known), wiped_me, &known), Err(Refused::WeAreReplaced { member: 2 }));
    }
}
