//! A key's earlier changes, listed apart from their values: what finds its version at an old revision.
//!
//! The key's row in Latest or Graves lists its last changes. A change that finds the list full moves it into a chunk, a row of
//! Graves under the key and that change's revision. So any version is found with at most one seek, and a dozen changes share
//! one further row. A list ends with the first change at or below the compact revision.
//! Guarantees: decoding never panics.

use bytes::{BufMut, Bytes, BytesMut};
use prost::encoding::{decode_varint, encode_varint};

use super::revision::Revision;
use crate::storage::engine::schema;

/// The longest list in a key's own row. A change takes 2 to 15 bytes, typically 3.
const LIST_BYTES_MAX: usize = 46;
/// What the rows of chunks begin with. They sort after all graves.
const CHUNK_PREFIX: u8 = b'v';

/// Where the changes before the oldest listed one are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rest {
    /// No readable revision needs any.
    Nowhere = 0,
    Chunks = 1,
    /// They precede format 3, and only the pointers of History lead to them.
    History = 2,
}

/// A list read in place, newest first. For each change, two varints: how much its main revision is below that of the change
/// after it, and its sub-revision times two, plus one for a delete.
#[derive(Clone, Copy, Debug)]
pub(crate) struct List<'a> {
    entries: &'a [u8],
    rest: Rest,
}

/// The result of a search in a list.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// The put that made the version; `None` if the key did not exist.
    Version(Option<Revision>),
    InChunks,
    /// Before this change.
    InHistory(Revision),
}

impl<'a> List<'a> {
    pub(crate) const EMPTY: List<'static> = List { entries: &[], rest: Rest::Nowhere };
    /// That of a row from before format 3.
    pub(crate) const UNKNOWN: List<'static> = List { entries: &[], rest: Rest::History };

    /// Reads what [`List::write`] wrote.
    pub(super) fn read(bytes: &'a [u8]) -> Option<List<'a>> {
        let (rest, entries) = bytes.split_first()?;
        Some(List { entries, rest: *[Rest::Nowhere, Rest::Chunks, Rest::History].get(usize::from(*rest))? })
    }

    pub(super) fn write(self, out: &mut BytesMut) {
        out.put_u8(self.rest as u8);
        out.put_slice(self.entries);
    }

    pub(super) fn encoded_len(self) -> usize {
        1 + self.entries.len()
    }

    /// Finds the version at `at` among the changes before `newest`. `None` if the list is malformed.
    pub(super) fn find(mut self, mut newest: Revision, at: i64) -> Option<Found> {
        while !self.entries.is_empty() {
            let is_delete;
            (newest, is_delete) = take_change(&mut self.entries, newest.main)?;
            if newest.main <= at {
                return Some(Found::Version((!is_delete).then_some(newest)));
            }
        }
        Some(match self.rest {
            Rest::Nowhere => Found::Version(None),
            Rest::Chunks => Found::InChunks,
            Rest::History => Found::InHistory(newest),
        })
    }
}

/// The next change, which precedes the main revision `after`, and whether it is a delete.
fn take_change(entries: &mut &[u8], after: i64) -> Option<(Revision, bool)> {
    let main = after.checked_sub_unsigned(decode_varint(entries).ok()?).filter(|main| *main > 0)?;
    let rest = decode_varint(entries).ok()?;
    Some((Revision { main, sub: u32::try_from(rest >> 1).ok()?.into() }, rest & 1 == 1))
}

/// The list of a key's own row, without an allocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Earlier {
    entries: [u8; LIST_BYTES_MAX],
    len: u8,
    rest: Rest,
}

impl Earlier {
    pub(crate) const EMPTY: Earlier = Earlier { entries: [0; LIST_BYTES_MAX], len: 0, rest: Rest::Nowhere };

    /// A copy of `list`. One that is too long is left to History.
    pub(crate) fn of(list: List<'_>) -> Earlier {
        let mut earlier = Earlier { rest: list.rest, ..Earlier::EMPTY };
        let Some(entries) = earlier.entries.get_mut(..list.entries.len()) else { return Earlier::of(List::UNKNOWN) };
        entries.copy_from_slice(list.entries);
        earlier.len = list.entries.len() as u8;
        earlier
    }

    pub(crate) fn list(&self) -> List<'_> {
        List { entries: &self.entries[..usize::from(self.len)], rest: self.rest }
    }

    /// The list for the change `next`, which follows the change `last` with this list; and its chunk, if that is full.
    pub(super) fn extended(
        &self,
        (last, is_delete): (Revision, bool),
        next: Revision,
        compacted: i64,
    ) -> (Earlier, Option<Bytes>) {
        let List { entries, mut rest } = self.list();
        let (mut unread, mut main) = (entries, last.main);
        while main > compacted && !unread.is_empty() {
            let Some((change, _)) = take_change(&mut unread, main) else {
                return (Earlier::of(List::UNKNOWN), None);
            };
            main = change.main;
        }
        if main <= compacted {
            rest = Rest::Nowhere;
        }
        let mut buffer = [0; LIST_BYTES_MAX + 20];
        let mut room = &mut buffer[..];
        encode_varint(next.main.abs_diff(last.main), &mut room);
        encode_varint(last.sub.cast_unsigned() << 1 | u64::from(is_delete), &mut room);
        room.put_slice(&entries[..entries.len() - unread.len()]);
        let len = LIST_BYTES_MAX + 20 - room.len();
        let list = List { entries: &buffer[..len], rest };
        if len <= LIST_BYTES_MAX {
            return (Earlier::of(list), None);
        }
        let mut chunk = BytesMut::with_capacity(list.encoded_len());
        list.write(&mut chunk);
        (Earlier { rest: Rest::Chunks, ..Earlier::EMPTY }, Some(chunk.freeze()))
    }
}

/// The row of the chunk that lists the changes of `key` before the change `next`.
pub(super) fn chunk_row(key: &[u8], next: Revision) -> Bytes {
    let mut out = BytesMut::with_capacity(5 + key.len() + schema::REVISION_BYTES);
    out.put_u8(CHUNK_PREFIX);
    out.put_u32(u32::try_from(key.len()).expect("keys are far below 4 GiB"));
    out.put_slice(key);
    out.put_slice(&schema::revision(next.main, next.sub));
    out.freeze()
}

/// Reads what [`chunk_row`] wrote.
pub(super) fn read_chunk_row(row: &[u8]) -> Option<(&[u8], Revision)> {
    let (length, rest) = row.strip_prefix(&[CHUNK_PREFIX])?.split_first_chunk()?;
    let (key, next) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
    Some((key, schema::read_revision(next)?.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(main: i64) -> Revision {
        Revision { main, sub: 0 }
    }

    #[test]
    fn full_list_becomes_a_chunk_and_every_version_is_found() {
        let (mut earlier, mut chunks) = (Earlier::EMPTY, Vec::new());
        for n in 1..100 {
            let chunk;
            (earlier, chunk) = earlier.extended((at(n * 1000), n % 7 == 0), at((n + 1) * 1000), -1);
            chunks.extend(chunk.map(|chunk| (at((n + 1) * 1000), chunk)));
        }
        assert_eq!(chunks.len(), 6);
        for revision in (500..100_000).step_by(500) {
            let mut found = earlier.list().find(at(100_000), revision).unwrap();
            if found == Found::InChunks {
                let (next, chunk) = chunks.iter().find(|(next, _)| next.main > revision).unwrap();
                found = List::read(chunk).unwrap().find(*next, revision).unwrap();
            }
            let n = revision / 1000;
            assert_eq!(found, Found::Version((n % 7 != 0).then_some(at(n * 1000))), "at {revision}");
        }
    }

    #[test]
    fn list_ends_with_the_version_at_the_compact_revision() {
        let mut earlier = Earlier::of(List::UNKNOWN);
        for main in 2..9 {
            earlier = earlier.extended((at(main), false), at(main + 1), -1).0;
        }
        assert_eq!(earlier.list().find(at(9), 1), Some(Found::InHistory(at(2))));
        let (earlier, _) = earlier.extended((at(9), false), at(i64::MAX), 7);
        assert_eq!(earlier.list().find(at(i64::MAX), 7), Some(Found::Version(Some(at(7)))));
        assert_eq!(earlier.list().find(at(i64::MAX), 6), Some(Found::Version(None)));
    }

    #[test]
    fn chunks_of_one_key_are_adjacent() {
        let rows = [chunk_row(b"a", at(9)), chunk_row(b"a", at(300)), chunk_row(b"a\0", at(2))];
        assert!(rows.is_sorted() && &rows[0][..] > schema::KEYS_END);
        assert_eq!(read_chunk_row(&rows[2]), Some((&b"a\0"[..], at(2))));
        assert_eq!(read_chunk_row(&schema::key(b"a")), None);
    }
}
