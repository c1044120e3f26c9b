//! Writes a fenced state as the `snap` directory of an etcd member, and describes the WAL that goes with it.
//!
//! The files depend only on what the fence freezes, so all members write equal ones. Alarms and the members' names and client
//! URLs are left out: etcd raises and publishes them again.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use fairlead_etcdfile::seed::Seed;
use fairlead_etcdfile::snap;
use fairlead_etcdfile::wal::Position;
use fairlead_proto::served::authpb;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{Purpose, buckets, write_database};
use crate::base::files::failed;
use crate::offline::migration::backend::Backend;
use crate::offline::migration::{Digest, Error, inspect};
use crate::state::fence::Fence;
use crate::state::member::{self, Members};
use crate::storage::engine::Snapshot;
use crate::storage::meta;

/// How far etcd's log begins after the fence. A simple token names the index of its login, and etcd holds a request until it has
/// applied that index. So it must be above those of the logins during the fence, for their tokens to be rejected at once.
const INDEX_GAP: u64 = 100_000_000;

/// The etcd cluster that continues a fenced one. Its members keep their ids, URLs and roles.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct EtcdCluster {
    pub(crate) id: u64,
    /// Of the Raft snapshot that it starts from.
    pub(crate) index: u64,
    members: Vec<buckets::Member>,
}

impl EtcdCluster {
    /// `None` while a change of the members, which was decided before the fence, is unfinished.
    pub(crate) fn of(state: &dyn Snapshot, fence: Fence) -> io::Result<Option<EtcdCluster>> {
        let roster = Members::load(state).map_err(failed)?.roster();
        let ids: Vec<u64> = roster.seats.keys().copied().chain([fence.nonce]).collect();
        let members = roster.seats.into_iter().map(|(id, seat)| buckets::Member {
            id,
            peer_urls: seat.peer_urls,
            is_learner: seat.learner,
            ..Default::default()
        });
        let (id, index) = (member::cluster_id(&ids), fence.index + INDEX_GAP);
        Ok(roster.pending.is_none().then(|| EtcdCluster { id, index, members: members.collect() }))
    }

    fn position(&self) -> Position {
        Position { index: self.index, term: 1 }
    }

    pub(crate) fn seed(&self) -> Seed {
        let ids = |learners| self.members.iter().filter(|it| it.is_learner == learners).map(|it| it.id).collect();
        Seed::new(self.position(), ids(false), ids(true))
    }
}

/// Fills the empty `directory`, syncs it and reads the database back. Returns its revision and its [`content_hash`].
pub(crate) fn export_snap_dir(state: &dyn Snapshot, etcd: &EtcdCluster, directory: &Path) -> io::Result<(i64, u32)> {
    let path = directory.join("db");
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
    write_database(state, &etcd.members, etcd.position(), Purpose::Member, &mut file)?;
    file.sync_all()?;
    let snapshot = etcd.seed().snap(v2_store(state, etcd)?.to_string().into_bytes());
    crate::base::files::replace_file(&directory.join(snap::file_name(etcd.position())), &snapshot)?;
    let summary = inspect(&path, Digest::Ignored, None).map_err(failed)?.summary;
    Ok((summary.header.revision, content_hash(&path).map_err(failed)?))
}

/// A hash of the keys, leases, users and roles, without what may differ between members that were imported from a healthy etcd.
/// etcd 3.4 salts a password on each member, and drops a delete at the compact revision.
fn content_hash(path: &Path) -> Result<u32, Error> {
    let (mut backend, mut hash) = (Backend::open(path)?, 0);
    let compacted = backend.compact_revision;
    for name in [buckets::KEY, buckets::LEASE, buckets::AUTH, buckets::AUTH_USERS, buckets::AUTH_ROLES] {
        backend.scan(name, |key, value| {
            let is_dropped =
                || buckets::parse_revision_key(&key).is_some_and(|(at, is_delete)| is_delete && at.main <= compacted);
            let normal = match name {
                buckets::KEY if is_dropped() => return Ok(()),
                buckets::AUTH_ROLES => buckets::normal_role(&value).map(Into::into),
                buckets::AUTH_USERS => authpb::User::decode(value)
                    .map(|user| authpb::User { password: Default::default(), ..user }.encode_to_vec().into()),
                _ => Ok(value),
            };
            let normal = normal.map_err(|_| Error::malformed(name, &key))?;
            hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, &key), &normal);
            Ok(())
        })?;
    }
    Ok(crc32c::crc32c_append(hash, &compacted.to_be_bytes()))
}

/// The v2 store as etcd saves it, with the members and nothing else.
fn v2_store(state: &dyn Snapshot, etcd: &EtcdCluster) -> io::Result<Value> {
    let mut members = Vec::new();
    for buckets::Member { id, peer_urls, is_learner, .. } in &etcd.members {
        let (path, attributes) =
            (format!("/0/members/{id:x}"), json!({"peerURLs": peer_urls, "isLearner": is_learner}));
        let attributes = leaf(format!("{path}/raftAttributes"), attributes.to_string());
        members.push(directory(path, vec![attributes]));
    }
    let removed = meta::removed(state).map_err(failed)?;
    let removed = removed.iter().map(|id| leaf(format!("/0/removed_members/{id:x}"), String::new())).collect();
    let tables = vec![directory("/0/members".into(), members), directory("/0/removed_members".into(), removed)];
    let root = directory("/".into(), vec![directory("/0".into(), tables), directory("/1".into(), Vec::new())]);
    Ok(json!({"Root": root.1, "CurrentVersion": 2}))
}

/// A node of the v2 store, with the last part of its path.
type Node = (String, Value);

fn node(path: &str, value: &str, children: Value) -> Node {
    let name = path.rsplit('/').next().unwrap_or_default().to_owned();
    (name, json!({"Path": path, "Value": value, "Children": children}))
}

fn leaf(path: String, value: String) -> Node {
    node(&path, &value, Value::Null)
}

fn directory(path: String, children: Vec<Node>) -> Node {
    node(&path, "", Value::Object(children.into_iter().collect::<Map<_, _>>()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::engine::mem::MemEngine;
    use crate::storage::engine::{Batch, Engine as _, Family};

    #[test]
    fn the_hash_covers_a_users_roles_and_not_the_salt_of_its_password() {
        let hash = |password: &'static str, role: &str| {
            let user =
                authpb::User { name: "u".into(), password: password.into(), roles: vec![role.into()], options: None };
            let (engine, mut batch) = (MemEngine::new(), Batch::default());
            batch.put(Family::Meta, [buckets::ours::USER, b"u"].concat(), user.encode_to_vec());
            engine.write(batch).unwrap();
            let mut file = tempfile::NamedTempFile::new().unwrap();
            super::super::export(&*engine.snapshot(), file.as_file_mut()).unwrap();
            content_hash(file.path()).unwrap()
        };
        assert_eq!(hash("one salt", "r"), hash("another", "r"));
        assert_ne!(hash("one salt", "r"), hash("one salt", "root"));
    }
}
