//! etcd's state in our engine, advanced by etcd's committed entries through the applier that a member uses.
//!
//! Guarantees: after a crash it opens at an earlier entry, with everything as of that entry; an entry that it does not
//! understand changes nothing. All calls block.
//! Does not: decide what is committed, expire leases, start compactions, or lock its directory.

use std::fmt::Display;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fairlead_errors::chain;
use fairlead_etcdfile::raftpb::Entry;
use fairlead_etcdfile::wal::Position;
use fairlead_proto::served::{authpb, etcdserverpb as pb};
use prost::Message;
use serde::{Deserialize, Serialize};

use super::backend::Backend;
use super::buckets::ours;
use super::entries::Converter;
use super::load::{Checkpoints, add_alarms, load};
use super::roster::Roster;
use super::{Digest, Error, Progress, inspect};
use crate::raft;
use crate::raft::offline::{Content, content};
use crate::state::alarm::Alarms;
use crate::state::apply::{Applier, offline_applier};
use crate::state::data_dir::is_present;
use crate::state::lease;
use crate::state::member::version;
use crate::state::mvcc::{self, Hashed, Mvcc, Ranged};
use crate::storage::engine::open::rocks_engine;
use crate::storage::engine::{Batch, Direction, Engine, Family};
use crate::storage::log::{self, LogId};
use crate::storage::meta;

/// The key of [`Record`] in `Family::Meta`.
pub(super) const RECORD: &[u8] = b"etcd-replica";

/// Bytes of entries that are applied in one batch.
const GROUP_BYTES: usize = 256 << 10;

/// Why a [`Replica`] cannot do what was asked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplicaError {
    /// The entry is unknown, malformed or out of order. The entries before it are applied, and the replica can still be read.
    #[error("{reason}")]
    #[non_exhaustive]
    Entry {
        /// etcd's index of the entry.
        index: u64,
        /// A message that names the entry.
        reason: String,
    },
    /// A read names a revision that is compacted.
    #[error("the revision has been compacted")]
    Compacted,
    /// A read names a revision that the replica has not reached.
    #[error("the revision is in the future")]
    FutureRevision,
    /// A file is damaged or missing, or the disk is full. After a failed write, drop the replica and open it again.
    #[error("{0}")]
    Storage(String),
}

fn storage(error: impl std::error::Error) -> ReplicaError {
    ReplicaError::Storage(chain(&error))
}

fn read_failed(error: mvcc::Error) -> ReplicaError {
    match error {
        mvcc::Error::Compacted => ReplicaError::Compacted,
        mvcc::Error::FutureRevision => ReplicaError::FutureRevision,
        error => storage(error),
    }
}

/// What the Raft message says that came with a snapshot's database.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct RaftSnapshot<'a> {
    at: Position,
    v2_store: &'a [u8],
    learners: &'a [u64],
}

impl<'a> RaftSnapshot<'a> {
    /// `v2_store` is the snapshot's `data`, which has the members up to etcd 3.5. `learners` are those of its `ConfState`.
    #[must_use]
    pub fn new(at: Position, v2_store: &'a [u8], learners: &'a [u64]) -> Self {
        RaftSnapshot { at, v2_store, learners }
    }
}

/// One change of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyVersion<'a> {
    /// The revision of the change.
    pub revision: i64,
    /// Its position among the changes of that revision.
    pub sub_revision: i64,
    /// Whether it deletes the key.
    pub is_delete: bool,
    /// An encoded `mvccpb.KeyValue`. That of a delete has only the key.
    pub record: &'a [u8],
}

/// What is known about the last applied entry and the log before it, beside the state.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Provenance {
    /// The ids of the cluster and the member whose files it was read from, if it was.
    pub(super) owner: Option<(u64, u64)>,
    /// [`digest`] of the last applied entry, unless a snapshot stands for that.
    pub(super) digest: Option<u32>,
    /// The index of the last entry that may have changed members, users or roles.
    pub(super) reconfigured: u64,
}

/// Written with every batch, so that it always belongs to the applied entry.
#[derive(Serialize, Deserialize)]
struct Record<C> {
    binary: String,
    converter: C,
    provenance: Provenance,
}

/// Another binary may convert or apply entries differently.
fn binary() -> String {
    format!("{} (cluster version {})", env!("CARGO_PKG_VERSION"), version::CURRENT)
}

/// Tells entries of equal index and term apart, as after a restore: a request has an id that is never used again.
pub(super) fn digest(entry: &Entry) -> u32 {
    crc32c::crc32c(&entry.data)
}

/// Our entry for `entry`, which must follow `last`.
fn convert(
    converter: &mut Converter,
    provenance: &mut Provenance,
    entry: &Entry,
    last: Position,
) -> Result<log::Entry, ReplicaError> {
    let Entry { index, term, .. } = *entry;
    let rejected = |reason: &dyn Display| ReplicaError::Entry { index, reason: reason.to_string() };
    if index.checked_sub(1) != Some(last.index) || term < last.term {
        let (before, its_term) = (last.index, last.term);
        return Err(rejected(&format!("entry {index} of term {term} does not follow {before} of term {its_term}")));
    }
    let payload = converter.convert(entry).map_err(|error| rejected(&error))?;
    provenance.digest = Some(digest(entry));
    if Converter::reconfigures(entry) {
        provenance.reconfigured = index;
    }
    Ok(log::Entry { id: LogId { term, index: last.index }, payload })
}

fn record(converter: &Converter, provenance: Provenance) -> Result<Vec<u8>, ReplicaError> {
    serde_json::to_vec(&Record { binary: binary(), converter, provenance }).map_err(storage)
}

/// etcd's state, as of one entry of its log.
pub struct Replica {
    applier: Applier,
    pub(super) mvcc: Mvcc,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) converter: Converter,
    pub(super) provenance: Provenance,
    applied: Position,
    /// After a failed write, the tables in memory are ahead of the engine.
    has_failed: bool,
}

impl Replica {
    /// Creates it in `directory`, which must be absent or empty, from the bbolt file `database`. Without `snapshot`, the
    /// position and the members are those in the file, whose term is 0 for etcd 3.4. `election_timeout` is etcd's: it
    /// decides the shortest TTL.
    ///
    /// # Errors
    /// [`ReplicaError::Storage`]. The directory must then be removed, as after a crash before this returns.
    pub fn from_database(
        directory: &Path,
        database: &Path,
        snapshot: Option<RaftSnapshot<'_>>,
        election_timeout: Duration,
        progress: Option<Progress>,
    ) -> Result<Replica, ReplicaError> {
        let read = || {
            inspect(database, Digest::IfPresent, progress)?;
            let mut backend = Backend::open(database)?;
            let mut converter = Converter::for_database(&mut backend, election_timeout)?;
            let stored = Position { index: backend.consistent_index, term: backend.term };
            let at = snapshot.map_or(stored, |snapshot| snapshot.at);
            if stored.index > at.index {
                let problem = format!("it is at entry {}, after its snapshot at {}", stored.index, at.index);
                return Err(Error::Invalid(problem));
            }
            let v2_store = snapshot.map(|it| it.v2_store).filter(|json| !json.is_empty());
            converter.roster = match v2_store.map(Roster::from_v2_store).transpose()? {
                Some(roster) if !backend.is_from_3_6_on() => roster,
                v2 => Roster { v2_keys: v2.unwrap_or_default().v2_keys, ..Roster::from_backend(&mut backend)? },
            }
            .with_learners(snapshot.map_or(&[], |it| it.learners));
            Ok((backend, converter, at))
        };
        let (mut backend, converter, at) = read().map_err(super::source::about(database)).map_err(storage)?;
        Replica::create(directory, Some(&mut backend), converter, at, Provenance::default(), progress)
    }

    /// Creates it in `directory`, which must be absent or empty, for a log that starts at entry 1. `etcd_minor` is 5 for
    /// etcd 3.5.
    ///
    /// # Errors
    /// As [`Replica::from_database`].
    pub fn empty(directory: &Path, etcd_minor: u32, election_timeout: Duration) -> Result<Replica, ReplicaError> {
        let converter = Converter::new(etcd_minor >= 5, etcd_minor >= 6, election_timeout);
        Replica::create(directory, None, converter, Position::default(), Provenance::default(), None)
    }

    /// `converter` has the members as of `at`.
    pub(super) fn create(
        directory: &Path,
        backend: Option<&mut Backend>,
        converter: Converter,
        at: Position,
        provenance: Provenance,
        progress: Option<Progress>,
    ) -> Result<Replica, ReplicaError> {
        if directory.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(ReplicaError::Storage(format!("{} is not empty", directory.display())));
        }
        let engine = raft::open_state(directory, rocks_engine()).map_err(storage)?;
        let mut batch = Batch::default();
        if let Some(backend) = backend {
            load(backend, &*engine, Checkpoints::Dropped, progress).map_err(storage)?;
            add_alarms(backend, &mut batch).map_err(storage)?;
        }
        batch.put(Family::Meta, meta::CLUSTER_VERSION, version::OPERATIONS.to_be_bytes().to_vec());
        if let Some(index) = at.index.checked_sub(1) {
            batch.put(Family::Meta, meta::APPLIED, meta::encode_applied(at.term, index));
        }
        batch.put(Family::Meta, RECORD, record(&converter, provenance)?);
        engine.write(batch).and_then(|()| engine.flush()).map_err(storage)?;
        Replica::in_engine(engine)
    }

    /// Opens it again, at the entry that [`Replica::applied`] then returns: that of the last flush, or a later one.
    ///
    /// # Errors
    /// [`ReplicaError::Storage`] if it is absent, unfinished, damaged, in use, or from another version of the binary.
    pub fn open(directory: &Path) -> Result<Replica, ReplicaError> {
        if !is_present(&directory.join("CURRENT")) {
            return Err(ReplicaError::Storage(format!("{} has no converted state", directory.display())));
        }
        Replica::in_engine(raft::open_state(directory, rocks_engine()).map_err(storage)?)
    }

    fn in_engine(engine: Arc<dyn Engine>) -> Result<Replica, ReplicaError> {
        let json = engine.get(Family::Meta, RECORD).map_err(storage)?;
        let json = json.ok_or_else(|| ReplicaError::Storage("the conversion was not finished".to_owned()))?;
        let found: Record<serde::de::IgnoredAny> = serde_json::from_slice(&json).map_err(storage)?;
        if found.binary != binary() {
            return Err(ReplicaError::Storage(format!(
                "version {} has written it; this is {}",
                found.binary,
                binary()
            )));
        }
        let Record::<Converter> { mut converter, provenance, .. } = serde_json::from_slice(&json).map_err(storage)?;
        converter.load(&engine).map_err(storage)?;
        let applied = meta::applied(&*engine.snapshot()).map_err(storage)?;
        let applied = applied.map_or(Position::default(), |(term, index)| Position { index: index + 1, term });
        let (mvcc, applier) = offline_applier(&engine).map_err(storage)?;
        Ok(Replica { applier, mvcc, engine, converter, provenance, applied, has_failed: false })
    }

    /// etcd's index and term of the last applied entry; both 0 before the first.
    #[must_use]
    pub fn applied(&self) -> Position {
        self.applied
    }

    /// Applies committed entries, which must follow the applied one without a gap. Those up to it are skipped.
    ///
    /// # Errors
    /// [`ReplicaError::Entry`], [`ReplicaError::Storage`].
    pub fn apply(&mut self, entries: &[Entry]) -> Result<(), ReplicaError> {
        if self.has_failed {
            return Err(ReplicaError::Storage("an earlier write has failed".to_owned()));
        }
        let mut entries = &entries[entries.iter().take_while(|entry| entry.index <= self.applied.index).count()..];
        while !entries.is_empty() {
            entries = &entries[self.apply_group(entries)?..];
        }
        Ok(())
    }

    /// Applies the first of `entries` in one batch, and returns how many. Each is converted only when the batch takes it, because
    /// the converter is saved with the batch. The members are only in the converter: no request depends on them.
    fn apply_group(&mut self, entries: &[Entry]) -> Result<usize, ReplicaError> {
        self.has_failed = true;
        let (mut applying, mut last, mut bytes, mut taken) = (self.applier.begin(), self.applied, 0, 0);
        for entry in entries {
            let converted = match convert(&mut self.converter, &mut self.provenance, entry, last) {
                Ok(converted) => converted,
                // A doubt about what the entries before it have done ends when they are applied.
                Err(_) if taken > 0 => break,
                Err(error) => {
                    self.has_failed = false;
                    return Err(error);
                }
            };
            if let Content::Commands(commands) = content(&converted).map_err(storage)? {
                applying.without_replies(converted.id.term, converted.id.index, commands).map_err(storage)?;
            }
            (last, bytes) = (Position { index: entry.index, term: entry.term }, bytes + entry.data.len() + 64);
            taken += 1;
            if bytes >= GROUP_BYTES || applying.is_full() {
                break;
            }
        }
        applying.members().1.put(Family::Meta, RECORD, record(&self.converter, self.provenance)?);
        applying.write(last.term, last.index - 1, &mut || false).map_err(storage)?;
        self.converter.doubts.rebase(&self.engine).map_err(storage)?;
        (self.applied, self.has_failed) = (last, false);
        Ok(taken)
    }

    /// Frees the rows that etcd's compactions have made unreadable, for about `time`. Returns whether some are left. No read
    /// depends on it, but without it the directory only grows.
    ///
    /// # Errors
    /// [`ReplicaError::Storage`].
    pub fn remove_compacted(&mut self, time: Duration) -> Result<bool, ReplicaError> {
        let began = Instant::now();
        while self.mvcc.advance_compaction().map_err(storage)? {
            if began.elapsed() >= time {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Makes the applied entries durable.
    ///
    /// # Errors
    /// [`ReplicaError::Storage`].
    pub fn flush(&self) -> Result<(), ReplicaError> {
        self.engine.flush().map_err(storage)
    }

    /// The current revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.mvcc.revision()
    }

    /// The compact revision; -1 if there was no compaction.
    #[must_use]
    pub fn compact_revision(&self) -> i64 {
        self.mvcc.compact_revision()
    }

    /// The HashKV at `revision`; 0 is the current one.
    ///
    /// # Errors
    /// [`ReplicaError::Compacted`], [`ReplicaError::FutureRevision`], [`ReplicaError::Storage`].
    pub fn hash_kv(&self, revision: i64) -> Result<Hashed, ReplicaError> {
        self.mvcc.read(|view| view.hash_kv(revision)).map_err(read_failed)
    }

    /// Visits the versions that are live at the compact revision, the deletes at it, and all later changes, by revision.
    ///
    /// # Errors
    /// [`ReplicaError::Storage`].
    pub fn versions(&self, visit: &mut dyn FnMut(KeyVersion<'_>) -> ControlFlow<()>) -> Result<(), ReplicaError> {
        let exported = mvcc::export(&*self.engine.snapshot(), &mut |row| {
            let (revision, sub_revision) = (row.revision.main, row.revision.sub);
            visit(KeyVersion { revision, sub_revision, is_delete: row.tombstone, record: row.record })
        });
        exported.map(drop).map_err(read_failed)
    }

    /// The response to a Range, whatever the permissions.
    ///
    /// # Errors
    /// As [`Replica::hash_kv`].
    pub fn range(&self, request: &pb::RangeRequest) -> Result<Ranged, ReplicaError> {
        self.mvcc.read(|view| view.range(request)).map_err(read_failed)
    }

    /// All leases.
    ///
    /// # Errors
    /// [`ReplicaError::Storage`].
    pub fn leases(&self) -> Result<Vec<lease::Record>, ReplicaError> {
        lease::load(&*self.engine.snapshot()).map_err(storage)
    }

    /// All users by name, without the hashes of their passwords.
    ///
    /// # Errors
    /// [`ReplicaError::Storage`].
    pub fn users(&self) -> Result<Vec<authpb::User>, ReplicaError> {
        let user = |record| authpb::User::decode(record).map(|it| authpb::User { password: Default::default(), ..it });
        self.records(ours::USER)?.into_iter().map(user).collect::<Result<_, _>>().map_err(storage)
    }

    /// All roles by name, with their stored permissions. Those of the role `root` are implied.
    ///
    /// # Errors
    /// [`ReplicaError::Storage`].
    pub fn roles(&self) -> Result<Vec<authpb::Role>, ReplicaError> {
        self.records(ours::ROLE)?.into_iter().map(authpb::Role::decode).collect::<Result<_, _>>().map_err(storage)
    }

    fn records(&self, prefix: &[u8]) -> Result<Vec<Bytes>, ReplicaError> {
        let mut found = Vec::new();
        let scanned =
            self.engine.snapshot().scan(Family::Meta, prefix, None, Direction::Ascending, &mut |key, value| {
                if !key.starts_with(prefix) {
                    return ControlFlow::Break(());
                }
                found.push(Bytes::copy_from_slice(value));
                ControlFlow::Continue(())
            });
        scanned.map(|()| found).map_err(storage)
    }

    /// All members, by id.
    #[must_use]
    pub fn members(&self) -> Vec<pb::Member> {
        self.converter.roster.members.values().cloned().map(Into::into).collect()
    }

    /// The active alarms.
    ///
    /// # Errors
    /// [`ReplicaError::Storage`].
    pub fn alarms(&self) -> Result<Vec<pb::AlarmMember>, ReplicaError> {
        Ok(Alarms::load(&*self.engine.snapshot()).map_err(storage)?.list())
    }

    /// Whether etcd has keys of the v2 API. They are not converted.
    #[must_use]
    pub fn has_v2_keys(&self) -> bool {
        self.v2_keys().any(crate::base::time::Time::now())
    }

    pub(super) fn v2_keys(&self) -> &super::v2_keys::V2Keys {
        &self.converter.roster.v2_keys
    }

    /// Its size on disk.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::engine::Op;
    use crate::storage::engine::metered::Metered;

    #[test]
    fn a_group_that_holds_too_much_is_saved_with_the_record_of_its_own_last_entry() {
        let (engine, mut batch) = (Arc::new(Metered::new()), Batch::default());
        batch.put(Family::Meta, RECORD, record(&Converter::default(), Provenance::default()).unwrap());
        engine.write(batch).unwrap();
        let mut replica = Replica::in_engine(engine.clone()).unwrap();
        let entries = (1..=20).map(|index| {
            let (value, mut data) = (vec![0; if index == 1 { 1 << 20 } else { 0 }].into(), Vec::new());
            let put = pb::PutRequest { key: "k".into(), value, ignore_value: index > 1, ..Default::default() };
            prost::encoding::uint64::encode(1, &index, &mut data);
            prost::encoding::message::encode(4, &put, &mut data);
            Entry { kind: fairlead_etcdfile::raftpb::ENTRY_NORMAL, term: 1, index, data: data.into() }
        });
        let entries: Vec<_> = entries.collect();
        engine.take_written();
        replica.apply(&entries).unwrap();
        assert_eq!((replica.applied().index, replica.revision()), (20, 21));

        let (saved, mut last) = (Metered::new(), 0);
        for batch in engine.take_written() {
            let ops = batch.ops.into_iter().filter(|op| matches!(op, Op::Put(Family::Meta, ..))).collect();
            saved.write(Batch { ops }).unwrap();
            let index = meta::applied(&*saved.snapshot()).unwrap().unwrap().1 as usize;
            let json = saved.get(Family::Meta, RECORD).unwrap().unwrap();
            let found: Record<Converter> = serde_json::from_slice(&json).unwrap();
            assert_eq!(found.provenance.digest, Some(digest(&entries[index])));
            assert!(index - std::mem::replace(&mut last, index) <= 8, "the group up to {index}");
        }
    }
}
