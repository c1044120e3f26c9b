//! Decodes the bytes of a YAML stream: UTF-8, or UTF-16 if it starts with that byte order mark (YAML 1.1, section 5.2).
//!
//! Invalid input is an error. No character is ever replaced.

use std::borrow::Cow;

use super::Error;

/// The characters of a stream, without its byte order mark.
///
/// # Errors
/// If the bytes are not valid in their encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes).map(Cow::Owned),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes).map(Cow::Owned),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => utf8(rest).map(Cow::Borrowed),
    }
}

fn utf8(bytes: &[u8]) -> Result<&str, Error> {
    str::from_utf8(bytes).map_err(|error| invalid("UTF-8", &bytes[..error.valid_up_to()]))
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, Error> {
    let (pairs, odd_byte) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    for decoded in char::decode_utf16(pairs.iter().copied().map(unit)) {
        text.push(decoded.map_err(|_| invalid("UTF-16", text.as_bytes()))?);
    }
    if odd_byte.is_empty() { Ok(text) } else { Err(invalid("UTF-16", text.as_bytes())) }
}

fn invalid(encoding: &str, valid_prefix: &[u8]) -> Error {
    let line = 1 + valid_prefix.iter().filter(|byte| **byte == b'\n').count();
    Error::Syntax { line, problem: format!("invalid {encoding}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a: Büro 🙂\r\n";

    fn utf16_bytes(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        let with_mark = format!("\u{feff}{TEXT}").into_bytes();
        for bytes in [TEXT.into(), with_mark, utf16_bytes(TEXT, u16::to_le_bytes), utf16_bytes(TEXT, u16::to_be_bytes)]
        {
            assert_eq!(decode(&bytes).unwrap(), TEXT, "{bytes:?}");
        }
    }

    #[test]
    fn invalid_bytes_are_rejected_with_their_line() {
        let first_line = utf16_bytes("a: 1\n", u16::to_le_bytes);
        for (bytes, error) in [
            (b"a: 1\nb: B\xfcro\n".to_vec(), "yaml: line 2: invalid UTF-8"),
            ([&first_line[..], &[0x00, 0xd8, b'x', 0]].concat(), "yaml: line 2: invalid UTF-16"),
            ([&first_line[..], b"x"].concat(), "yaml: line 2: invalid UTF-16"),
        ] {
            assert_eq!(decode(&bytes).unwrap_err().to_string(), error);
        }
    }
}
