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

/// Encodes blocks, all with one compression context and one buffer.
#[derive(Default)]
pub struct Encoder {
    compressor: zstd::bulk::Compressor<'static>,
    block: Vec<u8>,
}

impl Encoder {
    /// The block of `lines`, of which the first has the number `first`.
    ///
    /// # Errors
    /// If the compressor has no memory.
    pub fn encode(&mut self, first: u64, lines: &Lines) -> io::Result<&[u8]> {
        let Encoder { compressor, block } = self;
        block.clear();
        block.reserve((HEADER_BYTES + zstd::zstd_safe::compress_bound(lines.size())).next_power_of_two());
        compressor.set_compression_level(ZSTD_LEVEL)?;
        compressor.compress_to_buffer(&lines.bytes, block)?;
        let (least, greatest) =
            lines.iter().fold((i64::MAX, i64::MIN), |(a, b), line| (a.min(line.time), b.max(line.time)));
        let mut header =
            [MAGIC, &VERSION.to_le_bytes(), &first.to_le_bytes(), &least.to_le_bytes(), &greatest.to_le_bytes()]
                .concat();
        for word in [lines.count, lines.size() as u32, block.len() as u32, crc32c(block)] {
            header.extend_from_slice(&word.to_le_bytes());
        }
        header.extend_from_slice(&crc32c(&header).to_le_bytes());
        block.splice(..0, header);
        Ok(block)
    }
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

/// Decodes blocks, all with one decompression context.
#[derive(Default)]
pub struct Decoder(zstd::bulk::Decompressor<'static>);

impl Decoder {
    /// The block's lines, in the buffer of `reused`. `None` if the payload is not what the header describes.
    pub fn decode(&mut self, block: &Block<'_>, reused: Lines) -> Option<Lines> {
        let mut bytes = reused.bytes;
        bytes.clear();
        bytes.reserve(block.size);
        self.0.decompress_to_buffer(block.compressed, &mut bytes).ok().filter(|size| *size == block.size)?;
        Lines::decode(bytes).filter(|lines| lines.count() == block.numbers.end - block.numbers.start)
    }
}
