//! The file format of a segment: consecutive committed log entries.
//!
//! ```text
//! magic | version u32 | exact u8 | applied term u64, index u64 | length u32, lineage | entry … | CRC32C u32      big-endian
//! entry: term u64 | length u32 | payload
//! ```
//! The checksum begins with the file's path in the archive, so a file that was renamed or moved to another timeline is rejected.

use std::io;

use bytes::{Buf as _, BufMut as _, Bytes};
use fairlead_destination::Destination;

use super::catalog::Part;
use crate::formats;
use crate::log::{Entry, LogId};
use crate::raft::{History, Lineage};

const MAGIC: &[u8; 16] = b"fairlead-changes";

/// All but the lineage and the entries.
const FIXED_BYTES: usize = MAGIC.len() + 4 + 1 + 16 + 4 + 4;

/// A segment ends with the entry that reaches this size.
pub(super) const FULL_BYTES: usize = 16 << 20;

/// A full segment and the largest entry.
const BYTES_MAX: u64 = 96 << 20;

#[derive(Debug, PartialEq, Eq)]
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

impl Segment {
    pub(super) fn fetch(destination: &Destination, timeline: &str, part: &Part) -> io::Result<Segment> {
        let path = part.path(timeline);
        Segment::decode(&path, part, destination.get(&path, BYTES_MAX)?)
    }

    /// The size of its file.
    pub(super) fn bytes(&self) -> usize {
        FIXED_BYTES + self.history.lineage.encode().len() + self.entries.iter().map(entry_bytes).sum::<usize>()
    }

    pub(super) fn encode(&self, path: &str) -> Bytes {
        let lineage = self.history.lineage.encode();
        let mut out = Vec::with_capacity(self.bytes());
        out.put_slice(MAGIC);
        out.put_u32(formats::ARCHIVE);
        out.put_u8(self.is_exact.into());
        out.put_u64(self.history.applied.term);
        out.put_u64(self.history.applied.index);
        out.put_u32(lineage.len() as u32);
        out.put_slice(&lineage);
        for entry in &self.entries {
            out.put_u64(entry.id.term);
            out.put_u32(entry.payload.len() as u32);
            out.put_slice(&entry.payload);
        }
        out.extend(checksum(path, &out));
        out.into()
    }

    pub(super) fn decode(path: &str, part: &Part, file: Bytes) -> io::Result<Segment> {
        let content = file.split_last_chunk().filter(|(content, sum)| checksum(path, content) == **sum);
        let (content, _) =
            content.ok_or_else(|| damaged(path, "its checksum is wrong; it was cut, changed or renamed"))?;
        let malformed = || damaged(path, "it is malformed");
        let mut body = file.slice_ref(content.strip_prefix(MAGIC).ok_or_else(malformed)?);
        match body.try_get_u32().map_err(|_| malformed())? {
            formats::ARCHIVE => decode_body(part, body).ok_or_else(malformed),
            version => Err(io::Error::other(format!("{path} has format version {version}; use a newer binary"))),
        }
    }
}

fn decode_body(part: &Part, mut body: Bytes) -> Option<Segment> {
    let is_exact = body.try_get_u8().ok()? != 0;
    let applied = LogId { term: body.try_get_u64().ok()?, index: body.try_get_u64().ok()? };
    let history = History { lineage: Lineage::decode(&sized(&mut body)?), applied };
    let mut entries = Vec::new();
    for index in part.first..part.end {
        entries.push(Entry { id: LogId { term: body.try_get_u64().ok()?, index }, payload: sized(&mut body)? });
    }
    body.is_empty().then_some(Segment { is_exact, history, entries })
}

fn sized(body: &mut Bytes) -> Option<Bytes> {
    let length = body.try_get_u32().ok()? as usize;
    (length <= body.len()).then(|| body.split_to(length))
}
