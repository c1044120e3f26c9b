//! HashKV: etcd's checksum over what counts at a revision.
//!
//! CRC-32C over the bucket's name `key`, then over each record in revision order: its revision as etcd writes it as a key
//! (main, `_`, sub, and `t` behind a tombstone's), and the record. At revision R with compact revision C these count:
//!
//! - every change in (C, R];
//! - the changes up to C that are their key's newest up to R and no tombstone.
//!
//! The first lie in History in order. The second are those rows of Latest, and those versions before the first change after R,
//! whose revision is at most C: they lie in the order of keys, so their checksums are sorted (`oldest`) and then joined.
//! Promises: the same at every stage of removal, on every member, and as etcd's, but where no key is live at the revision
//! while changes before the compacted one are kept: there etcd counts those, too. Memory is `hash_buffer_bytes_max`.
//! Source: etcd `server/storage/mvcc/hash.go`.

use std::ops::ControlFlow;

use super::crc::{self, Part};
use super::error::Error;
use super::export::StoredVersion;
use super::key_row::read_latest;
use super::live::{Live, Parts, stop_at_error};
use super::oldest::{Held, Oldest};
use super::record::{KeyValue, kv_offset};
use super::revision::Revision;
use super::view::View;
use crate::base::simulated;
use crate::storage::engine::schema::{self, HistoryHeader};
use crate::storage::engine::{Direction, Family};

/// A shorter history is hashed within a few milliseconds.
const SPLIT_BYTES_MIN: i64 = 8 << 20;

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
        if revision > 0 && (revision < compact || self.jumps()?.skips(revision)) {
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
        if compact < 0 {
            return Ok(crc);
        }
        let mut after = Revision { main: -1, sub: 0 };
        loop {
            let pass = self.oldest_kept(after, compact, at)?;
            let resume_after = pass.resume_after();
            let _all = pass.visit(self, &mut |kept, record| {
                crc = match (kept.held, record) {
                    (Some(part), _) => crc::join(crc, part),
                    (None, Some(record)) => append(crc, kept.revision, false, record).0,
                    (None, None) => append(crc, kept.revision, false, &self.record(kept.revision)?).0,
                };
                Ok(ControlFlow::Continue(()))
            })?;
            let Some(last) = resume_after else { return Ok(crc) };
            after = last;
        }
    }

    /// Changes from `first` up to revision `at`. A second thread takes the later half of a long history.
    pub(super) fn hash_history(&self, crc: u32, first: Revision, at: i64) -> Result<u32, Error> {
        let Some(middle) = self.middle(first.main, at)?.filter(|_| !simulated::here()) else {
            return Ok(self.hash_changes(crc, first, at)?.0);
        };
        let snapshot = self.snapshot();
        std::thread::scope(|scope| {
            let later = move || View::at(snapshot).hash_changes(0, Revision::after(middle), at);
            let later = std::thread::Builder::new().name("hash".to_owned()).spawn_scoped(scope, later);
            let Ok(later) = later else { return Ok(self.hash_changes(crc, first, at)?.0) };
            let earlier = self.hash_changes(crc, first, middle);
            let (later, later_bytes) = later.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            Ok(crc32c::crc32c_combine(earlier?.0, later, later_bytes))
        })
    }

    /// The revision up to which half of the bytes from `first` to `last` were written, if they are many.
    fn middle(&self, mut first: i64, mut last: i64) -> Result<Option<i64>, Error> {
        let written_up_to = |main| {
            let (from, mut header) = (schema::revision(main, 0), None);
            self.snapshot().scan(Family::History, &from, None, Direction::Ascending, &mut |_, value| {
                header = HistoryHeader::decode(value).map(|(header, _)| header);
                ControlFlow::Break(())
            })?;
            Ok::<_, Error>(header.map_or(self.mark().written, |header| header.written))
        };
        let (start, end) = (written_up_to(first)?, written_up_to(last + 1)?);
        if first >= last || end.saturating_sub(start) < SPLIT_BYTES_MIN {
            return Ok(None);
        }
        while first < last {
            let middle = first + (last - first) / 2;
            (first, last) =
                if written_up_to(middle + 1)? < start.midpoint(end) { (middle + 1, last) } else { (first, middle) };
        }
        Ok(Some(first))
    }

    /// Returns the new checksum, and the number of bytes that were appended.
    fn hash_changes(&self, mut crc: u32, first: Revision, at: i64) -> Result<(u32, usize), Error> {
        self.sound()?;
        let (from, to) = (schema::revision(first.main, first.sub), schema::revision(at + 1, 0));
        let (mut bytes, mut result) = (0, Ok(()));
        self.snapshot().scan_bulk(Family::History, &from, Some(&to), &mut |row, value| {
            let step = append_change(self, crc, row, value).map(|(appended, length)| {
                (crc, bytes) = (appended, bytes + length);
                ControlFlow::Continue(())
            });
            stop_at_error(&mut result, step)
        })?;
        result.map(|()| (crc, bytes))
    }

    /// Of the versions up to the compact revision that count, those above `after` with the smallest revisions, as many as
    /// the buffer holds.
    fn oldest_kept(&self, after: Revision, compact: i64, at: i64) -> Result<Oldest<Option<Part>>, Error> {
        let mut oldest = Oldest::new(self.hash_buffer_bytes_max());
        let mut result = Ok(());
        let prefix = [schema::KEY_PREFIX];
        self.snapshot().scan_bulk(Family::Latest, &prefix, Some(schema::KEYS_END), &mut |row, value| {
            let step = read_latest(row, value).map(|row| {
                if row.revision.main <= compact && row.revision > after {
                    oldest.offer(row.revision, || (row.parts == Parts::All).then(|| part(row.revision, row.kv)));
                }
                ControlFlow::Continue(())
            });
            stop_at_error(&mut result, step)
        })?;
        result?;
        let mut result = Ok(());
        let from = schema::revision(at + 1, 0);
        self.snapshot().scan_bulk(Family::History, &from, None, &mut |row, value| {
            let mut offer = || {
                let (header, _) =
                    HistoryHeader::decode(value).ok_or_else(|| Error::undecodable(Family::History, row))?;
                let previous = header.previous.map(Revision::from);
                if let Some(previous) = previous.filter(|p| p.main <= compact && *p > after)
                    && oldest.has_room_for(previous)
                    && let Some(kv) = self.version(previous)?
                {
                    oldest.offer(previous, || Some(part(previous, &kv)));
                }
                Ok(ControlFlow::Continue(()))
            };
            stop_at_error(&mut result, offer())
        })?;
        result?;
        Ok(oldest)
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

/// The checksum of a version that counts; `None` if its value is apart, and is read in its turn.
impl Held for Option<Part> {
    fn is_apart(&self) -> bool {
        self.is_none()
    }
}

fn part(revision: Revision, record: &[u8]) -> Part {
    let (crc, bytes) = append(0, revision, false, record);
    Part { crc, bytes: u32::try_from(bytes).expect("records are far below 4 GiB") }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fairlead_proto::served::etcdserverpb as pb;

    use super::*;
    use crate::state::mvcc::{Config, Mvcc};
    use crate::storage::engine::mem::MemEngine;

    #[test]
    fn a_history_in_two_halves_has_the_hash_of_the_whole() {
        let (mvcc, mut writer) = Mvcc::open(Arc::new(MemEngine::new()), Config::default()).unwrap();
        let mut group = writer.begin();
        for number in 0..12_u8 {
            let value = vec![number; SPLIT_BYTES_MIN as usize / 8].into();
            let put = pb::PutRequest { key: vec![b'a' + number % 4].into(), value, ..Default::default() };
            group.put(&put, &|_| true).unwrap().unwrap();
        }
        group
            .delete_range(&pb::DeleteRangeRequest { key: "a".into(), range_end: "z".into(), prev_kv: false })
            .unwrap()
            .unwrap();
        group.commit().unwrap();
        mvcc.read(|view| {
            assert!(matches!(view.middle(0, 14), Ok(Some(7..=8))) && matches!(view.middle(2, 5), Ok(None)));
            for (main, sub, at) in [(0, 0, 14), (2, 0, 5), (3, 0, 12), (3, 1, 14), (14, 2, 14), (15, 0, 14)] {
                let first = Revision { main, sub };
                let whole = view.hash_changes(7, first, at).unwrap().0;
                assert_eq!(view.hash_history(7, first, at).unwrap(), whole, "{first:?} to {at}");
            }
        });
    }
}
