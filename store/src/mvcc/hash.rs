//! HashKV: etcd's checksum over what counts at a revision.
//!
//! CRC-32C over the bucket's name `key`, then over each record in revision order: its revision as etcd writes it as a key
//! (main, `_`, sub, and `t` behind a tombstone's), and the record. At revision R with compact revision C these count:
//!
//! - every change in (C, R];
//! - the changes up to C that are their key's newest up to R and no tombstone.
//!
//! The first lie in History in order. The second are those rows of Latest, and those versions before the first change after R,
//! whose revision is at most C: they lie in the order of keys, so they are sorted, a bounded number of bytes at a time: each
//! pass keeps the smallest revisions above the last pass's.
//! Promises: the same at every stage of removal, on every member, and as etcd's, but where no key is live at the revision
//! while changes before the compacted one are kept: there etcd counts those, too. Memory is `hash_buffer_bytes_max`.
//! Source: etcd `server/storage/mvcc/hash.go`.

use std::collections::BinaryHeap;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::error::Error;
use super::export::StoredVersion;
use super::key_row::read_latest;
use super::live::{Live, Parts, RECORDS_TOGETHER_MAX, stop_at_error};
use super::record::{KeyValue, kv_offset};
use super::revision::Revision;
use super::view::View;
use crate::engine::schema::{self, HistoryHeader};
use crate::engine::{Direction, Family};

/// What one record held for sorting costs beside its bytes.
const HELD_BYTES: usize = 64;

/// A hash and what it is of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hashed {
    /// CRC-32C.
    pub hash: u32,
    /// The compact revision it was computed at.
    pub compact_revision: i64,
    /// The revision it covers.
    pub hash_revision: i64,
}

impl View<'_> {
    /// The hash at `revision`; 0 is the current one.
    ///
    /// # Errors
    /// [`Error::Compacted`], [`Error::FutureRevision`], or what ends the process.
    pub fn hash_kv(&self, revision: i64) -> Result<Hashed, Error> {
        self.sound()?;
        let compact = self.compact_revision();
        if revision > 0 && revision < compact {
            return Err(Error::Compacted);
        }
        if revision > self.revision() {
            return Err(Error::FutureRevision);
        }
        let at = if revision <= 0 { self.revision() } else { revision };
        let hash = self.hash_history(self.hash_kept(compact, at)?, Revision::after(compact), at)?;
        Ok(Hashed { hash, compact_revision: compact, hash_revision: at })
    }

    /// The bucket's name, and the versions up to `compact` that are live at `at`.
    pub(super) fn hash_kept(&self, compact: i64, at: i64) -> Result<u32, Error> {
        let mut crc = crc32c::crc32c(b"key");
        let mut after = Revision { main: -1, sub: 0 };
        loop {
            let pass = self.oldest_kept(after, compact, at)?;
            let Some(last) = pass.last() else { return Ok(crc) };
            after = last.revision;
            for some in pass.chunks(RECORDS_TOGETHER_MAX) {
                let apart: Vec<Revision> = some.iter().filter(|it| it.bytes.is_none()).map(|it| it.revision).collect();
                let mut fetched = self.records(&apart)?.into_iter();
                for kept in some {
                    let record = kept.bytes.clone().or_else(|| fetched.next()).expect("one for each revision");
                    (crc, _) = append(crc, kept.revision, false, &record);
                }
            }
        }
    }

    /// Changes from `first` up to revision `at`.
    pub(super) fn hash_history(&self, mut crc: u32, first: Revision, at: i64) -> Result<u32, Error> {
        let (from, to) = (schema::revision(first.main, first.sub), schema::revision(at + 1, 0));
        let mut result = Ok(());
        self.snapshot().scan(Family::History, &from, Some(&to), Direction::Ascending, &mut |row, value| {
            let step = append_change(self, crc, row, value).map(|(appended, _)| {
                crc = appended;
                ControlFlow::Continue(())
            });
            stop_at_error(&mut result, step)
        })?;
        result.map(|()| crc)
    }

    /// Of the versions up to the compact revision that count, those above `after` with the smallest revisions, as many as
    /// the buffer holds, in order.
    fn oldest_kept(&self, after: Revision, compact: i64, at: i64) -> Result<Vec<Kept>, Error> {
        let mut oldest = Oldest::new(self.hash_buffer_bytes_max());
        let mut result = Ok(());
        let prefix = [schema::KEY_PREFIX];
        self.snapshot().scan(
            Family::Latest,
            &prefix,
            Some(schema::KEYS_END),
            Direction::Ascending,
            &mut |row, value| {
                let step = read_latest(row, value).map(|row| {
                    if row.revision.main <= compact && row.revision > after {
                        oldest.offer(row.revision, (row.parts == Parts::All).then_some(row.kv));
                    }
                    ControlFlow::Continue(())
                });
                stop_at_error(&mut result, step)
            },
        )?;
        result?;
        let mut result = Ok(());
        let from = schema::revision(at + 1, 0);
        self.snapshot().scan(Family::History, &from, None, Direction::Ascending, &mut |row, value| {
            let mut offer = || {
                let (header, _) =
                    HistoryHeader::decode(value).ok_or_else(|| Error::undecodable(Family::History, row))?;
                let previous = header.previous.map(Revision::from);
                if let Some(previous) = previous.filter(|p| p.main <= compact && *p > after)
                    && oldest.has_room_for(previous)
                    && let Some(kv) = self.version(previous)?
                {
                    oldest.offer(previous, Some(&kv));
                }
                Ok(ControlFlow::Continue(()))
            };
            stop_at_error(&mut result, offer())
        })?;
        result?;
        Ok(oldest.into_sorted())
    }
}

/// Appends a row of History to `crc`. Returns the new checksum and the number of bytes appended.
pub(super) fn append_change(view: &View<'_>, crc: u32, row: &[u8], value: &[u8]) -> Result<(u32, usize), Error> {
    etcd_row(row, &view.whole_row(row, value)?, |version| {
        append(crc, version.revision, version.tombstone, version.record)
    })
}

/// Calls `take` with a row of History, which is no stub, as etcd stores it.
pub(super) fn etcd_row<T>(row: &[u8], value: &[u8], take: impl FnOnce(StoredVersion<'_>) -> T) -> Result<T, Error> {
    let damaged = || Error::undecodable(Family::History, row);
    let revision = schema::read_revision(row).ok_or_else(damaged)?.into();
    let (header, event) = HistoryHeader::decode(value).ok_or_else(damaged)?;
    let record = &event[kv_offset(event).ok_or_else(damaged)?..];
    if !header.delete {
        return Ok(take(StoredVersion { revision, tombstone: false, record }));
    }
    // etcd's tombstone has the key alone, where the event has the revision too.
    let key = KeyValue::read(record).ok_or_else(damaged)?.key;
    Ok(take(StoredVersion { revision, tombstone: true, record: &KeyValue { key, ..KeyValue::default() }.encode() }))
}

fn append(crc: u32, revision: Revision, tombstone: bool, kv: &[u8]) -> (u32, usize) {
    let mut key = [0; 18];
    key[..8].copy_from_slice(&revision.main.to_be_bytes());
    key[8] = b'_';
    key[9..17].copy_from_slice(&revision.sub.to_be_bytes());
    key[17] = b't';
    let key = &key[..if tombstone { 18 } else { 17 }];
    (crc32c::crc32c_append(crc32c::crc32c_append(crc, key), kv), key.len() + kv.len())
}

/// A version that counts, held for its turn.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Kept {
    pub revision: Revision,
    /// Its record for a hash, unless its value is apart; its key for an export.
    pub bytes: Option<Bytes>,
}

/// The smallest revisions that fit: the largest goes when there is no room.
pub(super) struct Oldest {
    kept: BinaryHeap<Kept>,
    bytes: usize,
    bytes_max: usize,
    /// The smallest that had to go: nothing from there on is held, or the next pass would begin above a gap.
    ceiling: Option<Revision>,
}

impl Oldest {
    pub(super) fn new(bytes_max: usize) -> Oldest {
        Oldest { kept: BinaryHeap::new(), bytes: 0, bytes_max, ceiling: None }
    }

    /// Whether everything that was offered is held.
    pub(super) fn is_complete(&self) -> bool {
        self.ceiling.is_none()
    }

    pub(super) fn into_sorted(self) -> Vec<Kept> {
        self.kept.into_sorted_vec()
    }

    fn has_room_for(&self, revision: Revision) -> bool {
        self.ceiling.is_none_or(|ceiling| revision < ceiling)
    }

    pub(super) fn offer(&mut self, revision: Revision, bytes: Option<&[u8]>) {
        if !self.has_room_for(revision) {
            return;
        }
        self.bytes += bytes.map_or(0, <[u8]>::len) + HELD_BYTES;
        self.kept.push(Kept { revision, bytes: bytes.map(Bytes::copy_from_slice) });
        // One stays, however large, so that each pass gets on.
        while self.bytes > self.bytes_max && self.kept.len() > 1 {
            let gone = self.kept.pop().expect("more than one is held");
            self.bytes -= gone.bytes.map_or(0, |bytes| bytes.len()) + HELD_BYTES;
            self.ceiling = Some(gone.revision);
        }
    }
}
