//! One key's change within a group: the rows that it writes.
//!
//! ```text
//!           Latest   Graves        History   Base                                 LeaseKeys
//! put       put      delete if dug put       put of the version before, if it     moved
//! delete    delete   put           put       is at or below the compact revision  deleted
//! ```
//! A deferred version (`deferred`) has a stub in History, and goes to Base when it is replaced, whatever its revision.
//! A version that is `apart` has only its header in Latest, and the compactor takes it to Base.
//! Promises: what a member writes does not depend on how far it has removed compacted rows: a grave at or below the compact
//! revision counts as gone whether or not it is.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::deferred;
use super::earlier::{Earlier, List, chunk_row};
use super::error::Error;
use super::header_cache::Head;
use super::key_range::KeyRange;
use super::key_row::{Grave, read_grave, read_latest};
use super::live::{Live, Parts, Row};
use super::overlay::Version;
use super::record::{Change, KeyRow, KeyValue};
use super::revision::Revision;
use super::size::row_bytes;
use super::writer::Group;
use crate::state::watch::{Event, Kind};
use crate::storage::engine::schema::HistoryHeader;
use crate::storage::engine::{Direction, Family, Op, schema};

/// Keys of one DeleteRange that are deleted in Latest one by one; more are one range tombstone, which costs a read that
/// crosses it about 1 µs, where a hundred thousand point tombstones cost 23 ms.
const POINT_DELETES_MAX: usize = 64;

/// The same for the rows of LeaseKeys when a lease ends. It is higher, because leases end often.
const ATTACHMENT_DELETES_MAX: usize = 4096;
/// The keys of a lease that are looked up together.
const LOOKUPS_TOGETHER_MAX: usize = 256;

/// A key before a change.
pub(crate) enum Prior {
    /// It exists; the record is there where it was asked for or has to be kept in Base.
    Live(Head, Option<Bytes>),
    /// It does not; its grave where it has one.
    Dead(Option<Grave>),
}

impl Prior {
    /// The record, where it was read.
    pub(crate) fn kv(&self) -> Option<&Bytes> {
        match self {
            Prior::Live(_, kv) => kv.as_ref(),
            Prior::Dead(_) => None,
        }
    }
}

/// A key on its way out.
struct Doomed {
    key: Bytes,
    head: Head,
    kv: Option<Bytes>,
}

impl Group<'_> {
    /// What is known of `key` before it changes; read from the engine only where the cache does not do.
    pub(crate) fn prior(&mut self, key: &Bytes, with_kv: bool) -> Result<Prior, Error> {
        if let Some(prior) = self.changed(key) {
            return Ok(prior);
        }
        if !with_kv
            && let Some(head) = self.headers.get(key)
            && !self.must_keep(&head)
        {
            return Ok(Prior::Live(head, None));
        }
        let row = schema::key(key);
        if let Some(value) = self.engine.get(Family::Latest, &row)? {
            let found = read_latest(&row, &value)?;
            let kv = match found.parts {
                Parts::All => Some(value.slice_ref(found.kv)),
                // From one snapshot, since the compactor may be moving the value.
                _ if with_kv => self.view().current(key)?,
                _ => None,
            };
            return Ok(Prior::Live(head_of(&found)?, kv));
        }
        let grave = self.engine.get(Family::Graves, &row)?;
        Ok(Prior::Dead(grave.map(|value| read_grave(&row, &value)).transpose()?))
    }

    /// Writes a put of a key that was `prior`.
    pub(crate) fn write_put(&mut self, key: &Bytes, value: &[u8], lease: i64, prior: Prior) {
        let at = self.next_revision();
        let step = i64::from(!crate::base::planted::is(crate::base::planted::Bug::VersionNotCounted));
        let (last, created, version) = match &prior {
            Prior::Live(head, _) => (Some((head.revision, head.earlier)), head.create_revision, head.version + step),
            Prior::Dead(grave) => (self.readable(*grave).map(|grave| (grave.revision, grave.earlier)), at.main, 1),
        };
        let previous = last.map(|(revision, _)| revision);
        let kv = KeyValue { key, create_revision: created, mod_revision: at.main, version, value, lease };
        let row = row_bytes(kv.encoded_len());
        let (replaced, lease_before) = match &prior {
            Prior::Live(head, _) => (head.row_bytes, head.lease),
            Prior::Dead(_) => (0, 0),
        };
        let account = &mut self.state_mut().account;
        account.put(row, replaced);
        let (written, live) = (account.written, account.live);
        let is_new = matches!(prior, Prior::Dead(_));
        self.state_mut().count(i64::from(is_new));
        let header =
            HistoryHeader { delete: false, created: is_new, previous: previous.map(Into::into), written, live };
        let had_grave = matches!(prior, Prior::Dead(Some(_)));
        let flags = match prior {
            Prior::Live(head, before) => self.keep_replaced(&head, before),
            Prior::Dead(_) => 0,
        };
        let (earlier, chunk_flag) = match last {
            Some((last, earlier)) => self.list_earlier(key, (last, is_new), &earlier, at),
            None if self.group.layout.indexed_since().is_some() => (Earlier::EMPTY, 0),
            None => (Earlier::of(List::UNKNOWN), 0),
        };
        let is_apart = self.group.layout.keeps_apart(at, row);
        let form = if is_apart { KeyRow::Apart(earlier.list()) } else { self.key_row(&earlier) };
        let change = Change::with_flags(&kv, at, header, flags | chunk_flag, form);
        if had_grave {
            self.group.batch.delete(Family::Graves, change.key_row.clone());
        }
        let history_value = if self.group.layout.defers(at, version, row) {
            deferred::stub(&change.history_value, &kv, &change.kv)
        } else {
            change.history_value.clone()
        };
        self.group.batch.put(Family::Latest, change.key_row.clone(), change.key_value.clone());
        self.group.batch.put(Family::History, change.history_key.clone(), history_value);
        self.move_lease(key, lease_before, lease);
        let head = Head { revision: at, create_revision: created, version, lease, row_bytes: row, is_apart, earlier };
        self.headers_are_ahead = true;
        self.headers.put(key, head);
        self.record(change, at, Kind::Put { created: is_new }, previous, Some(head), earlier);
    }

    /// Deletes one key if it exists; the record before it where asked for.
    pub(crate) fn delete_one(&mut self, key: &Bytes, with_kv: bool) -> Result<Option<Option<Bytes>>, Error> {
        match self.prior(key, with_kv)? {
            Prior::Dead(_) => Ok(None),
            Prior::Live(head, kv) => {
                let before = kv.clone().filter(|_| with_kv);
                self.group.batch.delete(Family::Latest, schema::key(key));
                self.write_tombstone(Doomed { key: key.clone(), head, kv });
                Ok(Some(before))
            }
        }
    }

    /// Deletes every key of a range; the records before it where asked for.
    pub(crate) fn delete_span(&mut self, keys: &KeyRange, with_kv: bool) -> Result<Vec<Option<Bytes>>, Error> {
        let mut doomed = Vec::new();
        let before = self.overlaid();
        before.visit(keys, before.revision(), Direction::Ascending, &mut |row| {
            let changed = self.group.overlay.last(row.key).and_then(|version| version.live.as_ref());
            let head = changed.map_or_else(|| head_of(&row), |(head, _)| Ok(*head))?;
            let kept = with_kv || self.must_keep(&head);
            let kv = row.fetch(&before, kept)?.or_else(|| kept.then(|| Bytes::copy_from_slice(row.kv)));
            self.shared.bulk_deletes.fetch_add(1, Ordering::Relaxed);
            doomed.push(Doomed { key: Bytes::copy_from_slice(row.key), head, kv });
            Ok(ControlFlow::Continue(()))
        })?;
        if doomed.len() > POINT_DELETES_MAX {
            let (from, to) = keys.rows();
            self.group.batch.delete_range(Family::Latest, from, to);
        } else {
            doomed.iter().for_each(|gone| self.group.batch.delete(Family::Latest, schema::key(&gone.key)));
        }
        // Growing these step by step would touch twice the memory. The group's own records follow the tombstones.
        self.group.batch.ops.reserve(2 * doomed.len() + POINT_DELETES_MAX);
        self.group.open.reserve(doomed.len());
        let mut removed = Vec::with_capacity(doomed.len());
        for gone in doomed {
            removed.push(gone.kv.clone().filter(|_| with_kv));
            self.write_tombstone(gone);
        }
        Ok(removed)
    }

    /// Deletes `keys`, which are all keys of `lease`, in their order.
    pub(crate) fn delete_attached(&mut self, lease: i64, keys: &[Bytes]) -> Result<(), Error> {
        self.group.batch.ops.reserve(3 * keys.len());
        self.group.open.reserve(keys.len());
        let (from, to) = schema::lease_key_range(lease);
        let detached = to.filter(|_| keys.len() > ATTACHMENT_DELETES_MAX);
        if let Some(to) = detached {
            self.group.batch.delete_range(Family::LeaseKeys, from.to_vec(), to.to_vec());
        }
        for some in keys.chunks(LOOKUPS_TOGETHER_MAX) {
            let known: Vec<_> = some.iter().map(|key| self.known(key)).collect();
            let unknown = some.iter().zip(&known).filter(|(_, known)| known.is_none());
            let rows: Vec<Bytes> = unknown.map(|(key, _)| schema::key(key)).collect();
            let mut values = self.engine.get_many(Family::Latest, &rows)?.into_iter();
            for (key, known) in some.iter().zip(known) {
                let row = schema::key(key);
                let prior = match known {
                    Some(prior) => prior,
                    None => {
                        let Some(value) = values.next().flatten() else { continue };
                        let found = read_latest(&row, &value)?;
                        Prior::Live(head_of(&found)?, (found.parts == Parts::All).then(|| value.slice_ref(found.kv)))
                    }
                };
                if let Prior::Live(head, kv) = prior {
                    self.group.batch.delete(Family::Latest, row);
                    let head = Head { lease: if detached.is_some() { 0 } else { head.lease }, ..head };
                    self.write_tombstone(Doomed { key: key.clone(), head, kv });
                }
            }
        }
        Ok(())
    }

    /// What a delete needs to know of `key`, if that is in memory.
    fn known(&self, key: &[u8]) -> Option<Prior> {
        let cached = || self.headers.peek(key).filter(|head| !self.must_keep(head));
        self.changed(key).or_else(|| cached().map(|head| Prior::Live(*head, None)))
    }

    /// `key` as this group has left it, if it has changed it.
    fn changed(&self, key: &[u8]) -> Option<Prior> {
        self.group.overlay.last(key).map(|version| match &version.live {
            Some((head, kv)) => Prior::Live(*head, Some(kv.clone())),
            None => Prior::Dead(Some(Grave { revision: version.revision, earlier: version.earlier })),
        })
    }

    /// Everything about a delete but the row of Latest.
    fn write_tombstone(&mut self, gone: Doomed) {
        let at = self.next_revision();
        let Doomed { key, head, kv } = gone;
        let tombstone = KeyValue { key: &key, mod_revision: at.main, ..KeyValue::default() };
        let account = &mut self.state_mut().account;
        account.delete(row_bytes(tombstone.encoded_len()), head.row_bytes);
        let (written, live) = (account.written, account.live);
        self.state_mut().count(-1);
        let previous = Some(head.revision);
        let header = HistoryHeader { delete: true, created: false, previous: previous.map(Into::into), written, live };
        let flags = self.keep_replaced(&head, kv);
        let (earlier, chunk_flag) = self.list_earlier(&key, (head.revision, false), &head.earlier, at);
        let change = Change::with_flags(&tombstone, at, header, flags | chunk_flag, self.key_row(&earlier));
        self.group.batch.put(Family::Graves, change.key_row.clone(), change.key_value.clone());
        self.group.batch.put(Family::History, change.history_key.clone(), change.history_value.clone());
        self.move_lease(&key, head.lease, 0);
        self.headers_are_ahead = true;
        self.headers.delete(&key);
        self.record(change, at, Kind::Delete, previous, None, earlier);
    }

    fn next_revision(&self) -> Revision {
        let sub = i64::try_from(self.group.open.len()).expect("a transaction changes fewer than 2^63 keys");
        Revision { main: self.revision() + 1, sub }
    }

    /// A grave as a pointer of History: none where no readable revision lies before it.
    fn readable(&self, grave: Option<Grave>) -> Option<Grave> {
        grave.filter(|grave| grave.revision.main > self.compact_revision())
    }

    /// The list for the change `at` of `key`, after `last` (and whether that is a delete), which had the list `earlier`.
    /// Writes its chunk if it has one, and returns the flag for that too.
    fn list_earlier(&mut self, key: &[u8], last: (Revision, bool), earlier: &Earlier, at: Revision) -> (Earlier, u8) {
        if self.group.layout.indexed_since().is_none() {
            return (Earlier::of(List::UNKNOWN), 0);
        }
        let (earlier, chunk) = earlier.extended(last, at, self.compact_revision());
        let Some(chunk) = chunk else { return (earlier, 0) };
        self.group.batch.put(Family::Graves, chunk_row(key, at), chunk);
        (earlier, schema::FLAG_CHUNK)
    }

    fn key_row<'e>(&self, earlier: &'e Earlier) -> KeyRow<'e> {
        if self.group.layout.indexed_since().is_some() { KeyRow::Listing(earlier.list()) } else { KeyRow::Plain }
    }

    /// Whether Latest may have the only copy of a version: History has a stub for it, or is compacted there.
    fn must_keep(&self, head: &Head) -> bool {
        !head.is_apart && (head.revision.main <= self.compact_revision() || self.is_deferred(head))
    }

    fn is_deferred(&self, head: &Head) -> bool {
        self.group.layout.defers(head.revision, head.version, head.row_bytes)
    }

    /// Keeps the version that a change replaces, if it must. Returns the flags for that change's row of History.
    fn keep_replaced(&mut self, head: &Head, kv: Option<Bytes>) -> u8 {
        if !self.must_keep(head) {
            return 0;
        }
        let kv = kv.expect("a version that must be kept is read before it is replaced");
        let row = schema::revision(head.revision.main, head.revision.sub);
        if head.revision.main > self.revision() {
            self.expand_stub(&row, &kv);
            return 0;
        }
        self.group.batch.put(Family::Base, Bytes::copy_from_slice(&row), kv);
        if self.is_deferred(head) { schema::FLAG_MOVED } else { 0 }
    }

    /// Gives a stub of the open revision its record. A compaction at this revision keeps the event but would take the record
    /// from Base, since it is replaced within the revision.
    fn expand_stub(&mut self, row: &[u8], record: &[u8]) {
        let stub = self.group.batch.ops.iter_mut().rev().find_map(|op| match op {
            Op::Put(Family::History, key, value) if key == row => Some(value),
            _ => None,
        });
        let stub = stub.expect("the rows of the open revision are in the batch");
        *stub = deferred::expand(stub, record).into();
    }

    fn move_lease(&mut self, key: &[u8], from: i64, to: i64) {
        if from == to {
            return;
        }
        if from != 0 {
            self.group.batch.delete(Family::LeaseKeys, schema::lease_key(from, key));
        }
        if to != 0 {
            self.group.batch.put(Family::LeaseKeys, schema::lease_key(to, key), Bytes::new());
        }
    }

    fn record(
        &mut self,
        change: Change,
        at: Revision,
        kind: Kind,
        previous: Option<Revision>,
        head: Option<Head>,
        earlier: Earlier,
    ) {
        let key = change.key();
        let (live, is_creation) = (head.map(|head| (head, change.kv)), kind == Kind::Put { created: true });
        self.group.overlay.push(key.clone(), Version { revision: at, live, is_creation, earlier });
        let previous = previous.map(Into::into);
        self.group.open.push(Event { key, kind, encoded: change.event, previous });
    }
}

fn head_of(row: &Row<'_>) -> Result<Head, Error> {
    let kv = row.read()?;
    Ok(Head {
        revision: row.revision,
        create_revision: kv.create_revision,
        version: kv.version,
        lease: kv.lease,
        row_bytes: row_bytes(row.record_bytes()),
        is_apart: row.parts != Parts::All,
        earlier: Earlier::of(row.earlier),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fairlead_proto::served::etcdserverpb as pb;

    use super::*;
    use crate::state::mvcc::{Config, Consistency, Mvcc};
    use crate::storage::engine::mem::MemEngine;
    use crate::storage::engine::{Batch, Engine};

    #[test]
    fn a_large_lease_is_revoked_after_a_restart_and_its_id_used_again() {
        let (engine, count) = (Arc::new(MemEngine::new()), ATTACHMENT_DELETES_MAX + 1);
        let mut leases = Batch::default();
        for (key, value) in [7, 8].map(|id| crate::state::lease::record(id, 60, 0)) {
            leases.put(Family::Leases, key, value);
        }
        engine.write(leases).unwrap();
        let put = |group: &mut Group<'_>, key: String, lease| {
            group.put(&pb::PutRequest { key: key.into(), lease, ..Default::default() }, &|_| true).unwrap().unwrap();
        };
        let (_, mut writer) = Mvcc::open(engine.clone(), Config::default()).unwrap();
        let mut group = writer.begin();
        (0..count).for_each(|number| put(&mut group, format!("k{number}"), 7));
        put(&mut group, "other".into(), 8);
        group.compact(100).unwrap().unwrap();
        group.commit().unwrap();

        let (mvcc, mut writer) = Mvcc::open(engine.clone(), Config::default()).unwrap();
        let mut group = writer.begin();
        for (key, lease) in [("new", 7), ("new", 7), ("other", 7), ("other", 8)] {
            put(&mut group, key.into(), lease);
        }
        assert_eq!(group.revoke(7).unwrap(), count as i64 + 1);
        put(&mut group, "k5".into(), 7);
        group.commit().unwrap();
        assert_eq!((mvcc.keys(), mvcc.bulk_deletes()), (2, count + 1));
        assert_eq!(mvcc.read(|view| [7, 8].map(|id| view.lease_keys(id).unwrap())), [["k5"], ["other"]]);
        Consistency::check(&*engine.snapshot()).unwrap();
    }
}
