//! The records of all files of a log in order, with their checksums verified.
//!
//! ```text
//! frame   length u64, little-endian; if its top bit is set, bits 56 to 58 count padding | record | padding
//! record  kind, CRC32C and data, as protobuf. The checksum continues from record to record, across files.
//! ```
//! Files are allocated in advance, so a length of zero ends one. A write that a crash interrupted leaves sectors of zeros or a
//! short file; that is accepted only at the end of the last file, with nothing but zeros after it.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::PathBuf;

use bytes::Bytes;
use prost::Message;
use prost::encoding::decode_varint;

use crate::Error;

/// The kind of the first record of each file: it has no data and repeats the checksum so far.
pub(super) const CRC_RECORD: i64 = 4;

const SECTOR_BYTES: u64 = 512;
const LENGTH_BYTES: u64 = 8;

/// The largest record that is read. etcd's requests are limited to a few MiB.
const RECORD_BYTES_MAX: u64 = 256 << 20;

#[derive(Message)]
pub(super) struct Record {
    #[prost(int64, tag = "1")]
    pub(super) kind: i64,
    #[prost(uint32, tag = "2")]
    pub(super) crc: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) data: Bytes,
}

/// One file of the log.
pub(crate) enum Segment {
    File(PathBuf),
    #[cfg(any(test, fuzzing))]
    Memory(Bytes),
}

impl Segment {
    fn open(&self, offset: u64) -> io::Result<(Box<dyn Read>, u64)> {
        match self {
            Segment::File(path) => {
                let mut file = File::open(path)?;
                let length = file.metadata()?.len();
                file.seek(SeekFrom::Start(offset))?;
                Ok((Box::new(BufReader::with_capacity(1 << 18, file)), length))
            }
            #[cfg(any(test, fuzzing))]
            Segment::Memory(bytes) => {
                Ok((Box::new(io::Cursor::new(bytes.slice(offset as usize..))), bytes.len() as u64))
            }
        }
    }

    pub(super) fn damaged(&self, offset: u64, reason: &'static str) -> Error {
        let file = match self {
            Segment::File(path) => path.display().to_string(),
            #[cfg(any(test, fuzzing))]
            Segment::Memory(_) => "in memory".to_owned(),
        };
        Error::Wal { file, offset, reason }
    }
}

enum Frame {
    Record(Record),
    End,
    Torn,
}

/// Where a reader goes on in the file that it has stopped in.
#[derive(Clone, Copy, Default)]
pub(super) struct Resumption {
    offset: u64,
    crc: Option<u32>,
}

pub(super) struct Frames<'a> {
    /// The file being read, and those after it.
    segments: &'a [Segment],
    input: Box<dyn Read>,
    file_bytes: u64,
    /// Of the frame that was read last.
    offset: u64,
    next_offset: u64,
    /// `None` before the first record: older files may have been deleted.
    crc: Option<u32>,
    pub(super) torn: bool,
    /// Whether etcd may be writing the last file, which then ends at its first invalid record.
    is_growing: bool,
}

impl<'a> Frames<'a> {
    pub(super) fn new(segments: &'a [Segment]) -> Result<Frames<'a>, Error> {
        Frames::resume(segments, Resumption::default())
    }

    pub(super) fn resume(segments: &'a [Segment], at: Resumption) -> Result<Frames<'a>, Error> {
        let first = segments.first().ok_or(Error::Foreign { expected: "a WAL", reason: "it has no .wal file" })?;
        let (input, file_bytes) = first.open(at.offset)?;
        let Resumption { offset, crc } = at;
        if offset > file_bytes {
            return Err(first.damaged(offset, "the file has become shorter"));
        }
        Ok(Frames { segments, input, file_bytes, offset, next_offset: offset, crc, torn: false, is_growing: false })
    }

    pub(super) fn growing(self, is_growing: bool) -> Frames<'a> {
        Frames { is_growing, ..self }
    }

    /// After the last record of a growing log that was read.
    pub(super) fn resumption(&self) -> Resumption {
        Resumption { offset: self.next_offset, crc: self.crc }
    }

    /// The number of files from the current one on.
    pub(super) fn files_left(&self) -> usize {
        self.segments.len()
    }

    /// An error at the record that was read last.
    pub(super) fn damaged(&self, reason: &'static str) -> Error {
        self.segments[0].damaged(self.offset, reason)
    }

    pub(super) fn next(&mut self) -> Result<Option<Record>, Error> {
        loop {
            let frame = self.frame();
            if self.is_growing && self.segments.len() == 1 && !matches!(frame, Ok(Frame::Record(_))) {
                self.next_offset = self.offset;
                return Ok(None);
            }
            match (frame?, self.segments.get(1)) {
                (Frame::Record(record), _) => return Ok(Some(record)),
                (Frame::Torn, Some(_)) => return Err(self.damaged("a record is incomplete, and later files exist")),
                (Frame::End, Some(next)) => {
                    (self.input, self.file_bytes) = next.open(0)?;
                    (self.segments, self.next_offset) = (&self.segments[1..], 0);
                }
                (end, None) => {
                    // A power cut can leave this too, but so does a lost sector in the middle of acknowledged entries.
                    if !is_all_zeros(&mut self.input)? {
                        return Err(self.damaged("data follows a blank sector; after a power cut, start etcd once"));
                    }
                    self.torn |= matches!(end, Frame::Torn);
                    self.next_offset = self.file_bytes;
                    return Ok(None);
                }
            }
        }
    }

    fn frame(&mut self) -> Result<Frame, Error> {
        self.offset = self.next_offset;
        let Some(available) = (self.file_bytes - self.offset).checked_sub(LENGTH_BYTES) else { return Ok(Frame::End) };
        let mut field = [0; 8];
        self.input.read_exact(&mut field)?;
        let field = u64::from_le_bytes(field);
        if field == 0 {
            return Ok(Frame::End);
        }
        let length = field & (u64::MAX >> 8);
        let padding = if field >> 63 == 1 { (field >> 56) & 7 } else { 0 };
        if length > RECORD_BYTES_MAX || !(length + padding).is_multiple_of(8) {
            return Err(self.damaged("a record has an impossible length"));
        }
        let mut body = vec![0; (length + padding).min(available) as usize];
        self.input.read_exact(&mut body)?;
        self.next_offset += LENGTH_BYTES + body.len() as u64;
        let is_cut = (body.len() as u64) < length + padding;
        body.truncate(length as usize);
        let body = Bytes::from(body);
        if !is_cut && let Some(record) = self.verified(body.clone()) {
            self.crc = Some(record.crc);
            return Ok(Frame::Record(record));
        }
        // A length that grew reaches into the zeros after the log, and would pass for a torn write.
        let shorter = own_length(&body).filter(|own| (*own as u64) < length && *own <= body.len());
        if shorter.is_some_and(|own| self.verified(body.slice(..own)).is_some()) {
            return Err(self.damaged("a record's length is wrong"));
        }
        if is_cut || has_blank_sector(&body, self.offset + LENGTH_BYTES) {
            return Ok(Frame::Torn);
        }
        Err(self.damaged("a record's checksum does not match"))
    }

    fn verified(&self, body: Bytes) -> Option<Record> {
        let record = Record::decode(body).ok()?;
        let expected = match (record.kind, self.crc) {
            (CRC_RECORD, None) => record.crc,
            (_, crc) => crc32c::crc32c_append(crc?, &record.data),
        };
        (record.crc == expected).then_some(record)
    }
}

fn is_all_zeros(input: &mut dyn Read) -> io::Result<bool> {
    let (zeros, mut buffer) = (vec![0; 1 << 18], vec![0; 1 << 18]);
    loop {
        match input.read(&mut buffer)? {
            0 => return Ok(true),
            count if buffer[..count] != zeros[..count] => return Ok(false),
            _ => {}
        }
    }
}

/// The length of the record at the front of `body` by its own fields: two numbers, then the data.
fn own_length(body: &[u8]) -> Option<usize> {
    let mut rest = body;
    let mut last = 0;
    // Three tags, each followed by a number. The third number is the length of the data.
    for _ in 0..6 {
        last = decode_varint(&mut rest).ok()?;
    }
    (body.len() - rest.len()).checked_add(usize::try_from(last).ok()?)
}

/// Whether the part of `body` in some sector is all zeros. `body` starts at `offset` of its file.
fn has_blank_sector(body: &[u8], offset: u64) -> bool {
    let (first, rest) = body.split_at(body.len().min((SECTOR_BYTES - offset % SECTOR_BYTES) as usize));
    let mut sectors = std::iter::once(first).chain(rest.chunks(SECTOR_BYTES as usize));
    sectors.any(|sector| sector.iter().all(|byte| *byte == 0))
}
