//! The disk contract: how keys and values of the families that MVCC owns are laid out. See `docs/design/disk-format.md`.
//!
//! ```text
//! Latest     'k' key            → KeyValue | main u64 | sub u32
//! Graves     'k' key            → main u64 | sub u32                                                 of the tombstone
//! History    main u64 | sub u32 → flags u8 | previous main u64 | previous sub u32 | written i64 | live i64 | Event
//! Base       main u64 | sub u32 → KeyValue
//! LeaseKeys  lease u64 | key    → nothing
//! Meta       name               → one record each
//! ```
//! Format 3 extends the rows of Latest and Graves (`mvcc::key_row`), and adds chunks to Graves (`mvcc::earlier`).
//! Integers are big-endian, so that bytes sort as numbers do. `KeyValue` and `Event` are etcd's `mvccpb` messages in wire form.
//! The revision stands behind the `KeyValue` in Latest because so one buffer holds a put's row of Latest, its row of History
//! and its event, each a slice of it. `Base` is keyed by revision and not by key: a row is found by the pointer that leads to
//! it, and removing a stale one can never hit a newer one. `written` and `live` are the account of `mvcc::size` after the row.
//! Promises: decoding never panics; what does not decode is `None`, and the caller says which row is damaged.

use bytes::{BufMut, Bytes, BytesMut};

use super::{Error, Family, Op};

/// The format of a new state, under [`META_FORMAT`]. Every release reads it.
pub(crate) const FORMAT: &[u8] = b"fairlead state 1";
/// The format of a state from cluster version 3 on: History may have stubs. Releases before that version reject it.
pub(crate) const FORMAT_2: &[u8] = b"fairlead state 2";
/// The cluster version from which a state has [`FORMAT_2`].
pub(crate) const FORMAT_2_CLUSTER_VERSION: u32 = 3;
/// The format of a state from cluster version 5 on: keys list their earlier changes, and large values are apart from them.
pub(crate) const FORMAT_3: &[u8] = b"fairlead state 3";
/// The cluster version from which a state has [`FORMAT_3`].
pub(crate) const FORMAT_3_CLUSTER_VERSION: u32 = 5;
/// From this cluster version on, a compaction may run in stages.
pub(crate) const STAGES_CLUSTER_VERSION: u32 = 10;
/// The format of a state from cluster version 9 on, and of a restored one: the rows of [`FORMAT_3`], in tables that may use zstd.
pub(crate) const FORMAT_4: &[u8] = b"fairlead state 4";
/// The cluster version from which a state has [`FORMAT_4`].
const FORMAT_4_CLUSTER_VERSION: u32 = 9;
/// Meta: the first revision in [`FORMAT_3`], a record of `mvcc::layout`.
pub(crate) const META_INDEXED: &[u8] = b"indexed";
/// Meta: how far older values have been moved apart, a record of `mvcc::apart`.
pub(crate) const META_MIGRATED: &[u8] = b"migrated";
/// Meta: the cluster version, a record of `apply`.
const META_CLUSTER_VERSION: &[u8] = b"cluster-version";
/// Meta: the revision from which History has stubs, a record of `mvcc::deferred`.
pub(crate) const META_DEFERRED: &[u8] = b"deferred";
/// Meta: the state's format. An unknown one is rejected at start.
pub const META_FORMAT: &[u8] = b"format";
/// Meta: revision, compact revision and sizes, in one record of `mvcc::revision`.
pub(crate) const META_MVCC: &[u8] = b"mvcc";
/// Meta: how far the removal of compacted rows has come, a record of `mvcc::compact`.
pub const META_COMPACTION: &[u8] = b"compaction";
/// Meta: the checksum of the history that the newest compaction removes, a record of `mvcc::compacted_hash`.
pub(crate) const META_COMPACTED_HASH: &[u8] = b"compacted_hash";
/// Meta: the compact revision that the last revision bump or import set, i64. Any of its events may be missing.
pub(crate) const META_BUMPED: &[u8] = b"bumped";
/// Meta: the ranges of revisions that were skipped, a record of `mvcc::jumps`.
pub(crate) const META_JUMPS: &[u8] = b"jumps";
/// Meta: an imported compact revision whose deletes etcd may have dropped, i64.
pub(crate) const META_PARTIAL: &[u8] = b"partial";
/// Meta: the applied log id, a record of `apply`.
pub const META_APPLIED: &[u8] = b"applied";

/// What each key of Latest and Graves begins with, so that the end of an open range is a key too.
pub(crate) const KEY_PREFIX: u8 = b'k';
/// The end of all keys of Latest and Graves.
pub(crate) const KEYS_END: &[u8] = &[KEY_PREFIX + 1];
/// Length of an encoded revision, bytes.
pub(crate) const REVISION_BYTES: usize = 12;
/// Length of a History value before its event, bytes.
pub(crate) const HISTORY_HEADER_BYTES: usize = 1 + REVISION_BYTES + 8 + 8;

const FLAG_DELETE: u8 = 1;
const FLAG_CREATED: u8 = 2;
const FLAG_PREVIOUS: u8 = 4;
/// History: the event has no value; the record is in Latest or in Base.
pub(crate) const FLAG_STUB: u8 = 8;
/// History: the change replaced a version whose row is a stub, and moved its record to Base.
pub(crate) const FLAG_MOVED: u8 = 16;
/// History: the change moved its key's list of earlier changes into a chunk.
pub(crate) const FLAG_CHUNK: u8 = 32;
/// Latest: set in the first byte of the revision if an extension precedes it.
const EXTENDED: u8 = 0x80;

/// Whether a value of History has `flag`.
pub(crate) fn has_flag(value: &[u8], flag: u8) -> bool {
    value.first().is_some_and(|flags| flags & flag != 0)
}

/// Whether this binary reads a state of `format`.
pub(crate) fn is_known_format(format: &[u8]) -> bool {
    [FORMAT, FORMAT_2, FORMAT_3, FORMAT_4].contains(&format)
}

/// Whether every member has [`FORMAT_4`] at the cluster version in `record`.
pub(crate) fn has_format_4(record: &[u8]) -> bool {
    read_version(record) >= Some(FORMAT_4_CLUSTER_VERSION)
}

/// The format that a batch needs, if it sets a cluster version that has one. Engines write it in the same batch, so that no
/// writer of a state (apply, a restore, an import) can leave one that an older release would open and misread.
pub(super) fn format_needed_by(ops: &[Op]) -> Option<&'static [u8]> {
    let versions = ops.iter().filter_map(|op| match op {
        Op::Put(Family::Meta, key, version) if key == META_CLUSTER_VERSION => read_version(version),
        Op::Put(Family::Meta, key, format) if key == META_FORMAT && format == FORMAT_3 => {
            Some(FORMAT_3_CLUSTER_VERSION)
        }
        Op::Put(Family::Meta, key, format) if key == META_FORMAT && format == FORMAT_4 => {
            Some(FORMAT_4_CLUSTER_VERSION)
        }
        _ => None,
    });
    match versions.max()? {
        FORMAT_4_CLUSTER_VERSION.. => Some(FORMAT_4),
        FORMAT_3_CLUSTER_VERSION.. => Some(FORMAT_3),
        FORMAT_2_CLUSTER_VERSION.. => Some(FORMAT_2),
        _ => None,
    }
}

/// The cluster version whose format the state may use, by the records that `meta` returns.
pub(crate) fn cluster_version_of_format(meta: impl Fn(&[u8]) -> Result<Option<Bytes>, Error>) -> Result<u32, Error> {
    let by_format = match meta(META_FORMAT)?.as_deref() {
        Some(FORMAT_3 | FORMAT_4) => FORMAT_3_CLUSTER_VERSION,
        Some(FORMAT_2) => FORMAT_2_CLUSTER_VERSION,
        _ => 0,
    };
    Ok(by_format.max(meta(META_CLUSTER_VERSION)?.and_then(|record| read_version(&record)).unwrap_or(0)))
}

fn read_version(record: &[u8]) -> Option<u32> {
    record.try_into().ok().map(u32::from_be_bytes)
}

/// (main, sub) in a key's order.
#[must_use]
pub fn revision(main: i64, sub: i64) -> [u8; REVISION_BYTES] {
    let mut out = [0; REVISION_BYTES];
    out[..8].copy_from_slice(&main.cast_unsigned().to_be_bytes());
    let sub = u32::try_from(sub).expect("a transaction changes fewer than 2^32 keys");
    out[8..].copy_from_slice(&sub.to_be_bytes());
    out
}

/// Reads what [`revision`] wrote.
#[must_use]
pub(crate) fn read_revision(bytes: &[u8]) -> Option<(i64, i64)> {
    let bytes: &[u8; REVISION_BYTES] = bytes.try_into().ok()?;
    let main = u64::from_be_bytes(bytes[..8].try_into().ok()?).cast_signed();
    let sub = u32::from_be_bytes(bytes[8..].try_into().ok()?);
    Some((main, i64::from(sub)))
}

/// The row of a key in Latest and Graves.
#[must_use]
pub fn key(user_key: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(1 + user_key.len());
    out.put_u8(KEY_PREFIX);
    out.put_slice(user_key);
    out.freeze()
}

/// The key of a row in Latest and Graves.
#[must_use]
pub(crate) fn user_key(row: &[u8]) -> &[u8] {
    row.get(1..).unwrap_or(&[])
}

/// A value of Latest: the `KeyValue` and its revision. From format 3 on, the `KeyValue` may lack a large value.
#[must_use]
#[cfg(test)]
pub(crate) fn read_latest(value: &[u8]) -> Option<(&[u8], (i64, i64))> {
    split_latest(value).map(|(kv, _, revision)| (kv, revision))
}

/// The `KeyValue`, the extension of format 3 if there is one, and the revision.
pub(crate) type SplitLatest<'a> = (&'a [u8], Option<&'a [u8]>, (i64, i64));

/// The parts of a value of Latest.
pub(crate) fn split_latest(value: &[u8]) -> Option<SplitLatest<'_>> {
    let (rest, revision) = value.split_last_chunk::<REVISION_BYTES>()?;
    let (main, sub) = read_revision(revision)?;
    if revision[0] & EXTENDED == 0 {
        return Some((rest, None, (main, sub)));
    }
    let (length, rest) = rest.split_last()?;
    let (kv, extension) = rest.split_at(rest.len().checked_sub(usize::from(*length))?);
    Some((kv, Some(extension), (main & i64::MAX, sub)))
}

/// Ends a value of Latest after an extension of `bytes`.
pub(crate) fn end_extension(bytes: usize, (main, sub): (i64, i64), out: &mut BytesMut) {
    out.put_u8(u8::try_from(bytes).expect("an extension is short"));
    let mut revision = revision(main, sub);
    revision[0] |= EXTENDED;
    out.put_slice(&revision);
}

/// What stands before the event in a row of History.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryHeader {
    /// A tombstone.
    pub delete: bool,
    /// A put of a key that did not exist.
    pub created: bool,
    /// The key's change before this one, a tombstone included, unless it was compacted when this row was written.
    pub previous: Option<(i64, i64)>,
    /// Bytes of all rows ever written, this one included.
    pub written: i64,
    /// Bytes of the rows that were live after this change.
    pub live: i64,
}

impl HistoryHeader {
    /// Appends it.
    pub fn encode(&self, out: &mut BytesMut) {
        let flag = |set: bool, bit: u8| if set { bit } else { 0 };
        out.put_u8(
            flag(self.delete, FLAG_DELETE)
                | flag(self.created, FLAG_CREATED)
                | flag(self.previous.is_some(), FLAG_PREVIOUS),
        );
        let (main, sub) = self.previous.unwrap_or((0, 0));
        out.put_slice(&revision(main, sub));
        out.put_i64(self.written);
        out.put_i64(self.live);
    }

    /// A row's header and its encoded event.
    #[must_use]
    pub fn decode(value: &[u8]) -> Option<(HistoryHeader, &[u8])> {
        let (header, event) = value.split_at_checked(HISTORY_HEADER_BYTES)?;
        let number = |at: usize| Some(i64::from_be_bytes(header.get(at..at + 8)?.try_into().ok()?));
        let previous = read_revision(&header[1..1 + REVISION_BYTES])?;
        let decoded = HistoryHeader {
            delete: header[0] & FLAG_DELETE != 0,
            created: header[0] & FLAG_CREATED != 0,
            previous: (header[0] & FLAG_PREVIOUS != 0).then_some(previous),
            written: number(1 + REVISION_BYTES)?,
            live: number(1 + REVISION_BYTES + 8)?,
        };
        Some((decoded, event))
    }
}

/// The row that says that `user_key` is attached to `lease`.
#[must_use]
pub(crate) fn lease_key(lease: i64, user_key: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(8 + user_key.len());
    out.put_i64(lease);
    out.put_slice(user_key);
    out.freeze()
}

/// The rows of one lease in LeaseKeys: from, and to (`None` is the family's end).
#[must_use]
pub(crate) fn lease_key_range(lease: i64) -> ([u8; 8], Option<[u8; 8]>) {
    let bits = lease.cast_unsigned();
    (bits.to_be_bytes(), bits.checked_add(1).map(u64::to_be_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_sort_as_bytes() {
        let in_order = [(0, 0), (1, 0), (1, 1), (1, 300), (2, 0), (256, 0), (i64::MAX, 7)];
        for pair in in_order.windows(2) {
            let [a, b] = [pair[0], pair[1]].map(|(main, sub)| revision(main, sub));
            assert!(a < b, "{pair:?}");
        }
        assert!(in_order.iter().all(|r| read_revision(&revision(r.0, r.1)) == Some(*r)));
        assert_eq!(read_revision(b"short"), None);
    }

    #[test]
    fn a_history_header_comes_back_as_it_went_in() {
        for (delete, previous) in [(true, Some((7, 3))), (false, None)] {
            let header = HistoryHeader { delete, created: !delete, previous, written: 99, live: -1 };
            let mut out = BytesMut::new();
            header.encode(&mut out);
            assert_eq!(out.len(), HISTORY_HEADER_BYTES);
            out.put_slice(b"event");
            assert_eq!(HistoryHeader::decode(&out), Some((header, &b"event"[..])));
        }
        assert_eq!(HistoryHeader::decode(&[0; 20]), None);
    }

    #[test]
    fn an_open_range_of_keys_has_an_end_behind_every_key() {
        assert!(&key(&[0xff; 64])[..] < KEYS_END);
        assert!(key(&[]) < key(&[0]));
        assert_eq!(user_key(&key(b"a")), b"a");
    }

    #[test]
    fn the_keys_of_the_last_lease_end_with_the_family() {
        assert_eq!(lease_key_range(-1).1, None);
        assert_eq!(lease_key_range(7), (7_u64.to_be_bytes(), Some(8_u64.to_be_bytes())));
        assert!(lease_key(7, b"k").starts_with(&lease_key_range(7).0));
    }
}
