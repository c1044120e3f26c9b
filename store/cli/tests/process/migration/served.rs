//! What a store serves, to be compared before and after a move.

use fairlead_etcd_client::{self as etcd, kv};
use fairlead_proto::etcd::etcdserverpb as pb;

use crate::released;

/// Long lists are reduced to a hash, so that a failure is readable.
#[derive(Debug, PartialEq)]
pub(super) struct Served {
    pub(super) revision: i64,
    pub(super) compact_revision: i64,
    pub(super) hash: u32,
    /// The keys now, the keys at the compact revision, and the events since.
    contents: [(usize, u64); 3],
    leases: Vec<String>,
    users_and_roles: [Vec<String>; 2],
}

pub(super) async fn served(client: &etcd::Client) -> Served {
    client.range(kv::key("/")).await.unwrap();
    let pb::HashKvResponse { hash, compact_revision, .. } = client.hash_kv(0).await.unwrap();
    let revision = released::revision_before_jump(client, compact_revision).await;
    let oldest = compact_revision.max(1);
    let lists = [
        released::keys(client, revision).await.unwrap(),
        released::keys(client, oldest).await.unwrap(),
        released::events(client, oldest + 1, revision).await.unwrap(),
    ];
    let hasher = std::hash::BuildHasherDefault::<std::hash::DefaultHasher>::default();
    let contents = lists.map(|list| (list.len(), std::hash::BuildHasher::hash_one(&hasher, list)));
    let users_and_roles = [client.user_list().await.unwrap().users, client.role_list().await.unwrap().roles];
    Served { revision, compact_revision, hash, contents, leases: released::leases(client).await, users_and_roles }
}
