//! The file format of a segment: consecutive committed log entries.
//!
//! ```text
//! magic | version u32 | exact u8 | applied term u64, index u64 | length u32, lineage | body | CRC32C u32      big-endian
//! body of version 1: entry …
//! body of version 2: the last entry's digest u32 | the entries, packed, unless there are none
//! entry: term u64 | length u32 | payload
//! ```
//! The checksum begins with the file's path in the archive, so a file that was renamed or moved to another timeline is rejected.
//! A leader needs only what is not packed, and so no secret key.

use std::io;

use bytes::{Buf as _, BufMut as _, Bytes};
use fairlead_destination::Destination;

use super::catalog::Part;
use super::envelope::{self, Keys};
use crate::raft::{History, Lineage};
use crate::state::apply::stamp::Stamp;
use crate::state::command::HEADER_BYTES;
use crate::state::formats;
use crate::storage::log::{Entry, LogId};

const MAGIC: &[u8; 16] = b"fairlead-changes";

/// The version that members of release 0.4.0 read.
const UNPACKED: u32 = 1;

/// A segment ends with the entry that reaches this size.
pub(super) const FULL_BYTES: usize = 16 << 20;

/// A full segment and the largest entry.
const BYTES_MAX: u64 = 96 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    /// Whether the revision in the name is the one after the last entry, and not only a lower bound.
    pub(super) is_exact: bool,
    /// Of the member that wrote it.
    pub(super) history: History,
    pub(super) entries: Vec<Entry>,
}

pub(super) fn entry_bytes(entry: &Entry) -> usize {
    12 + entry.payload.len()
}

pub(super) fn checksum(path: &str, content: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(path.as_bytes()), content).to_be_bytes()
}

/// Whether an error is about one file, so that others may still serve.
pub(super) fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::NotFound)
}

pub(super) fn damaged(path: &str, reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{path} is damaged: {reason}"))
}

/// Tells an entry from another history's at the same index. It covers no key and no value.
pub(super) fn digest(entry: &Entry) -> u32 {
    let time = Stamp::of(&entry.payload).map_or(0, |stamp| stamp.time.0);
    let numbers = [entry.id.term, time, entry.payload.len() as u64].map(u64::to_be_bytes).concat();
    crc32c::crc32c_append(crc32c::crc32c(&numbers), &entry.payload[..entry.payload.len().min(HEADER_BYTES)])
}

impl Segment {
    /// Returns `part` with its size, and the file. Without `recipients`, it has version 1.
    pub(super) fn encode(self, timeline: &str, part: Part, recipients: Option<&[String]>) -> io::Result<(Part, Bytes)> {
        let (lineage, bytes) = (self.history.lineage.encode(), self.entries.iter().map(entry_bytes).sum());
        let (mut out, mut entries) = (Vec::new(), Vec::with_capacity(bytes));
        out.put_slice(MAGIC);
        out.put_u32(if recipients.is_some() { formats::ARCHIVE } else { UNPACKED });
        out.put_u8(self.is_exact.into());
        out.put_u64(self.history.applied.term);
        out.put_u64(self.history.applied.index);
        out.put_u32(lineage.len() as u32);
        out.put_slice(&lineage);
        for entry in &self.entries {
            entries.put_u64(entry.id.term);
            entries.put_u32(entry.payload.len() as u32);
            entries.put_slice(&entry.payload);
        }
        match (recipients, self.entries.last()) {
            (None, _) => out.extend(entries),
            (Some(_), None) => out.put_u32(0),
            (Some(recipients), Some(last)) => {
                out.put_u32(digest(last));
                envelope::pack(recipients, &mut &entries[..], &mut out)?;
            }
        }
        let part = Part { bytes: (out.len() + size_of::<u32>()) as u64, ..part };
        out.extend(checksum(&part.path(timeline), &out));
        Ok((part, out.into()))
    }
}

/// What a segment's file says without a key.
#[derive(Debug)]
pub(super) struct Header {
    is_exact: bool,
    pub(super) history: History,
    /// Its [`digest`].
    pub(super) last_entry: u32,
}

/// A file whose checksum is right.
pub(super) struct SegmentFile {
    path: String,
    part: Part,
    pub(super) header: Header,
    is_packed: bool,
    body: Bytes,
}

impl SegmentFile {
    pub(super) fn fetch(destination: &Destination, timeline: &str, part: &Part) -> io::Result<SegmentFile> {
        let path = part.path(timeline);
        let file = destination.get(&path, BYTES_MAX)?;
        SegmentFile::decode(path, part, file)
    }

    pub(super) fn decode(path: String, part: &Part, file: Bytes) -> io::Result<SegmentFile> {
        let content = file.split_last_chunk().filter(|(content, sum)| checksum(&path, content) == **sum);
        let (content, _) =
            content.ok_or_else(|| damaged(&path, "its checksum is wrong; it was cut, changed or renamed"))?;
        let malformed = || damaged(&path, "it is malformed");
        let mut body = file.slice_ref(content.strip_prefix(MAGIC).ok_or_else(malformed)?);
        let is_packed = match body.try_get_u32().map_err(|_| malformed())? {
            UNPACKED => false,
            formats::ARCHIVE => true,
            version => {
                return Err(io::Error::other(format!("{path} has format version {version}; use a newer binary")));
            }
        };
        let header = decode_header(part, &mut body, is_packed).ok_or_else(malformed)?;
        Ok(SegmentFile { path, part: *part, header, is_packed: is_packed && !body.is_empty(), body })
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.is_packed && self.body.starts_with(envelope::AGE_MAGIC)
    }

    pub(super) fn open(self, keys: &Keys) -> io::Result<Segment> {
        let SegmentFile { path, part, header, is_packed, mut body } = self;
        if is_packed {
            let mut plain = Vec::new();
            envelope::unpack(&path, keys, &mut &body[..], &mut plain, BYTES_MAX)?;
            body = plain.into();
        }
        let entries = decode_entries(&part, body).ok_or_else(|| damaged(&path, "it is malformed"))?;
        Ok(Segment { is_exact: header.is_exact, history: header.history, entries })
    }
}

fn decode_header(part: &Part, body: &mut Bytes, is_packed: bool) -> Option<Header> {
    let is_exact = body.try_get_u8().ok()? != 0;
    let applied = LogId { term: body.try_get_u64().ok()?, index: body.try_get_u64().ok()? };
    let history = History { lineage: Lineage::decode(&sized(body)?), applied };
    let last_entry = match is_packed {
        true => body.try_get_u32().ok()?,
        false => decode_entries(part, body.clone())?.last().map_or(0, digest),
    };
    Some(Header { is_exact, history, last_entry })
}

fn decode_entries(part: &Part, mut body: Bytes) -> Option<Vec<Entry>> {
    let mut entries = Vec::new();
    for index in part.first..part.end {
        entries.push(Entry { id: LogId { term: body.try_get_u64().ok()?, index }, payload: sized(&mut body)? });
    }
    body.is_empty().then_some(entries)
}

fn sized(body: &mut Bytes) -> Option<Bytes> {
    let length = body.try_get_u32().ok()? as usize;
    (length <= body.len()).then(|| body.split_to(length))
}
