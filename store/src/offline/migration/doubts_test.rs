//! Which entries of etcd's log are converted, and which are in doubt.

use std::time::Duration;

use fairlead_etcdfile::raftpb::{self, Entry};
use fairlead_proto::served::{authpb, etcdserverpb as pb};
use pb::AlarmType::{Corrupt, Nospace};
use pb::alarm_request::AlarmAction::{self, Activate, Deactivate};
use pb::request_op::Request::{self, RequestDeleteRange, RequestPut, RequestRange, RequestTxn};
use prost::Message;

use super::Replica;

/// A user, and the auth revision of its token. A revision from the future stands for the current one.
type Caller = (&'static str, u64);
const ROOT: Caller = ("root", 1_000);
const OLD_ROOT: Caller = ("root", 1);
const USER: Caller = ("u", 1_000);

/// An `InternalRaftRequest` with `request` in the field `tag`.
fn by((user, revision): Caller, tag: u32, request: &impl Message) -> Vec<u8> {
    let (mut header, mut data) = (Vec::new(), Vec::new());
    prost::encoding::string::encode(2, &user.to_owned(), &mut header);
    prost::encoding::uint64::encode(3, &revision, &mut header);
    prost::encoding::bytes::encode(100, &header, &mut data);
    prost::encoding::message::encode(tag, request, &mut data);
    data
}

fn put(key: &'static str, lease: i64) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), lease, ..Default::default() }
}

fn get(key: &'static str, revision: i64) -> Request {
    RequestRange(pb::RangeRequest { key: key.into(), revision, ..Default::default() })
}

fn of<const N: usize>(requests: [Request; N]) -> pb::TxnRequest {
    pb::TxnRequest { success: requests.map(|it| pb::RequestOp { request: Some(it) }).into(), ..Default::default() }
}

fn txn<const N: usize>(caller: Caller, requests: [Request; N]) -> Vec<u8> {
    by(caller, 6, &of(requests))
}

fn delete(caller: Caller, key: &'static str) -> Vec<u8> {
    by(caller, 5, &pb::DeleteRangeRequest { key: key.into(), ..Default::default() })
}

fn revoke(caller: Caller, id: i64) -> Vec<u8> {
    by(caller, 9, &pb::LeaseRevokeRequest { id })
}

fn alarm(action: AlarmAction, kind: pb::AlarmType) -> Vec<u8> {
    by(ROOT, 10, &pb::AlarmRequest { action: action.into(), member_id: 7, alarm: kind.into() })
}

/// `u` may use the keys from `a` to `b`. Lease 1 has such a key, lease 2 has another, and lease 3 has none.
fn beginning() -> Vec<Vec<u8>> {
    let options = Some(authpb::UserAddOptions { no_password: true });
    let user = |name: &str| pb::AuthUserAddRequest { name: name.into(), options, ..Default::default() };
    let role = |user: &str, role: &str| pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
    let perm = Some(authpb::Permission { perm_type: 2, key: "a".into(), range_end: "b".into() });
    let mut log = vec![
        by(ROOT, 1100, &user("root")),
        by(ROOT, 1100, &user("u")),
        by(ROOT, 1200, &pb::AuthRoleAddRequest { name: "r".into() }),
        by(ROOT, 1203, &pb::AuthRoleGrantPermissionRequest { name: "r".into(), perm }),
        by(ROOT, 1104, &role("root", "root")),
        by(ROOT, 1104, &role("u", "r")),
        by(ROOT, 1000, &pb::AuthEnableRequest {}),
    ];
    log.extend([1, 2, 3].map(|id| by(ROOT, 8, &pb::LeaseGrantRequest { id, ttl: 60 })));
    log.extend([put("a", 1), put("z", 2)].map(|put| by(ROOT, 4, &put)));
    log
}

fn entries(log: Vec<Vec<u8>>, first: u64) -> Vec<Entry> {
    let entry = |(index, data): (u64, Vec<u8>)| Entry { kind: raftpb::ENTRY_NORMAL, term: 2, index, data: data.into() };
    (first..).zip(log).map(entry).collect()
}

fn replica(directory: &std::path::Path) -> Replica {
    let mut replica = Replica::empty(directory, 5, Duration::from_secs(1)).unwrap();
    replica.apply(&entries(beginning(), 1)).unwrap();
    replica
}

#[test]
fn only_entries_that_etcd_may_have_applied_differently_are_rejected() {
    let (full, nested) = (|| alarm(Activate, Nospace), |key| RequestTxn(of([RequestPut(put(key, 0))])));
    let compact = || by(ROOT, 7, &pb::CompactionRequest { revision: 3, physical: false });
    let inverted = pb::DeleteRangeRequest { key: "a5".into(), range_end: "a1".into(), ..Default::default() };
    let role_add = |caller| by(caller, 1200, &pb::AuthRoleAddRequest { name: "new".into() });
    let cases = [
        (vec![txn(ROOT, [nested("k")]), txn(USER, [nested("a")]), delete(USER, "z"), role_add(USER)], None),
        (vec![full(), txn(ROOT, [nested("k")])], Some("nested Txn during the alarm")),
        (vec![full(), txn(ROOT, [RequestPut(put("j", 0)), nested("k")]), delete(USER, "a"), revoke(USER, 1)], None),
        (vec![full(), alarm(Deactivate, Nospace), txn(ROOT, [nested("k")])], None),
        (vec![full(), delete(OLD_ROOT, "a")], Some("during an alarm")),
        (vec![full(), revoke(USER, 2)], Some("during an alarm")),
        (vec![alarm(Activate, Corrupt), delete(USER, "z"), role_add(ROOT)], None),
        (vec![alarm(Activate, Corrupt), role_add(USER)], Some("during an alarm")),
        (vec![full(), alarm(Activate, Corrupt), alarm(Deactivate, Corrupt), delete(ROOT, "a")], Some("together")),
        (vec![revoke(OLD_ROOT, 3), revoke(USER, 2), revoke(ROOT, 2)], None),
        (vec![revoke(OLD_ROOT, 1)], Some("revocation of a lease by root")),
        (vec![by(USER, 4, &put("a1", 3)), revoke(OLD_ROOT, 3)], Some("revocation of a lease by root")),
        (vec![by(USER, 4, &put("z", 1)), txn(USER, [RequestPut(put("a1", 1))])], None),
        (vec![txn(USER, [RequestPut(put("a1", 2))])], Some("uses a lease")),
        (vec![txn(USER, [RequestPut(put("z", 0))]), txn(USER, [RequestTxn(of([get("z", 0)]))])], None),
        (vec![txn(USER, [nested("z")])], Some("lacks the permission")),
        (vec![txn(USER, [get("z", 0), RequestPut(put("a", 0))])], Some("lacks the permission")),
        (vec![txn(USER, [RequestDeleteRange(inverted)])], Some("ends before it starts")),
        (vec![txn(ROOT, [get("a", 2), RequestPut(put("a", 0))])], None),
        (vec![txn(ROOT, [get("a", 9), RequestPut(put("a", 0))])], Some("gets a revision")),
        (vec![compact(), txn(ROOT, [get("a", 2), RequestPut(put("a", 0))])], Some("gets a revision")),
    ];
    let directory = tempfile::tempdir().unwrap();
    let mut replica = replica(directory.path());
    for (number, (log, expected)) in cases.into_iter().enumerate() {
        // As an import does, this converts the entries without applying them.
        replica.converter.load(&replica.engine).unwrap();
        let failure = entries(log, 100).iter().find_map(|entry| replica.converter.convert(entry).err());
        match (failure.map(|error| error.to_string()), expected) {
            (Some(found), Some(expected)) if found.contains(expected) => {}
            (None, None) => {}
            other => panic!("case {number}: {other:?}"),
        }
    }
}

#[test]
fn a_replica_decides_by_its_state_and_the_history_by_none() {
    let directory = tempfile::tempdir().unwrap();
    let mut replica = replica(directory.path());
    let log = entries(vec![delete(ROOT, "z"), txn(USER, [RequestPut(put("a1", 2))])], replica.applied().index + 1);
    replica.apply(&log).unwrap();
    assert_eq!(replica.revision(), 5);
    replica.converter.convert_earlier(&log[0]).unwrap();
    replica.converter.convert_earlier(&log[1]).unwrap_err();
}
