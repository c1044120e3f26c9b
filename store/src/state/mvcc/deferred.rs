//! Deferred values: a key's first version is stored once, in Latest, and not a second time in History.
//!
//! Its row of History is a stub: the event with a [`Digest`] in place of the value. The change that replaces the version moves
//! the record to Base, where compaction removes it. Later versions go to both families at once: a key that changed once tends
//! to change again, and moving every version would cost each update a read and a rewrite in Base.
//! Guarantees: whether a version is deferred follows from its record and [`Deferral`] alone; no key costs more copies of its
//! values than without deferral. Only changes in format 2 have stubs.

use std::borrow::Cow;

use bytes::{BufMut, Bytes, BytesMut};

use super::error::Error;
use super::record::{KeyValue, kv_offset, write_put_event};
use super::revision::Revision;
use super::size::row_bytes;
use super::view::View;
use crate::storage::engine::schema::{self, HISTORY_HEADER_BYTES};
use crate::storage::engine::{self, Batch, Family};

/// A shorter record is not worth a stub and a lookup. Part of the format.
const RECORD_BYTES_MIN: usize = 192;

/// From which revision on first versions are deferred: the record `META_DEFERRED`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Deferral {
    since: Option<i64>,
}

impl Deferral {
    pub(super) fn since(revision: i64) -> Deferral {
        Deferral { since: Some(revision) }
    }

    pub(super) fn load(get: impl FnOnce(&[u8]) -> Result<Option<Bytes>, engine::Error>) -> Result<Deferral, Error> {
        let Some(record) = get(schema::META_DEFERRED)? else { return Ok(Deferral::default()) };
        let since = record[..].try_into().map_err(|_| Error::undecodable(Family::Meta, schema::META_DEFERRED))?;
        Ok(Deferral::since(i64::from_be_bytes(since)))
    }

    pub(super) fn save(self, batch: &mut Batch) {
        if let Some(since) = self.since {
            batch.put(Family::Meta, schema::META_DEFERRED, since.to_be_bytes().to_vec());
            batch.put(Family::Meta, schema::META_FORMAT, schema::FORMAT_2);
        }
    }

    pub(super) fn is_on(self) -> bool {
        self.since.is_some()
    }

    /// Whether it covers the `version`th version of a key, made at `revision`, which costs `bytes` in the size account.
    pub(super) fn covers(self, revision: Revision, version: i64, bytes: i64) -> bool {
        version == 1 && bytes >= row_bytes(RECORD_BYTES_MIN) && self.since.is_some_and(|since| revision.main >= since)
    }
}

/// What a stub says about the record that it stands for, so that a backup can be checked in one pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Digest {
    pub record_bytes: u32,
    crc: u32,
}

impl Digest {
    pub(super) fn of(record: &[u8]) -> Digest {
        Digest { record_bytes: u32::try_from(record.len()).unwrap_or(u32::MAX), crc: crc32c::crc32c(record) }
    }

    /// From the value field of a stub.
    pub(super) fn read(field: &[u8]) -> Option<Digest> {
        let (length, crc) = field.split_first_chunk()?;
        Some(Digest { record_bytes: u32::from_be_bytes(*length), crc: u32::from_be_bytes(crc.try_into().ok()?) })
    }
}

/// The stub for the row `full` of History, whose event has the record `kv`, encoded as `record`.
pub(super) fn stub(full: &[u8], kv: &KeyValue<'_>, record: &[u8]) -> Bytes {
    let digest = Digest::of(record);
    let mut field = [0; 8];
    field[..4].copy_from_slice(&digest.record_bytes.to_be_bytes());
    field[4..].copy_from_slice(&digest.crc.to_be_bytes());
    let short = KeyValue { key: kv.key, mod_revision: kv.mod_revision, value: &field, ..KeyValue::default() };
    let mut out = BytesMut::with_capacity(HISTORY_HEADER_BYTES + 6 + short.encoded_len());
    out.put_slice(&full[..HISTORY_HEADER_BYTES]);
    out[0] |= schema::FLAG_STUB;
    write_put_event(short.encoded_len(), &mut out);
    short.write(&mut out);
    out.freeze()
}

/// The row of History that `stub` stands for.
pub(super) fn expand(stub: &[u8], record: &[u8]) -> Vec<u8> {
    let mut out = BytesMut::with_capacity(HISTORY_HEADER_BYTES + 6 + record.len());
    out.put_slice(&stub[..HISTORY_HEADER_BYTES]);
    out[0] &= !schema::FLAG_STUB;
    write_put_event(record.len(), &mut out);
    out.put_slice(record);
    out.into()
}

impl View<'_> {
    /// A row of History with its whole event. The compactor must not have passed the change that replaced it.
    pub(super) fn whole_row<'v>(&self, row: &[u8], value: &'v [u8]) -> Result<Cow<'v, [u8]>, Error> {
        if !schema::has_flag(value, schema::FLAG_STUB) {
            return Ok(Cow::Borrowed(value));
        }
        let damaged = || Error::undecodable(Family::History, row);
        let at = Revision::from(schema::read_revision(row).ok_or_else(damaged)?);
        let event = value.get(HISTORY_HEADER_BYTES..).ok_or_else(damaged)?;
        let key = kv_offset(event).and_then(|offset| KeyValue::read(&event[offset..])).ok_or_else(damaged)?.key;
        let record = match self.latest_if(key, at)? {
            Some(record) => record,
            None => self.snapshot().get(Family::Base, row)?.ok_or_else(|| Error::missing(Family::Base, row))?,
        };
        Ok(Cow::Owned(expand(value, &record)))
    }
}
