//! Reads every record of a damaged log that still matches its checksums. Changes nothing.
//!
//! A record's checksum covers its position, so the next one after any damage is found by trying each offset. Purged entries count
//! as long as their segment exists. Memory: the log's segments.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;

use super::disk::{BLOCK_BYTES, Disk, File};
use super::record::{self, ALIGNMENT_BYTES, HEADER_BYTES, Header, Kind, Position};
use super::segment::{self, Head, Named, PREAMBLE_BYTES};
use super::{Entry, LogId, sync_mark};

/// A file is read up to this size, which is above that of any segment.
const SEGMENT_BYTES_MAX: u64 = 4 << 30;

static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// What is left of a log.
#[derive(Debug, Default)]
pub(crate) struct Remains {
    /// By index, with holes where entries cannot be read.
    pub(crate) entries: BTreeMap<u64, Entry>,
    /// The newest entry that is known to have existed.
    pub(crate) last: Option<LogId>,
    /// Whether no later one can have existed.
    pub(crate) is_last_certain: bool,
    committed: Option<LogId>,
    life: u32,
    /// Bytes that were skipped since the last entry.
    skipped: usize,
}

impl Remains {
    /// Reads the log in `dir`. What cannot be listed or opened is left out like any other damage.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Remains {
        let mut names = disk.list(dir).unwrap_or_default();
        names.sort();
        let (mut remains, mark) = (Remains::default(), sync_mark::read(disk, dir).unwrap_or_default());
        for name in names {
            let (Named::Segment(number), path) = (segment::parse_name(&name), dir.join(&name)) else { continue };
            remains.is_last_certain = false;
            let Ok(file) = disk.open(&path) else { continue };
            let head = Head::read(&*file, &path, number);
            if let Ok((head, ..)) = &head {
                remains.continue_after(head.state.last);
                remains.skipped = 0;
            }
            let (bytes, is_whole) = contents(&*file);
            let Some(end) = remains.read_segment(number, &bytes) else { continue };
            let reaches_mark =
                mark.map_or(head.is_ok() && is_whole, |mark| (number, end) >= (mark.segment, mark.offset));
            remains.is_last_certain = reaches_mark && remains.skipped == 0;
        }
        remains.last = remains.last.max(remains.committed);
        remains
    }

    /// Returns the end of the last record, unless the segment is sealed.
    fn read_segment(&mut self, segment: u64, bytes: &Bytes) -> Option<u64> {
        let (mut offset, mut expected) = (PREAMBLE_BYTES, PREAMBLE_BYTES);
        while let Some(rest) = bytes.get(offset..).filter(|rest| rest.len() >= HEADER_BYTES) {
            let (at, mut size) = (Position { segment, offset: offset as u64 }, ALIGNMENT_BYTES);
            // A record of an earlier life is left over from a torn tail.
            if let Some(header) = record::peek(rest, at).ok().filter(|header| header.life >= self.life) {
                if header.kind == Kind::Seal {
                    return None;
                }
                let decoded = record::decode(rest, at).ok();
                size = decoded.map_or(HEADER_BYTES, |decoded| decoded.size);
                self.skipped += offset - std::mem::replace(&mut expected, offset + size);
                self.take(header, decoded.map(|decoded| bytes.slice_ref(decoded.payload)));
            } else if rest.starts_with(&ZEROS) {
                size = ZEROS.len() - HEADER_BYTES;
            }
            offset += size;
        }
        Some(expected as u64)
    }

    fn take(&mut self, Header { kind, id, life, .. }: Header, payload: Option<Bytes>) {
        self.life = life;
        match (kind, id) {
            (Kind::Entry, Some(id)) => {
                // The skipped bytes may have held a truncation and the entries that replaced these.
                if std::mem::take(&mut self.skipped) > 2 * HEADER_BYTES
                    && self.last.is_some_and(|last| last.term != id.term && id.index <= after(Some(last)))
                {
                    self.continue_after(self.committed);
                }
                self.entries.split_off(&id.index);
                self.entries.extend(payload.map(|payload| (id.index, Entry { id, payload })));
                self.last = Some(id);
            }
            (Kind::Committed, _) => self.committed = self.committed.max(id),
            (Kind::Truncate, _) => self.continue_after(id),
            (Kind::Reset, _) => {
                self.continue_after(self.committed);
                self.last = id;
            }
            _ => {}
        }
    }

    /// Drops the entries after `id`, and all uncommitted ones if they lead to another entry at its index.
    fn continue_after(&mut self, id: Option<LogId>) {
        if id.is_some_and(|id| self.entries.get(&id.index).is_some_and(|entry| entry.id != id)) {
            self.entries.split_off(&after(self.committed));
        }
        self.entries.split_off(&after(id));
        self.last = id;
    }
}

/// The index that follows `id`.
pub(crate) fn after(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index.saturating_add(1))
}

/// Whether the file of this name in a log's directory belongs to the log.
pub(crate) fn is_log_file(name: &str) -> bool {
    segment::parse_name(name) != Named::Unknown || sync_mark::is_named(name)
}

/// The file with zeros for the blocks that the device cannot read, and whether there are no such blocks.
fn contents(file: &dyn File) -> (Bytes, bool) {
    let (mut bytes, mut is_whole) = (Vec::new(), true);
    for offset in (0..file.size().unwrap_or(0).min(SEGMENT_BYTES_MAX)).step_by(BLOCK_BYTES) {
        let block = file.read_at(offset, BLOCK_BYTES);
        is_whole &= block.is_ok();
        bytes.extend_from_slice(block.as_deref().unwrap_or(&ZEROS));
    }
    (bytes.into(), is_whole)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::log::disk::Buffer;

    /// The entries that are read from `records` if the headers of those at `damaged` have a changed byte.
    fn read(records: &[(Kind, u64, u64)], damaged: &[usize]) -> Vec<String> {
        let mut buffer = Buffer::default();
        buffer.resize(PREAMBLE_BYTES);
        for (at, &(kind, term, index)) in records.iter().enumerate() {
            let (header, offset) = (Header { kind, id: Some(LogId { term, index }), life: 1, synced: 0 }, buffer.len());
            record::encode(header, b"payload", Position { segment: 1, offset: offset as u64 }, &mut buffer);
            buffer.as_mut_slice()[offset] ^= u8::from(damaged.contains(&at));
        }
        let mut remains = Remains::default();
        remains.read_segment(1, &Bytes::copy_from_slice(buffer.as_slice()));
        remains.entries.values().map(|entry| entry.id.to_string()).collect()
    }

    #[test]
    fn reading_continues_after_damage_and_never_revives_a_truncated_entry() {
        use Kind::{Committed, Entry, Truncate};
        let records = [(Entry, 1, 0), (Committed, 1, 0), (Entry, 1, 1), (Truncate, 1, 0), (Entry, 2, 1), (Entry, 2, 2)];
        assert_eq!(read(&records, &[]), ["1-0", "2-1", "2-2"]);
        assert_eq!(read(&records, &[0]), ["2-1", "2-2"]);
        assert_eq!(read(&records, &[3]), ["1-0", "2-1", "2-2"]);
        assert_eq!(read(&records, &[4]), ["1-0", "2-2"]);
        assert_eq!(read(&records, &[3, 4]), ["1-0", "2-2"]);
    }
}
