//! A key's own row: in Latest while it exists, and in Graves afterwards.
//!
//! In format 3 both list the key's [earlier changes](super::earlier), and a row of Latest lacks a large value, which is then
//! only in History or in Base. Rows of earlier formats have neither feature, and stay valid.

use bytes::{BufMut, BytesMut};

use super::earlier::{Earlier, List};
use super::error::Error;
use super::live::{Parts, Row};
use super::record::KeyValue;
use super::revision::Revision;
use crate::storage::engine::{Family, schema};

/// A deleted key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grave {
    /// Its tombstone.
    pub revision: Revision,
    pub earlier: Earlier,
}

/// Reads a row of Latest.
pub(crate) fn read_latest<'a>(row: &'a [u8], value: &'a [u8]) -> Result<Row<'a>, Error> {
    let read = || {
        let (kv, extension, revision) = schema::split_latest(value)?;
        let (parts, earlier) = match extension {
            None => (Parts::All, List::UNKNOWN),
            Some([0, list @ ..]) => (Parts::All, List::read(list)?),
            Some([1, rest @ ..]) => {
                let (length, list) = rest.split_first_chunk()?;
                (Parts::NoValue { record_bytes: u32::from_be_bytes(*length) as usize }, List::read(list)?)
            }
            Some(_) => return None,
        };
        Some(Row { key: schema::user_key(row), kv, revision: revision.into(), parts, earlier })
    };
    read().ok_or_else(|| Error::undecodable(Family::Latest, row))
}

/// Appends a row of Latest without the value of `kv`.
pub(super) fn write_without_value(kv: &KeyValue<'_>, at: Revision, earlier: List<'_>, out: &mut BytesMut) {
    KeyValue { value: &[], ..*kv }.write(out);
    out.put_u8(1);
    out.put_u32(u32::try_from(kv.encoded_len()).expect("records are far below 4 GiB"));
    earlier.write(out);
    schema::end_extension(5 + earlier.encoded_len(), at.into(), out);
}

/// Appends what follows a whole record in a row of Latest.
pub(super) fn write_after_record(at: Revision, earlier: List<'_>, out: &mut BytesMut) {
    out.put_u8(0);
    earlier.write(out);
    schema::end_extension(1 + earlier.encoded_len(), at.into(), out);
}

/// Reads a row of Graves that is no chunk.
pub(crate) fn read_grave(row: &[u8], value: &[u8]) -> Result<Grave, Error> {
    let read = || {
        let (revision, list) = value.split_at_checked(schema::REVISION_BYTES)?;
        let list = if list.is_empty() { List::UNKNOWN } else { List::read(list)? };
        Some(Grave { revision: schema::read_revision(revision)?.into(), earlier: Earlier::of(list) })
    };
    read().ok_or_else(|| Error::undecodable(Family::Graves, row))
}
