//! The store's [`Replica`], read in the terms of etcd's client API, so that both sides of a comparison have the same types.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use fairlead_etcd_client::mvccpb::KeyValue;
use fairlead_etcd_client::pb;
use fairlead_etcdfile::raftpb::Entry;
use fairlead_etcdfile::wal::Position;
use fairlead_proto::served::etcdserverpb as served;
use fairlead_store::offline::migration::{RaftSnapshot, Replica};
use fairlead_store::storage::log::LogId;
use prost::Message as _;

use crate::cluster::Version;
use crate::compare::{Tables, describe_role};
use crate::wire::Snapshot;

/// etcd's is not known. With the shortest one, leases keep the TTL that was requested.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(1);
/// The time for freeing compacted rows after a batch of entries.
const REMOVAL_TIME: Duration = Duration::from_millis(20);
/// Changes that are read at a time, in bytes. Each read walks the history from its start.
const CHANGES_BYTES_MAX: usize = 64 << 20;

pub(crate) struct State(Replica);

impl State {
    pub(crate) fn from_snapshot(directory: &Path, database: &Path, snapshot: &Snapshot) -> io::Result<State> {
        let at = Position { index: snapshot.at.index, term: snapshot.at.term };
        let snapshot = RaftSnapshot::new(at, &snapshot.v2_store, &snapshot.learners);
        Replica::from_database(directory, database, Some(snapshot), ELECTION_TIMEOUT, None)
            .map(State)
            .map_err(io::Error::other)
    }

    pub(crate) fn empty(directory: &Path, version: Version) -> io::Result<State> {
        Replica::empty(directory, version.minor().into(), ELECTION_TIMEOUT).map(State).map_err(io::Error::other)
    }

    pub(crate) fn open(directory: &Path) -> io::Result<State> {
        Replica::open(directory).map(State).map_err(io::Error::other)
    }

    pub(crate) fn applied(&self) -> LogId {
        let Position { index, term } = self.0.applied();
        LogId { term, index }
    }

    pub(crate) fn apply(&mut self, entries: &[Entry]) -> io::Result<()> {
        self.0.apply(entries).and_then(|()| self.0.remove_compacted(REMOVAL_TIME)).map(drop).map_err(io::Error::other)
    }

    pub(crate) fn flush(&self) -> io::Result<()> {
        self.0.flush().map_err(io::Error::other)
    }

    /// The revision and the compact revision.
    pub(crate) fn revisions(&self) -> (i64, i64) {
        (self.0.revision(), self.0.compact_revision())
    }

    pub(crate) fn hash(&self, revision: i64) -> io::Result<u32> {
        self.0.hash_kv(revision).map(|hashed| hashed.hash).map_err(io::Error::other)
    }

    pub(crate) fn range(&self, request: &pb::RangeRequest) -> io::Result<Vec<KeyValue>> {
        let request = served::RangeRequest::decode(&request.encode_to_vec()[..])?;
        let kvs = self.0.range(&request).map_err(io::Error::other)?.kvs;
        Ok(kvs.iter().map(|kv| KeyValue::decode(&kv.encode_to_vec()[..])).collect::<Result<_, _>>()?)
    }

    /// The changes of whole revisions, beginning with `from` and up to `to`, as a watch has them.
    pub(crate) fn changes(&self, from: i64, to: i64) -> io::Result<Vec<KeyValue>> {
        if from <= self.0.compact_revision() {
            return Err(io::Error::other(format!("revision {from} has been compacted")));
        }
        let (mut changes, mut bytes) = (Vec::new(), 0);
        let visited = self.0.versions(&mut |version| {
            if version.revision > to || (version.sub_revision == 0 && bytes > CHANGES_BYTES_MAX) {
                return ControlFlow::Break(());
            }
            if version.revision >= from {
                bytes += version.record.len() + size_of::<KeyValue>();
                changes
                    .push(KeyValue::decode(version.record).map(|kv| KeyValue { mod_revision: version.revision, ..kv }));
            }
            ControlFlow::Continue(())
        });
        visited.map_err(io::Error::other)?;
        Ok(changes.into_iter().collect::<Result<_, _>>()?)
    }

    pub(crate) fn tables(&self) -> io::Result<Tables> {
        let text = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
        let mut tables = Tables::default();
        tables.leases.extend(self.0.leases().map_err(io::Error::other)?.iter().map(|lease| (lease.id, lease.granted)));
        for user in self.0.users().map_err(io::Error::other)? {
            tables.users.insert(text(&user.name), user.roles.into_iter().collect());
        }
        for role in self.0.roles().map_err(io::Error::other)? {
            let permissions = role.key_permission.iter().map(|it| (it.perm_type, &it.key[..], &it.range_end[..]));
            tables.roles.insert(text(&role.name), describe_role(permissions));
        }
        Ok(tables)
    }

    pub(crate) fn has_v2_keys(&self) -> bool {
        self.0.has_v2_keys()
    }

    /// Its size on disk, with what was still in memory.
    pub(crate) fn disk_bytes(&self) -> io::Result<u64> {
        self.flush().map(|()| self.0.disk_bytes())
    }
}
