//! Reading: block by block, checking everything that the writer promised.
//!
//! Checked: frame order, checksums, families known and in order, keys strictly ascending within a family, counts and content
//! hash against the footer, digest. A reader holds one block at a time.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use bytes::{Buf, Bytes};

use super::frame::{Frame, FrameReader, Kind};
use super::header::{Footer, family_named};
use super::{Error, FamilyCount, Header, Summary};
use crate::storage::engine::Family;

/// Some records of one family; slices of one buffer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Block {
    /// Whose they are.
    pub family: Family,
    /// (key, value), keys ascending.
    pub records: Vec<(Bytes, Bytes)>,
}

/// A snapshot being read.
pub(crate) struct Reader<R> {
    frames: FrameReader<R>,
    header: Header,
    /// Of the families so far; the last is being read.
    counts: Vec<FamilyCount>,
    last_key: Option<Bytes>,
    hash: u32,
    checks_digest: bool,
}

impl Reader<File> {
    /// Opens the snapshot at `path` and reads its header.
    ///
    /// # Errors
    /// As [`read_header`](super::read_header).
    pub(crate) fn open(path: &Path) -> Result<Reader<File>, Error> {
        let name = path.display().to_string();
        match File::open(path) {
            Ok(file) => Reader::new(name, file),
            Err(source) => Err(Error::File { operation: "open", file: name, source }),
        }
    }
}

impl<R: Read> Reader<R> {
    /// Reads the header from `input`; `file` is its name in errors.
    ///
    /// # Errors
    /// As [`read_header`].
    pub(crate) fn new(file: String, input: R) -> Result<Reader<R>, Error> {
        let mut frames = FrameReader::new(file, input)?;
        let first = frames.next()?;
        let header = match first.kind {
            Kind::Header => Header::decode(first.body),
            _ => None,
        };
        let Some(header) = header else {
            return Err(frames.damaged(first.offset, "the first frame is not a header"));
        };
        Ok(Reader { frames, header, counts: Vec::new(), last_key: None, hash: 0, checks_digest: true })
    }

    /// With `false`, what follows the footer is not read, so the digest may be wrong or absent.
    pub(super) fn checking_digest(self, checks_digest: bool) -> Reader<R> {
        Reader { checks_digest, ..self }
    }

    /// What the snapshot is of.
    #[must_use]
    pub(crate) fn header(&self) -> &Header {
        &self.header
    }

    /// Hands every block to `take`, in order. Only when this returns `Ok` is what was taken known to be the whole state.
    ///
    /// # Errors
    /// [`Error::Damaged`] or [`Error::UnknownFamily`] at the first thing that is wrong; [`Error::File`]; what `take` returns.
    pub(crate) fn drain(mut self, mut take: impl FnMut(Block) -> Result<(), Error>) -> Result<Summary, Error> {
        loop {
            let frame = self.frames.next()?;
            match frame.kind {
                Kind::Family => self.enter_family(&frame)?,
                Kind::Records => take(self.block(frame)?)?,
                Kind::Footer => return self.finish(frame),
                Kind::Header => return Err(self.frames.damaged(frame.offset, "there is a second header")),
            }
        }
    }

    fn enter_family(&mut self, frame: &Frame) -> Result<(), Error> {
        let Some(family) = family_named(&frame.body) else {
            return Err(Error::UnknownFamily {
                file: self.frames.file().to_owned(),
                name: String::from_utf8_lossy(&frame.body).into_owned(),
            });
        };
        if self.counts.last().is_some_and(|before| place(before.family) >= place(family)) {
            return Err(self.frames.damaged(frame.offset, "a family is out of order"));
        }
        self.counts.push(FamilyCount { family, records: 0, bytes: 0 });
        self.last_key = None;
        self.hash = crc32c::crc32c_append(self.hash, &frame.body);
        Ok(())
    }

    fn block(&mut self, frame: Frame) -> Result<Block, Error> {
        let Some(count) = self.counts.last_mut() else {
            return Err(self.frames.damaged(frame.offset, "there are records before the first family"));
        };
        self.hash = crc32c::crc32c_append(self.hash, &frame.body);
        let mut block = Block { family: count.family, records: Vec::new() };
        let mut rest = frame.body;
        while rest.has_remaining() {
            let Some((key, value)) = split_record(&mut rest) else {
                return Err(self.frames.damaged(frame.offset, "a record is truncated"));
            };
            if self.last_key.as_ref().is_some_and(|before| *before >= key) {
                return Err(self.frames.damaged(frame.offset, "keys are out of order"));
            }
            count.records += 1;
            count.bytes += (key.len() + value.len()) as u64;
            self.last_key = Some(key.clone());
            block.records.push((key, value));
        }
        // A slice would keep the whole block alive until the next one.
        self.last_key = self.last_key.take().map(|key| Bytes::copy_from_slice(&key));
        Ok(block)
    }

    fn finish(self, frame: Frame) -> Result<Summary, Error> {
        let Reader { frames, header, counts, hash, checks_digest, .. } = self;
        match Footer::decode(frame.body) {
            Some(footer) if footer == (Footer { hash, families: counts.clone() }) => {}
            Some(_) => return Err(frames.damaged(frame.offset, "the record count in the footer does not match")),
            None => return Err(frames.damaged(frame.offset, "the footer is malformed")),
        }
        let (file_bytes, sha256) = if checks_digest { frames.finish()? } else { frames.finish_unchecked() };
        Ok(Summary { header, families: counts, hash, file_bytes, sha256 })
    }
}

fn place(family: Family) -> usize {
    Family::ALL.into_iter().position(|other| other == family).expect("ALL holds every family")
}

fn split_record(rest: &mut Bytes) -> Option<(Bytes, Bytes)> {
    let key_bytes = rest.try_get_u32().ok()? as usize;
    let value_bytes = rest.try_get_u32().ok()? as usize;
    if rest.remaining() < key_bytes.checked_add(value_bytes)? {
        return None;
    }
    Some((rest.split_to(key_bytes), rest.split_to(value_bytes)))
}
