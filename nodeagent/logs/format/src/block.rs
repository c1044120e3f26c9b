//! Compressed blocks of lines. Each is found and verified by itself, so damage to one costs no other.

use std::io;
use std::ops::{Range, RangeInclusive};

use crc32c::crc32c;

use crate::VERSION;
use crate::lines::Lines;

const MAGIC: &[u8] = b"FLLG";
/// The size of a block's header.
pub const HEADER_BYTES: usize = 52;
const PAYLOAD_BYTES_MAX: usize = 8 << 20;
const ZSTD_LEVEL: i32 = 1;

/// A block whose checksums are right.
#[derive(Clone, Debug)]
pub struct Block<'a> {
    /// The numbers of its lines in their stream. Never empty.
    pub numbers: Range<u64>,
    /// The least and the greatest time of its lines.
    pub times: RangeInclusive<i64>,
    size: usize,
    compressed: &'a [u8],
}

/// The block of `lines`, of which the first has the number `first`.
///
/// # Errors
/// If the compressor has no memory.
pub fn encode(first: u64, lines: &Lines) -> io::Result<Vec<u8>> {
    let compressed = zstd::bulk::compress(&lines.bytes, ZSTD_LEVEL)?;
    let (least, greatest) =
        lines.iter().fold((i64::MAX, i64::MIN), |(a, b), line| (a.min(line.time), b.max(line.time)));
    let mut block =
        [MAGIC, &VERSION.to_le_bytes(), &first.to_le_bytes(), &least.to_le_bytes(), &greatest.to_le_bytes()].concat();
    for word in [lines.count, lines.size() as u32, compressed.len() as u32, crc32c(&compressed)] {
        block.extend_from_slice(&word.to_le_bytes());
    }
    block.extend_from_slice(&crc32c(&block).to_le_bytes());
    block.extend_from_slice(&compressed);
    Ok(block)
}

fn parse(bytes: &[u8]) -> Option<Block<'_>> {
    let (header, rest) = bytes.split_at_checked(HEADER_BYTES)?;
    let word = |at: usize| header[at..].first_chunk().copied().map(u32::from_le_bytes);
    let long = |at: usize| header[at..].first_chunk().copied().map(u64::from_le_bytes);
    if word(4)? != VERSION || word(48)? != crc32c(&header[..48]) {
        return None;
    }
    let block = Block {
        numbers: long(8)?..long(8)?.checked_add(word(32)?.into())?,
        times: long(16)?.cast_signed()..=long(24)?.cast_signed(),
        size: word(36)? as usize,
        compressed: rest.get(..word(40)? as usize)?,
    };
    (!block.numbers.is_empty() && block.size <= PAYLOAD_BYTES_MAX && word(44)? == crc32c(block.compressed))
        .then_some(block)
}

/// The intact blocks of a segment file. Other bytes are skipped; lost lines show as a gap in the numbers.
pub fn scan(mut bytes: &[u8]) -> impl Iterator<Item = Block<'_>> {
    std::iter::from_fn(move || {
        loop {
            bytes = &bytes[memchr::memmem::find(bytes, MAGIC)?..];
            let block = parse(bytes);
            bytes = &bytes[block.as_ref().map_or(1, |block| HEADER_BYTES + block.compressed.len())..];
            if block.is_some() {
                return block;
            }
        }
    })
}

impl Block<'_> {
    /// `None` if the payload is not what the header describes.
    pub fn lines(&self) -> Option<Lines> {
        let lines = Lines::decode(zstd::bulk::decompress(self.compressed, self.size).ok()?)?;
        (lines.count() == self.numbers.end - self.numbers.start).then_some(lines)
    }
}
