//! Fills an empty engine from an etcd database: keys, history, leases and auth. Members and alarms are left to the caller.

use std::mem;
use std::ops::ControlFlow;
use std::path::Path;

use bytes::Bytes;
use fairlead_proto::served::{authpb, etcdserverpb as pb};
use prost::Message;

use super::backend::Backend;
use super::buckets::{self, ours};
use super::progress::Meter;
use super::timeline::Origin;
use super::{Error, Progress};
use crate::state::member::version;
use crate::state::mvcc::{Importer, StoredVersion};
use crate::state::{alarm, lease};
use crate::storage::engine::{Batch, Direction, Engine, Family, schema};
use crate::storage::meta;

/// Records of leases, users and roles in one batch.
const BATCH_RECORDS_MAX: usize = 4096;

/// Seconds for a lease that keys had at an earlier revision, and that had ended when the backup was taken.
pub(crate) const ENDED_LEASE_TTL: i64 = 60;

/// Loads the file at `path`, which has been inspected. With `compact_at`, that becomes the revision and all history is dropped.
pub(crate) fn load_snapshot(
    path: &Path,
    engine: &dyn Engine,
    compact_at: Option<i64>,
    progress: Option<Progress>,
) -> Result<(), Error> {
    let mut backend = Backend::open(path)?;
    backend.compact_revision = compact_at.unwrap_or(backend.compact_revision);
    let importer = Importer::new(engine, backend.compact_revision)?.with_values_apart();
    load_with(importer, &mut backend, engine, Checkpoints::Kept, progress)
}

/// Like [`load_snapshot`], with the keys as of revision `until`, and with the file's position in the log.
pub(crate) fn load_until(
    path: &Path,
    engine: &dyn Engine,
    until: Option<i64>,
    progress: Option<Progress>,
) -> Result<(), Error> {
    let (mut backend, mut batch) = (Backend::open(path)?, Batch::default());
    backend.until = until;
    if let Some(revision) = until.filter(|until| backend.jumps.skips(*until)) {
        return Err(Error::Invalid(format!(
            "the store never had revision {revision}, which it skipped after a restore"
        )));
    }
    load(&mut backend, engine, Checkpoints::Kept, progress)?;
    batch.put(
        Family::Meta,
        meta::APPLIED,
        meta::encode_applied(backend.term, backend.consistent_index.saturating_sub(1)),
    );
    Ok(engine.write(batch)?)
}

/// Loads the file at `path`, which has been inspected, so that the log entries after it have the outcomes that they had.
pub(crate) fn load_for_replay(path: &Path, engine: &dyn Engine, progress: Option<Progress>) -> Result<(), Error> {
    load_until(path, engine, None, progress)?;
    Ok(engine.write(rows_for_replay(path)?)?)
}

/// The rows of the file at `path` that a restore drops, but that decide what later log entries do: alarms, applied batches, the fence and request IDs.
pub(super) fn rows_for_replay(path: &Path) -> Result<Batch, Error> {
    let (mut backend, mut batch) = (Backend::open(path)?, Batch::default());
    for (name, table, _) in super::export::REPLAY_TABLES {
        backend.scan(name, |key, value| {
            batch.put(Family::Meta, [table, &key].concat(), value);
            Ok(())
        })?;
    }
    add_alarms(&mut backend, &mut batch).map(|()| batch)
}

pub(super) fn add_alarms(backend: &mut Backend, batch: &mut Batch) -> Result<(), Error> {
    backend.scan(buckets::ALARM, |key, _| {
        let raised = pb::AlarmMember::decode(key.clone()).map_err(|_| Error::malformed(buckets::ALARM, &key))?;
        if raised.alarm() != pb::AlarmType::None {
            batch.put(Family::Alarms, alarm::key(raised.member_id, raised.alarm()), Bytes::new());
        }
        Ok(())
    })
}

/// Whether the remaining TTLs of leases are loaded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Checkpoints {
    Kept,
    Dropped,
}

pub(super) fn load(
    backend: &mut Backend,
    engine: &dyn Engine,
    checkpoints: Checkpoints,
    progress: Option<Progress>,
) -> Result<(), Error> {
    load_with(Importer::new(engine, backend.compact_revision)?, backend, engine, checkpoints, progress)
}

fn load_with(
    importer: Importer<'_>,
    backend: &mut Backend,
    engine: &dyn Engine,
    checkpoints: Checkpoints,
    progress: Option<Progress>,
) -> Result<(), Error> {
    let mut out = Output { engine, batch: Batch::default() };
    // Auth records need this version, and it must not depend on what one member's database happens to hold.
    out.put(Family::Meta, meta::CLUSTER_VERSION, version::OPERATIONS.to_be_bytes().to_vec())?;
    out.write()?;
    let (compacted, mut meter) = (backend.compact_revision, Meter::new(progress, "loading the keys", backend.size()));
    let until = backend.until;
    let jumps = backend.jumps.until(until.unwrap_or(i64::MAX));
    let mut importer = importer.with_jumps(jumps.clone());
    // Before 3.6, which names its storage version, only some releases keep the deletes of the compact revision.
    let mut is_partial = compacted > 0 && backend.storage_version.is_none();
    backend.scan_metered(buckets::KEY, &mut meter, &mut |key, record| {
        let parsed = buckets::parse_revision_key(&key);
        let (revision, tombstone) = parsed.ok_or_else(|| Error::malformed(buckets::KEY, &key))?;
        is_partial &= !(tombstone && revision.main == compacted);
        if until.is_some_and(|until| revision.main > until) {
            return Ok(());
        }
        // See `export`: this record only states the revision.
        if tombstone && record.is_empty() && (revision.main <= compacted || jumps.last_end() == Some(revision.main)) {
            return Ok(());
        }
        Ok(importer.push(StoredVersion { revision, tombstone, record: &record })?)
    })?;
    importer.finish()?;
    backend.scan(buckets::PARTIAL, |key, _| {
        is_partial |= key[..] == compacted.to_be_bytes();
        Ok(())
    })?;
    if is_partial {
        out.put(Family::Meta, crate::storage::engine::schema::META_PARTIAL, compacted.to_be_bytes().to_vec())?;
    }
    load_leases(backend, &mut out, checkpoints)?;
    load_auth(backend, &mut out)?;
    let origin = Origin::of_database(backend)?;
    if origin != Origin::default() {
        origin.save(&mut out.batch);
    }
    out.write()?;
    grant_missing_leases(&mut out, if until.is_some() { ENDED_LEASE_TTL } else { lease::TTL_MAX })?;
    out.write()
}

struct Output<'a> {
    engine: &'a dyn Engine,
    batch: Batch,
}

impl Output<'_> {
    fn put(&mut self, family: Family, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), Error> {
        self.batch.put(family, key, value);
        if self.batch.ops.len() >= BATCH_RECORDS_MAX { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> Result<(), Error> {
        Ok(self.engine.write(mem::take(&mut self.batch))?)
    }
}

fn load_leases(backend: &mut Backend, out: &mut Output<'_>, checkpoints: Checkpoints) -> Result<(), Error> {
    backend.scan(buckets::LEASE, |key, value| {
        let is_valid = |found: &buckets::Lease| lease::key(found.id) == key && found.granted <= lease::TTL_MAX;
        let found = buckets::Lease::decode(value).ok().filter(is_valid);
        let found = found.ok_or_else(|| Error::malformed(buckets::LEASE, &key))?;
        let remaining = if checkpoints == Checkpoints::Kept {
            found.remaining.max(found.checkpoint).clamp(0, lease::TTL_MAX)
        } else {
            0
        };
        let (key, value) = lease::record(found.id, found.granted.max(1), remaining);
        out.put(Family::Leases, key, value)
    })
}

/// etcd serves a key whose lease it has lost, and never deletes it. Here every such key needs its lease, so it gets one of `ttl`.
fn grant_missing_leases(out: &mut Output<'_>, ttl: i64) -> Result<(), Error> {
    let snapshot = out.engine.snapshot();
    let mut from = Some([0; 8]);
    while let Some(start) = from.take() {
        let mut attached = None;
        snapshot.scan(Family::LeaseKeys, &start, None, Direction::Ascending, &mut |row, _| {
            attached = row.first_chunk().copied().map(i64::from_be_bytes);
            ControlFlow::Break(())
        })?;
        let Some(id) = attached else { break };
        if snapshot.get(Family::Leases, &lease::key(id))?.is_none() {
            tracing::warn!(target: "migration", lease = format!("{id:016x}"), ttl, "keys have a lease that does not exist; granting it");
            let (key, value) = lease::record(id, ttl, 0);
            out.put(Family::Leases, key, value)?;
        }
        from = schema::lease_key_range(id).1;
    }
    Ok(())
}

fn load_auth(backend: &mut Backend, out: &mut Output<'_>) -> Result<(), Error> {
    backend.scan(buckets::AUTH, |key, value| match (&key[..], &value[..]) {
        (buckets::AUTH_ENABLED, [0]) => Ok(()),
        (buckets::AUTH_ENABLED, [1]) => out.put(Family::Meta, ours::AUTH_ENABLED, value),
        (buckets::AUTH_REVISION, revision) if revision.len() == 8 => out.put(Family::Meta, ours::AUTH_REVISION, value),
        // Reading it as "disabled" would open the store to everyone.
        _ => Err(Error::malformed(buckets::AUTH, &key)),
    })?;
    backend.scan(buckets::AUTH_USERS, |name, value| {
        let user = authpb::User::decode(value).ok().filter(|user| user.name == name);
        let user = user.ok_or_else(|| Error::malformed(buckets::AUTH_USERS, &name))?;
        out.put(Family::Meta, [ours::USER, &name].concat(), user.encode_to_vec())
    })?;
    backend.scan(buckets::AUTH_ROLES, |name, value| {
        let role = authpb::Role::decode(value).ok().filter(|role| role.name == name);
        let role = role.ok_or_else(|| Error::malformed(buckets::AUTH_ROLES, &name))?;
        out.put(Family::Meta, [ours::ROLE, &name].concat(), role.encode_to_vec())
    })
}
