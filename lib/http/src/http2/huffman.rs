//! Decodes HPACK's Huffman code (RFC 7541 §5.2, appendix B).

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

/// `None` if `bytes` are malformed.
pub(super) fn decode(bytes: &[u8]) -> Option<Vec<u8>> {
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
    // The padding is up to seven bits, all set.
    (length < 8 && bytes.last().is_none_or(|last| last.trailing_ones() as usize >= length)).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huffman_code_is_decoded_and_its_padding_checked() {
        let cases: [(&[u8], Option<&[u8]>); 9] = [
            // RFC 7541, C.4.1.
            (b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff", Some(b"www.example.com")),
            (b"\xff\xdf", Some(b"[")),
            (b"\xff\xef", Some(b"~")),
            (b"\xff\xf3", Some(b"^")),
            (b"\xff\xff\xff\xf3", Some(b"\n")),
            (b"", Some(b"")),
            (b"\x00", None),
            (b"\xff", None),
            // EOS.
            (b"\xff\xff\xff\xff", None),
        ];
        for (coded, expected) in cases {
            assert_eq!(decode(coded).as_deref(), expected, "{coded:x?}");
        }
    }
}
