//! Reads and writes the fields of an HTTP/2 header block (RFC 7541), without keeping its tables.

use std::borrow::Cow;

/// The index of `:authority` in the static table.
pub(super) const AUTHORITY: u32 = 1;

const FIRST_DYNAMIC_INDEX: u32 = 62;

/// The symbols of the canonical Huffman code (appendix B) with 1 to 13 bits. No longer one is valid in an authority.
const SYMBOLS_BY_LENGTH: [&[u8]; 13] = [
    b"",
    b"",
    b"",
    b"",
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
];

/// A field, or an update of the table's size (§6).
pub(super) struct Field<'a> {
    first: u8,
    /// Of the field or its name; or the new size.
    pub(super) index: u32,
    pub(super) name: Option<Text<'a>>,
    pub(super) value: Option<Text<'a>>,
    /// The bytes after the index.
    literals: &'a [u8],
}

/// A string literal (§5.2).
#[derive(Clone, Copy)]
pub(super) struct Text<'a> {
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
    pub(super) fn read(input: &mut &'a [u8]) -> Option<Field<'a>> {
        let first = *input.first()?;
        let index = read_integer(input, index_mask(first))?;
        let (start, is_literal) = (*input, matches!(first, ..0x20 | 0x40..0x80));
        let name = if is_literal && index == 0 { Some(Text::read(input)?) } else { None };
        let value = if is_literal { Some(Text::read(input)?) } else { None };
        Some(Field { first, index, name, value, literals: &start[..start.len() - input.len()] })
    }

    /// Whether it is added to the dynamic table.
    pub(super) fn is_inserted(&self) -> bool {
        matches!(self.first, 0x40..0x80)
    }

    /// Whether it is the static table's `:authority`, whose value is empty.
    pub(super) fn is_empty_authority(&self) -> bool {
        self.first >= 0x80 && self.index == AUTHORITY
    }

    /// The entry of the dynamic table that it refers to, counted from the newest.
    pub(super) fn dynamic_position(&self) -> Option<u32> {
        self.index.checked_sub(FIRST_DYNAMIC_INDEX).filter(|_| !matches!(self.first, 0x20..0x40))
    }

    /// Appends the field with `index` in place of its own.
    pub(super) fn write(&self, index: u32, out: &mut Vec<u8>) {
        let mask = index_mask(self.first);
        out.push((self.first & !mask) | index.min(mask.into()) as u8);
        if let Some(rest) = index.checked_sub(mask.into()) {
            prost::encoding::encode_varint(rest.into(), out);
        }
        out.extend_from_slice(self.literals);
    }
}

/// After its prefix, an integer continues like a protobuf varint (§5.1).
fn read_integer(input: &mut &[u8], mask: u8) -> Option<u32> {
    let prefix = *input.split_off_first()? & mask;
    let rest = if prefix == mask { prost::encoding::decode_varint(input).ok()? } else { 0 };
    u32::try_from(rest).ok()?.checked_add(prefix.into())
}

impl<'a> Text<'a> {
    fn read(input: &mut &'a [u8]) -> Option<Text<'a>> {
        let is_huffman = input.first()? & 0x80 != 0;
        let length = read_integer(input, 0x7f)? as usize;
        Some(Text { is_huffman, bytes: input.split_off(..length)? })
    }

    /// `None` if it is malformed, or has a symbol that is not in [`SYMBOLS_BY_LENGTH`].
    pub(super) fn decode(self) -> Option<Cow<'a, [u8]>> {
        if !self.is_huffman {
            return Some(self.bytes.into());
        }
        // `first` is the lowest code of the current length.
        let (mut text, mut code, mut first, mut length) = (Vec::new(), 0, 0, 0);
        for bit in self.bytes.iter().flat_map(|byte| (0..8).rev().map(move |at| usize::from((byte >> at) & 1))) {
            let symbols = SYMBOLS_BY_LENGTH.get(length)?;
            code = code * 2 + bit;
            if let Some(symbol) = symbols.get(code - first) {
                text.push(*symbol);
                (code, first, length) = (0, 0, 0);
            } else {
                (first, length) = ((first + symbols.len()) * 2, length + 1);
            }
        }
        (length < 8 && code + 1 == 1 << length).then_some(text.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huffman_code_is_decoded_up_to_13_bits() {
        let decode = |bytes: &'static [u8]| Text { is_huffman: true, bytes }.decode().map(Cow::into_owned);
        // RFC 7541, C.4.1.
        assert_eq!(decode(b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff").unwrap(), b"www.example.com");
        assert_eq!([decode(b"\xff\xdf").unwrap(), decode(b"\xff\xef").unwrap()], [b"[", b"~"]);
        assert_eq!([decode(b"\xff\xf3"), decode(b"\x00"), decode(b"\xff")], [None, None, None]);
    }
}
