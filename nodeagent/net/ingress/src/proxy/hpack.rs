//! Percent-encodes the `:path` in a client's header blocks (RFC 7541), and decodes no other field. No I/O.
//!
//! An encoded path is longer, and would evict entries that the client still uses. So it is withheld from hyper's dynamic table,
//! and the later indices are adjusted.

use std::collections::VecDeque;

use super::escape::encode_target;

/// The indices of `:path` in the static table.
const PATH: [usize; 2] = [4, 5];
const FIRST_DYNAMIC: usize = 62;
/// The client's table has at most 4,096 bytes, and an entry takes 32 or more.
const ENTRIES_MAX: usize = 4096 / 32;
const WITHHELD_BYTES_MAX: usize = 3 * 4096;
/// Of a block, before and after. hyper responds with 431 to much smaller ones.
pub(super) const BLOCK_MAX: usize = 4 * super::connection::HEAD_MAX;
/// The Huffman code is canonical. These are its symbols by length, from 5 bits to 30.
const SYMBOLS: [&[u8]; 26] = [
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\x00$@[]~",
    b"^}",
    b"<`{",
    b"",
    b"",
    b"",
    b"\\\xC3\xD0",
    b"\x80\x82\x83\xA2\xB8\xC2\xE0\xE2",
    b"\x99\xA1\xA7\xAC\xB0\xB1\xB3\xD1\xD8\xD9\xE3\xE5\xE6",
    b"\x81\x84\x85\x86\x88\x92\x9A\x9C\xA0\xA3\xA4\xA9\xAA\xAD\xB2\xB5\xB9\xBA\xBB\xBD\xBE\xC4\xC6\xE4\xE8\xE9",
    b"\x01\x87\x89\x8A\x8B\x8C\x8D\x8F\x93\x95\x96\x97\x98\x9B\x9D\x9E\
      \xA5\xA6\xA8\xAE\xAF\xB4\xB6\xB7\xBC\xBF\xC5\xE7\xEF",
    b"\x09\x8E\x90\x91\x94\x9F\xAB\xCE\xD7\xE1\xEC\xED",
    b"\xC7\xCF\xEA\xEB",
    b"\xC0\xC1\xC8\xC9\xCA\xCD\xD2\xD5\xDA\xDB\xEE\xF0\xF2\xF3\xFF",
    b"\xCB\xCC\xD3\xD4\xD6\xDD\xDE\xDF\xF1\xF4\xF5\xF6\xF7\xF8\xFA\xFB\xFC\xFD\xFE",
    b"\x02\x03\x04\x05\x06\x07\x08\x0B\x0C\x0E\x0F\x10\x11\x12\x13\x14\
      \x15\x17\x18\x19\x1A\x1B\x1C\x1D\x1E\x1F\x7F\xDC\xF9",
    b"",
    b"\x0A\x0D\x16",
];

/// `None` if it is empty or malformed.
fn decode_huffman(bytes: &[u8]) -> Option<Vec<u8>> {
    // `rank` counts from the first code of this length.
    let (mut text, mut length, mut rank) = (Vec::with_capacity(2 * bytes.len()), 0, 0);
    for bit in bytes.iter().flat_map(|byte| (0..8).rev().map(move |at| usize::from(byte >> at & 1))) {
        (length, rank) = (length + 1, 2 * rank + bit);
        let symbols = if length < 5 { &[][..] } else { SYMBOLS.get(length - 5)? };
        match symbols.get(rank) {
            Some(symbol) => {
                text.push(*symbol);
                (length, rank) = (0, 0);
            }
            None => rank -= symbols.len(),
        }
    }
    (length < 8 && bytes.last()?.trailing_ones() as usize >= length).then_some(text)
}

/// Reads an integer that begins in the bits `mask` of the first byte.
fn integer(bytes: &mut &[u8], mask: u8) -> Option<usize> {
    let mut value = usize::from(bytes.split_off_first()? & mask);
    if value < mask.into() {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *bytes.split_off_first()?;
        value += usize::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

fn put_integer(output: &mut Vec<u8>, flags: u8, mask: u8, value: usize) {
    output.push(flags | value.min(mask.into()) as u8);
    let Some(mut rest) = value.checked_sub(mask.into()) else { return };
    while rest >= 0x80 {
        output.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    output.push(rest as u8);
}

/// With whether it is in the Huffman code.
fn string<'a>(bytes: &mut &'a [u8]) -> Option<(&'a [u8], bool)> {
    let (is_coded, length) = (*bytes.first()? >= 0x80, integer(bytes, 0x7F)?);
    Some((bytes.split_off(..length)?, is_coded))
}

/// As a literal without indexing.
fn put_path(output: &mut Vec<u8>, path: &[u8]) {
    put_integer(output, 0, 0x0F, PATH[0]);
    put_integer(output, 0, 0x7F, path.len());
    output.extend(path);
}

/// The client's dynamic table, the newest entry first. Only a withheld entry has a value.
#[derive(Default)]
pub(super) struct Table(VecDeque<Option<Vec<u8>>>);

impl Table {
    fn insert(&mut self, withheld: Option<Vec<u8>>) {
        let (is_withheld, mut bytes) = (withheld.is_some(), 0);
        self.0.truncate(ENTRIES_MAX - 1);
        self.0.push_front(withheld);
        if is_withheld {
            self.0.retain(|entry| {
                bytes += entry.as_ref().map_or(0, Vec::len);
                bytes <= WITHHELD_BYTES_MAX
            });
        }
    }

    /// hyper's index for the client's, and the path if that is withheld.
    fn translate(&self, index: usize) -> Option<(usize, Option<&[u8]>)> {
        let Some(at) = index.checked_sub(FIRST_DYNAMIC) else { return Some((index, None)) };
        Some(match self.0.get(at)? {
            Some(path) => (PATH[0], Some(path)),
            None => (index - self.0.range(..at).flatten().count(), None),
        })
    }

    fn literal(&mut self, block: &mut &[u8], output: &mut Vec<u8>) -> Option<()> {
        let first = *block.first()?;
        let (is_indexed, mask) = if first >= 0x40 { (true, 0x3F) } else { (false, 0x0F) };
        let (name, _) = self.translate(integer(block, mask)?)?;
        let strings = *block;
        if name == 0 {
            string(block)?;
        }
        let path = match string(block)? {
            _ if !PATH.contains(&name) => None,
            (coded, true) => decode_huffman(coded).and_then(|path| encode_target(&path)),
            (path, false) => encode_target(path),
        };
        if let Some(path) = &path {
            put_path(output, path);
        } else {
            put_integer(output, first & !mask, mask, name);
            output.extend(&strings[..strings.len() - block.len()]);
        }
        if is_indexed {
            self.insert(path);
        }
        Some(())
    }

    /// `None` if the block is malformed or too large.
    pub(super) fn rewrite(&mut self, mut block: &[u8], output: &mut Vec<u8>) -> Option<()> {
        while let Some(first) = block.first() {
            match first {
                0x80.. => match self.translate(integer(&mut block, 0x7F)?)? {
                    (_, Some(path)) => put_path(output, path),
                    (index, None) => put_integer(output, 0x80, 0x7F, index),
                },
                // A new size of the table.
                0x20..0x40 => put_integer(output, 0x20, 0x1F, integer(&mut block, 0x1F)?),
                _ => self.literal(&mut block, output)?,
            }
            if output.len() > BLOCK_MAX {
                return None;
            }
        }
        Some(())
    }
}
