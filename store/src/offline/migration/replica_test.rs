//! A replica that applies etcd's entries, and is opened again.

use std::time::Duration;

use fairlead_etcdfile::raftpb::{self, ConfChange, Entry};
use fairlead_proto::served::etcdserverpb as pb;
use prost::Message;

use super::Replica;
use super::replica::ReplicaError;

/// An `InternalRaftRequest` with `request` in the field `tag`.
fn entry(index: u64, tag: u32, request: &impl Message) -> Entry {
    let mut data = Vec::new();
    prost::encoding::message::encode(tag, request, &mut data);
    Entry { kind: raftpb::ENTRY_NORMAL, term: 2, index, data: data.into() }
}

fn put(index: u64) -> Entry {
    entry(index, 4, &pb::PutRequest { key: "k".into(), value: index.to_string().into(), ..Default::default() })
}

#[test]
fn replica_applies_up_to_an_unknown_request_and_opens_again_there() {
    fn is_send(_: &impl Send) {}
    let root = tempfile::tempdir().unwrap();
    assert!(Replica::open(root.path()).is_err());
    let mut replica = Replica::empty(root.path(), 5, Duration::from_secs(1)).unwrap();
    is_send(&replica);
    let founder = ConfChange { kind: 0, member: 7, context: r#"{"peerURLs":["http://a"]}"#.into() };
    let entries = [
        Entry { kind: raftpb::ENTRY_CONF_CHANGE, term: 1, index: 1, data: founder.encode_to_vec().into() },
        put(2),
        entry(3, 8, &pb::LeaseGrantRequest { id: 5, ttl: 60 }),
        entry(4, 1200, &pb::AuthRoleAddRequest { name: "r".into() }),
        put(5),
        entry(6, 7, &pb::CompactionRequest { revision: 3, physical: false }),
        entry(7, 12, &pb::PutRequest::default()),
        put(8),
    ];
    let error = replica.apply(&entries).unwrap_err();
    assert!(matches!(error, ReplicaError::Entry { index: 7, .. }), "{error}");
    assert!(matches!(replica.apply(&[put(8)]), Err(ReplicaError::Entry { index: 8, .. })));
    let hash = replica.hash_kv(0).unwrap();
    assert!(!replica.remove_compacted(Duration::MAX).unwrap());
    replica.flush().unwrap();
    drop(replica);

    assert!(Replica::empty(root.path(), 5, Duration::from_secs(1)).is_err());
    let mut replica = Replica::open(root.path()).unwrap();
    assert_eq!((replica.applied().index, replica.applied().term, replica.hash_kv(0).unwrap()), (6, 2, hash));
    assert!(matches!(replica.hash_kv(2), Err(ReplicaError::Compacted)));
    assert_eq!(replica.members()[0].peer_ur_ls, ["http://a"]);
    assert_eq!((replica.leases().unwrap()[0].granted, &replica.roles().unwrap()[0].name[..]), (60, &b"r"[..]));
    replica.apply(&[put(6), put(7)]).unwrap();
    assert_eq!((replica.revision(), replica.compact_revision()), (4, 3));
}
