//! Reads and writes the fields of a header block (RFC 7541), without keeping its tables.

use std::borrow::Cow;

use super::huffman;

const FIRST_DYNAMIC_INDEX: u32 = 62;

/// A field, or an update of the table's size (§6).
pub(super) struct Field<'a> {
    first: u8,
    /// The index of the field or of its name, or the new size.
    pub(super) index: u32,
    pub(super) name: Option<Literal<'a>>,
    pub(super) value: Option<Literal<'a>>,
    /// The bytes after the index.
    literals: &'a [u8],
}

/// A string literal (§5.2).
#[derive(Clone, Copy)]
pub(super) struct Literal<'a> {
    is_huffman: bool,
    bytes: &'a [u8],
}

/// The bits of a field's first byte that belong to its index.
fn index_mask(first: u8) -> u8 {
    match first {
        0x80.. => 0x7f,
        0x40.. => 0x3f,
        0x20.. => 0x1f,
        _ => 0x0f,
    }
}

impl<'a> Field<'a> {
    /// Consumes a field. `None` if it is malformed.
    #[inline]
    pub(super) fn read(input: &mut &'a [u8]) -> Option<Field<'a>> {
        let first = *input.first()?;
        let index = read_integer(input, index_mask(first))?;
        let (start, is_literal) = (*input, matches!(first, ..0x20 | 0x40..0x80));
        let name = if is_literal && index == 0 { Some(Literal::read(input)?) } else { None };
        let value = if is_literal { Some(Literal::read(input)?) } else { None };
        Some(Field { first, index, name, value, literals: &start[..start.len() - input.len()] })
    }

    /// Whether the field is added to the dynamic table.
    pub(super) fn is_inserted(&self) -> bool {
        matches!(self.first, 0x40..0x80)
    }

    pub(super) fn is_size_update(&self) -> bool {
        matches!(self.first, 0x20..0x40)
    }

    /// The entry of the dynamic table that the index refers to, counted from the newest.
    pub(super) fn dynamic_position(&self) -> Option<u32> {
        self.index.checked_sub(FIRST_DYNAMIC_INDEX)
    }

    /// Appends the field with `index` in place of its own.
    pub(super) fn write(&self, index: u32, output: &mut Vec<u8>) {
        let mask = index_mask(self.first);
        write_integer(self.first & !mask, mask, index as usize, output);
        output.extend_from_slice(self.literals);
    }
}

impl<'a> Literal<'a> {
    fn read(input: &mut &'a [u8]) -> Option<Literal<'a>> {
        let is_huffman = input.first()? & 0x80 != 0;
        let length = read_integer(input, 0x7f)? as usize;
        Some(Literal { is_huffman, bytes: input.split_off(..length)? })
    }

    /// `None` if the Huffman code is malformed.
    pub(super) fn decode(self) -> Option<Cow<'a, [u8]>> {
        if self.is_huffman { huffman::decode(self.bytes).map(Cow::Owned) } else { Some(self.bytes.into()) }
    }
}

/// Appends a literal field without indexing (§6.2.2).
pub(super) fn write_unindexed(name_index: u32, value: &[u8], output: &mut Vec<u8>) {
    write_integer(0, 0x0f, name_index as usize, output);
    write_integer(0, 0x7f, value.len(), output);
    output.extend_from_slice(value);
}

/// Consumes an integer that begins in the bits `mask` of the first byte (§5.1). Like h2, it accepts four further bytes.
fn read_integer(input: &mut &[u8], mask: u8) -> Option<u32> {
    let mut value = u32::from(input.split_off_first()? & mask);
    if value < mask.into() {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *input.split_off_first()?;
        value += u32::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

fn write_integer(flags: u8, mask: u8, value: usize, output: &mut Vec<u8>) {
    output.push(flags | value.min(mask.into()) as u8);
    let Some(mut rest) = value.checked_sub(mask.into()) else { return };
    while rest >= 0x80 {
        output.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    output.push(rest as u8);
}
