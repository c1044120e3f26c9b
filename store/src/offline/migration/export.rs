//! Writes a state as an etcd snapshot: a bbolt database followed by its SHA-256.
//!
//! The database has the layout of etcd 3.5 and names no cluster version, so that 3.4 and later versions accept it too.

mod directory;
mod stream;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};
use std::ops::ControlFlow;

use fairlead_etcdfile::bolt::{BucketWriter, Writer};
use fairlead_etcdfile::digest;
use fairlead_etcdfile::wal::Position;
use prost::Message;

pub(crate) use self::directory::{EtcdCluster, export_snap_dir};
pub(crate) use self::stream::StreamedExport;
use super::buckets::{self, ours};
use super::timeline::Origin;
use crate::raft::seed;
use crate::state::alarm::Alarms;
use crate::state::apply::{batches, requests};
use crate::state::member::Members;
use crate::state::mvcc::{self, Jumps, Revision};
use crate::state::{fence, lease};
use crate::storage::engine::{Direction, Family, Snapshot, schema};
use crate::storage::{disk, meta};

/// Each etcd rejects a storage version above its own, but for 3.4, which takes this one. Later ones upgrade from it.
const STORAGE_VERSION: &[u8] = b"3.5.0";

const BUFFER_BYTES: usize = 1 << 20;

trait Output: Write + Seek {}

impl<T: Write + Seek> Output for T {}

type Records = Vec<(Vec<u8>, Vec<u8>)>;

type Bucket<'a, 'f> = BucketWriter<'a, BufWriter<&'f mut dyn Output>>;

/// What a replay of the log on top of a backup needs: the bucket, the prefix in `Family::Meta`, and the bytes kept of each value.
pub(super) const REPLAY_TABLES: [(&str, &[u8], usize); 3] = [
    (buckets::BATCHES, batches::TABLE, requests::RECORD_HEAD_BYTES),
    (buckets::FENCE, fence::TABLE, usize::MAX),
    (buckets::REQUESTS, requests::TABLE, requests::RECORD_HEAD_BYTES),
];

/// What a database is written for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Backup,
    /// The pages of a backup, in which values may be zeros.
    BackupLayout,
    /// An etcd member starts on it. It has neither alarms nor [`REPLAY_TABLES`].
    Member,
}

/// The most that a database takes for `rows` bytes of the size account, which counts them uncompressed.
pub(crate) fn database_bytes(rows: u64) -> u64 {
    // The writer leaves up to an eighth of each leaf unused, and the branches take the rest.
    rows.saturating_add(rows / 7)
}

/// Writes `state` into the empty `file`, and rewinds it. Writes nothing if the disk lacks the space.
pub(crate) fn export(state: &dyn Snapshot, file: &mut File) -> io::Result<()> {
    let record = state.get(Family::Meta, schema::META_MVCC).map_err(io::Error::other)?;
    let rows = record.and_then(mvcc::State::decode).map_or(0, |it| it.account.sizes().in_use.unsigned_abs());
    disk::require_space(file, database_bytes(rows), "an uncompressed copy of the database")?;
    write_backup(state, Purpose::Backup, file)?;
    digest::append(file)?;
    file.rewind()
}

fn write_backup(state: &dyn Snapshot, purpose: Purpose, file: &mut dyn Output) -> io::Result<()> {
    // etcd counts log entries from 1.
    let (term, index) = meta::applied(state).map_err(io::Error::other)?.map_or((0, 0), |(term, at)| (term, at + 1));
    write_database(state, &members(state)?, Position { index, term }, purpose, file)
}

fn write_database(
    state: &dyn Snapshot,
    members: &[buckets::Member],
    at: Position,
    purpose: Purpose,
    file: &mut dyn Output,
) -> io::Result<()> {
    let is_backup = purpose != Purpose::Member;
    let mut compacted = -1;
    let mut database = Writer::new(BufWriter::with_capacity(BUFFER_BYTES, file))?;
    database.bucket(buckets::ALARM.as_bytes(), |out| if is_backup { write_alarms(state, out) } else { Ok(()) })?;
    database.bucket(buckets::AUTH.as_bytes(), |out| write_auth(state, out))?;
    for (name, prefix) in [(buckets::AUTH_ROLES, ours::ROLE), (buckets::AUTH_USERS, ours::USER)] {
        database.bucket(name.as_bytes(), |out| scan_prefix(state, prefix, |name, value| out.put(name, value)))?;
    }
    database.bucket(buckets::CLUSTER.as_bytes(), |_| Ok(()))?;
    let jumps = Jumps::load(|key| state.get(Family::Meta, key)).map_err(io::Error::other)?;
    if is_backup {
        for (name, records) in own_buckets(state, &jumps, at.index)?.into_iter().filter(|(_, it)| !it.is_empty()) {
            database.bucket(name.as_bytes(), |out| write_sorted(records, out))?;
        }
    }
    database.bucket(buckets::KEY.as_bytes(), |out| {
        write_versions(state, &jumps, purpose, out).map(|found| compacted = found)
    })?;
    database.bucket(buckets::LEASE.as_bytes(), |out| write_leases(state, out))?;
    database.bucket(buckets::MEMBERS.as_bytes(), |out| {
        let record = |member: &buckets::Member| Ok((format!("{:x}", member.id).into(), serde_json::to_vec(member)?));
        write_sorted(members.iter().map(record).collect::<io::Result<_>>()?, out)
    })?;
    database.bucket(buckets::MEMBERS_REMOVED.as_bytes(), |out| write_removed(state, out))?;
    database.bucket(buckets::META.as_bytes(), |out| write_meta(members, at, compacted, &jumps, out))?;
    database.finish().map(drop)
}

fn write_sorted(mut records: Records, out: &mut Bucket<'_, '_>) -> io::Result<()> {
    records.sort();
    records.iter().try_for_each(|(key, value)| out.put(key, value))
}

/// Visits the records of `Family::Meta` under `prefix`, with the rest of their keys.
fn scan_prefix(
    state: &dyn Snapshot,
    prefix: &[u8],
    mut visit: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut result = Ok(());
    let scanned = state.scan(Family::Meta, prefix, None, Direction::Ascending, &mut |key, value| {
        let Some(rest) = key.strip_prefix(prefix) else { return ControlFlow::Break(()) };
        result = visit(rest, value);
        flow(&result)
    });
    scanned.map_err(io::Error::other).and(result)
}

fn flow(result: &io::Result<()>) -> ControlFlow<()> {
    if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

/// A salvage needs these to replay the log on top of the backup.
fn replay_records(state: &dyn Snapshot, table: &[u8], bytes_max: usize) -> io::Result<Records> {
    let mut records = Vec::new();
    scan_prefix(state, table, |key, value| {
        records.push((key.to_vec(), value[..value.len().min(bytes_max)].to_vec()));
        Ok(())
    })?;
    Ok(records)
}

fn write_alarms(state: &dyn Snapshot, out: &mut Bucket<'_, '_>) -> io::Result<()> {
    let alarms = Alarms::load(state).map_err(io::Error::other)?.list();
    let keys = alarms.iter().map(Message::encode_to_vec).filter(|key| !key.is_empty());
    write_sorted(keys.map(|key| (key, Vec::new())).collect(), out)
}

fn write_auth(state: &dyn Snapshot, out: &mut Bucket<'_, '_>) -> io::Result<()> {
    for (theirs, ours) in [(buckets::AUTH_ENABLED, ours::AUTH_ENABLED), (buckets::AUTH_REVISION, ours::AUTH_REVISION)] {
        if let Some(value) = state.get(Family::Meta, ours).map_err(io::Error::other)? {
            out.put(theirs, &value)?;
        }
    }
    Ok(())
}

/// The buckets that etcd ignores, in the order of their names.
fn own_buckets(state: &dyn Snapshot, jumps: &Jumps, index: u64) -> io::Result<BTreeMap<&'static str, Records>> {
    let partial = state.get(Family::Meta, schema::META_PARTIAL).map_err(io::Error::other)?;
    let skipped = jumps.last_end().map(|_| (index.to_be_bytes().to_vec(), jumps.encode()));
    let origin = Origin::of_state(state).map_err(io::Error::other)?;
    let mut own = BTreeMap::from([
        (buckets::PARTIAL, partial.map(|revision| (revision.to_vec(), Vec::new())).into_iter().collect()),
        (buckets::SKIPPED, skipped.into_iter().collect()),
        (buckets::TIMELINE, origin.records()),
    ]);
    for (name, table, bytes_max) in REPLAY_TABLES {
        own.insert(name, replay_records(state, table, bytes_max)?);
    }
    Ok(own)
}

/// Returns the compact revision.
fn write_versions(state: &dyn Snapshot, jumps: &Jumps, purpose: Purpose, out: &mut Bucket<'_, '_>) -> io::Result<i64> {
    let (mut result, mut last, mut has_empty_key) = (Ok(()), 1, false);
    let export = if purpose == Purpose::BackupLayout { mvcc::export_lengths } else { mvcc::export };
    let exported = export(state, &mut |version| {
        last = version.revision.main;
        has_empty_key |= version.record.is_empty();
        result = out.put(&buckets::revision_key(version.revision, version.tombstone), version.record);
        flow(&result)
    });
    let exported = exported.map_err(io::Error::other)?;
    result?;
    // etcdutl takes the revision from the last record, both to report and to bump it, and after a bump no version has that
    // revision. A tombstone of the empty key states it, and is neither served nor hashed.
    let is_jump = jumps.last_end() > Some(exported.compact_revision);
    if last < exported.revision && (is_jump || !has_empty_key) {
        out.put(&buckets::revision_key(Revision { main: exported.revision, sub: 0 }, true), &[])?;
    }
    Ok(exported.compact_revision)
}

fn write_leases(state: &dyn Snapshot, out: &mut Bucket<'_, '_>) -> io::Result<()> {
    for lease::Record { id, granted, remaining } in lease::load(state).map_err(io::Error::other)? {
        // etcd has no notes of idle leases.
        let lease = buckets::Lease { id, granted, remaining: 0, checkpoint: remaining.max(0) };
        out.put(&id.to_be_bytes(), &lease.encode_to_vec())?;
    }
    Ok(())
}

fn write_removed(state: &dyn Snapshot, out: &mut Bucket<'_, '_>) -> io::Result<()> {
    let mut records = Vec::new();
    scan_prefix(state, ours::REMOVED, |id, _| {
        let id = u64::from_be_bytes(id.try_into().map_err(io::Error::other)?);
        records.push((format!("{id:x}").into(), b"removed".to_vec()));
        Ok(())
    })?;
    write_sorted(records, out)
}

/// Raft's membership, with what each member has published.
fn members(state: &dyn Snapshot) -> io::Result<Vec<buckets::Member>> {
    let published = Members::load(state).map_err(io::Error::other)?;
    let Some(record) = meta::membership(state).map_err(io::Error::other)? else { return Ok(Vec::new()) };
    let member = |seed::Node { id, peer_urls, is_learner }| {
        let published = published.get(id).unwrap_or_default();
        buckets::Member { id, peer_urls, is_learner, name: published.name, client_urls: published.client_ur_ls }
    };
    Ok(seed::nodes(record).map_err(io::Error::other)?.into_iter().map(member).collect())
}

fn write_meta(
    members: &[buckets::Member],
    Position { index, term }: Position,
    compacted: i64,
    jumps: &Jumps,
    out: &mut Bucket<'_, '_>,
) -> io::Result<()> {
    let ids = |learners| members.iter().filter(|it| it.is_learner == learners).map(|it| it.id).collect::<Vec<_>>();
    let conf_state = serde_json::json!({ "voters": ids(false), "learners": ids(true), "auto_leave": false });
    out.put(buckets::CONF_STATE, conf_state.to_string().as_bytes())?;
    out.put(buckets::CONSISTENT_INDEX, &index.to_be_bytes())?;
    // etcd knows no jumps, and would serve the skipped revisions. It finishes a scheduled compaction at its start.
    let scheduled = compacted.max(jumps.last_end().unwrap_or(compacted));
    for (name, main) in [(buckets::FINISHED_COMPACTION, compacted), (buckets::SCHEDULED_COMPACTION, scheduled)] {
        if main >= 0 {
            out.put(name, &buckets::revision_key(Revision { main, sub: 0 }, false))?;
        }
    }
    out.put(buckets::STORAGE_VERSION, STORAGE_VERSION)?;
    out.put(buckets::TERM, &term.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offline::migration::backend::Backend;
    use crate::storage::engine::mem::MemEngine;
    use crate::storage::engine::{Batch, Engine as _};

    #[test]
    fn a_checkpoint_survives_our_restore_and_is_hidden_from_etcd() {
        let (engine, mut batch, (key, value)) = (MemEngine::new(), Batch::default(), lease::record(7, 320, 19));
        batch.put(Family::Leases, key, value);
        engine.write(batch).unwrap();
        let mut file = tempfile::NamedTempFile::new().unwrap();
        export(&*engine.snapshot(), file.as_file_mut()).unwrap();
        let mut seen_by_etcd = Vec::new();
        Backend::open(file.path())
            .unwrap()
            .scan(buckets::LEASE, |_, value| {
                seen_by_etcd.push(buckets::Lease::decode(value).unwrap().remaining);
                Ok(())
            })
            .unwrap();
        assert_eq!(seen_by_etcd, [0]);
        let restored = MemEngine::new();
        crate::offline::migration::load_snapshot(file.path(), &restored, None, None).unwrap();
        assert_eq!(lease::load(&*restored.snapshot()).unwrap(), [lease::Record { id: 7, granted: 320, remaining: 19 }]);
    }
}
