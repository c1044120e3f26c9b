//! Is it JSON? One pass over the bytes before anything is decoded, so that the decoders need not ask again.
//!
//! Promises: takes and refuses what Go's `encoding/json` does, with its texts; no recursion, so nesting costs a bit a level.
//! Source: Go `encoding/json/scanner.go`.

use thiserror::Error;

/// Levels of nesting that are taken. Go takes 10,000 and grows its stack; ours does not grow.
pub const DEPTH_MAX: usize = 500;

/// Why something is not JSON.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SyntaxError {
    /// It ends too early.
    #[error("unexpected end of JSON input")]
    End,
    /// A byte that cannot stand where it stands.
    #[error("invalid character {} {context}", quote_byte(*.byte))]
    Byte {
        /// The byte.
        byte: u8,
        /// Where it stands.
        context: &'static str,
    },
}

fn quote_byte(byte: u8) -> String {
    match byte {
        b'\'' => r"'\''".to_owned(),
        b'"' => r#"'"'"#.to_owned(),
        byte => {
            let quoted = crate::text::quote(char::from(byte).encode_utf8(&mut [0; 4]));
            format!("'{}'", &quoted[1..quoted.len() - 1])
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Expect {
    Value,
    ValueOrEnd,
    Key,
    KeyOrEnd,
    Colon,
    CommaOrEnd,
}

struct Scanner<'a> {
    bytes: &'a [u8],
    at: usize,
    /// True for objects, innermost last.
    open: Vec<bool>,
}

/// Checks a whole document.
///
/// # Errors
/// At the first byte that cannot be.
pub fn validate(bytes: &[u8]) -> Result<(), SyntaxError> {
    if compact_end(bytes, 0).is_some_and(|end| bytes[end..].iter().copied().all(is_space)) {
        return Ok(());
    }
    Scanner { bytes, at: 0, open: Vec::new() }.document()
}

/// Where the value at `start` ends, if it is valid, has no white space between its tokens, and nests less than 64 levels.
pub(super) fn compact_end(bytes: &[u8], start: usize) -> Option<usize> {
    let mut scanner = Scanner { bytes, at: start, open: Vec::new() };
    // Below a leading one, a bit for each open container: set for an object.
    let mut open = 1u64;
    loop {
        match scanner.next() {
            b'"' => scanner.string().ok()?,
            b'{' if bytes.get(scanner.at) == Some(&b'}') => scanner.at += 1,
            b'[' if bytes.get(scanner.at) == Some(&b']') => scanner.at += 1,
            b'{' | b'[' if open.leading_zeros() == 0 => return None,
            b'{' => {
                open = open << 1 | 1;
                scanner.compact_key()?;
                continue;
            }
            b'[' => {
                open <<= 1;
                continue;
            }
            byte => drop(scanner.value(byte).ok()?),
        }
        loop {
            if open == 1 {
                return Some(scanner.at);
            }
            match (scanner.next(), open & 1 == 1) {
                (b',', true) => break scanner.compact_key()?,
                (b',', false) => break,
                (b'}', true) | (b']', false) => open >>= 1,
                _ => return None,
            }
        }
    }
}

pub(super) fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

/// How many bytes from the start are text as it stands: no quote, no backslash, no control character. Eight at a time, since most
/// bytes of most objects are in strings.
#[inline]
pub(super) fn plain(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    const HIGH: u64 = ONES << 7;
    // The lowest byte that is marked is one that is meant; those above it may be marked by borrowing.
    let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word & HIGH;
    let mut at = 0;
    while let Some(chunk) = bytes[at..].first_chunk::<8>() {
        let word = u64::from_le_bytes(*chunk);
        let is = |byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
        let found = is(b'"') | is(b'\\') | below(word, b' ');
        if found != 0 {
            return at + (found.trailing_zeros() / 8) as usize;
        }
        at += 8;
    }
    let rest = &bytes[at..];
    at + rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | 0..0x20)).unwrap_or(rest.len())
}

impl Scanner<'_> {
    fn document(&mut self) -> Result<(), SyntaxError> {
        let mut expect = Expect::Value;
        loop {
            while self.bytes.get(self.at).copied().is_some_and(is_space) {
                self.at += 1;
            }
            let done = expect == Expect::CommaOrEnd && self.open.is_empty();
            let Some(&byte) = self.bytes.get(self.at) else {
                return if done { Ok(()) } else { Err(SyntaxError::End) };
            };
            if done {
                return Err(SyntaxError::Byte { byte, context: "after top-level value" });
            }
            self.at += 1;
            expect = self.step(expect, byte)?;
        }
    }

    fn step(&mut self, expect: Expect, byte: u8) -> Result<Expect, SyntaxError> {
        let context = match (expect, byte) {
            (Expect::ValueOrEnd, b']') | (Expect::KeyOrEnd, b'}') => return Ok(self.close()),
            (Expect::Value | Expect::ValueOrEnd, _) => return self.value(byte),
            (Expect::Key | Expect::KeyOrEnd, b'"') => {
                self.string()?;
                return Ok(Expect::Colon);
            }
            (Expect::Key | Expect::KeyOrEnd, _) => "looking for beginning of object key string",
            (Expect::Colon, b':') => return Ok(Expect::Value),
            (Expect::Colon, _) => "after object key",
            (Expect::CommaOrEnd, byte) => match (self.open.last() == Some(&true), byte) {
                (true, b',') => return Ok(Expect::Key),
                (false, b',') => return Ok(Expect::Value),
                (true, b'}') | (false, b']') => return Ok(self.close()),
                (true, _) => "after object key:value pair",
                (false, _) => "after array element",
            },
        };
        Err(SyntaxError::Byte { byte, context })
    }

    #[inline]
    fn compact_key(&mut self) -> Option<()> {
        (self.next() == b'"' && self.string().is_ok() && self.next() == b':').then_some(())
    }

    fn close(&mut self) -> Expect {
        self.open.pop();
        Expect::CommaOrEnd
    }

    fn open(&mut self, byte: u8) -> Result<(), SyntaxError> {
        if self.open.len() >= DEPTH_MAX {
            return Err(SyntaxError::Byte { byte, context: "exceeded max depth" });
        }
        self.open.push(byte == b'{');
        Ok(())
    }

    fn value(&mut self, byte: u8) -> Result<Expect, SyntaxError> {
        match byte {
            b'{' => return self.open(byte).map(|()| Expect::KeyOrEnd),
            b'[' => return self.open(byte).map(|()| Expect::ValueOrEnd),
            b'"' => self.string()?,
            b'-' | b'0'..=b'9' => self.number(byte)?,
            b't' => self.word(&[
                (b'r', "in literal true (expecting 'r')"),
                (b'u', "in literal true (expecting 'u')"),
                (b'e', "in literal true (expecting 'e')"),
            ])?,
            b'f' => self.word(&[
                (b'a', "in literal false (expecting 'a')"),
                (b'l', "in literal false (expecting 'l')"),
                (b's', "in literal false (expecting 's')"),
                (b'e', "in literal false (expecting 'e')"),
            ])?,
            b'n' => self.word(&[
                (b'u', "in literal null (expecting 'u')"),
                (b'l', "in literal null (expecting 'l')"),
                (b'l', "in literal null (expecting 'l')"),
            ])?,
            byte => return Err(SyntaxError::Byte { byte, context: "looking for beginning of value" }),
        }
        Ok(Expect::CommaOrEnd)
    }

    /// The next byte of a token; Go sees a space at the end.
    fn next(&mut self) -> u8 {
        let byte = self.bytes.get(self.at).copied().unwrap_or(b' ');
        self.at += 1;
        byte
    }

    fn word(&mut self, rest: &[(u8, &'static str)]) -> Result<(), SyntaxError> {
        rest.iter().try_for_each(|(letter, context)| match self.next() {
            byte if byte == *letter => Ok(()),
            byte => Err(SyntaxError::Byte { byte, context }),
        })
    }

    #[inline]
    fn string(&mut self) -> Result<(), SyntaxError> {
        loop {
            self.at += plain(&self.bytes[self.at..]);
            let Some(&byte) = self.bytes.get(self.at) else { return Err(SyntaxError::End) };
            self.at += 1;
            match byte {
                b'"' => return Ok(()),
                b'\\' => self.escape()?,
                0..0x20 => return Err(SyntaxError::Byte { byte, context: "in string literal" }),
                _ => {}
            }
        }
    }

    fn escape(&mut self) -> Result<(), SyntaxError> {
        match self.next() {
            b'b' | b'f' | b'n' | b'r' | b't' | b'\\' | b'/' | b'"' => Ok(()),
            b'u' => (0..4).try_for_each(|_| match self.next() {
                byte if byte.is_ascii_hexdigit() => Ok(()),
                byte => Err(SyntaxError::Byte { byte, context: "in \\u hexadecimal character escape" }),
            }),
            byte => Err(SyntaxError::Byte { byte, context: "in string escape code" }),
        }
    }

    fn digits(&mut self) {
        while self.bytes.get(self.at).is_some_and(u8::is_ascii_digit) {
            self.at += 1;
        }
    }

    fn digit(&mut self, context: &'static str) -> Result<u8, SyntaxError> {
        match self.next() {
            byte if byte.is_ascii_digit() => Ok(byte),
            byte => Err(SyntaxError::Byte { byte, context }),
        }
    }

    fn number(&mut self, first: u8) -> Result<(), SyntaxError> {
        let first = if first == b'-' { self.digit("in numeric literal")? } else { first };
        if first != b'0' {
            self.digits();
        }
        if self.bytes.get(self.at) == Some(&b'.') {
            self.at += 1;
            self.digit("after decimal point in numeric literal")?;
            self.digits();
        }
        if matches!(self.bytes.get(self.at), Some(b'e' | b'E')) {
            self.at += 1;
            if matches!(self.bytes.get(self.at), Some(b'+' | b'-')) {
                self.at += 1;
            }
            self.digit("in exponent of numeric literal")?;
            self.digits();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_json_passes() {
        for text in ["null", " {} ", "[]", r#"{"a":[1,-0.5e+3,true,false,null,"\u00e9\n"],"b":{}}"#, "0", "\"\""] {
            assert_eq!(validate(text.as_bytes()), Ok(()), "{text}");
        }
    }

    #[test]
    fn what_is_not_is_refused_in_gos_words() {
        for (text, said) in [
            ("", "unexpected end of JSON input"),
            ("{", "unexpected end of JSON input"),
            (r#"{"a""#, "unexpected end of JSON input"),
            (r#"{"a":1,}"#, "invalid character '}' looking for beginning of object key string"),
            ("[1,]", "invalid character ']' looking for beginning of value"),
            ("[1 2]", "invalid character '2' after array element"),
            (r#"{"a" 1}"#, "invalid character '1' after object key"),
            (r#"{"a":1 "b":2}"#, "invalid character '\"' after object key:value pair"),
            ("{} x", "invalid character 'x' after top-level value"),
            ("tru", "invalid character ' ' in literal true (expecting 'e')"),
            ("nul0", "invalid character '0' in literal null (expecting 'l')"),
            ("-", "invalid character ' ' in numeric literal"),
            ("1.x", "invalid character 'x' after decimal point in numeric literal"),
            ("1e", "invalid character ' ' in exponent of numeric literal"),
            ("01", "invalid character '1' after top-level value"),
            ("\"a\nb\"", "invalid character '\\n' in string literal"),
            (r#""\x""#, "invalid character 'x' in string escape code"),
            (r#""\u12g4""#, "invalid character 'g' in \\u hexadecimal character escape"),
            ("'a'", r"invalid character '\'' looking for beginning of value"),
        ] {
            assert_eq!(validate(text.as_bytes()).unwrap_err().to_string(), said, "{text}");
        }
    }

    #[test]
    fn text_as_it_stands_ends_at_the_first_byte_that_is_more() {
        let slow =
            |bytes: &[u8]| bytes.iter().position(|byte| matches!(byte, b'"' | b'\\' | 0..0x20)).unwrap_or(bytes.len());
        for special in [b'"', b'\\', 0, 0x1f, b'\n', b' ', b'!', b'#', b'[', b']', 0x7f, 0x80, 0xa2, 0xdc, 0xff] {
            for at in 0..20 {
                let mut bytes = [b'x'; 20];
                bytes[at] = special;
                bytes[19] = b'"';
                assert_eq!(plain(&bytes), slow(&bytes), "{special:#x} at {at}");
            }
        }
        assert_eq!((plain(b""), plain(b"abc")), (0, 3));
    }

    #[test]
    fn deep_nesting_is_refused_and_not_recursed_into() {
        let deep = "[".repeat(1_000_000);
        let error = validate(deep.as_bytes()).unwrap_err();
        assert_eq!(error.to_string(), "invalid character '[' exceeded max depth");
    }

    #[test]
    fn the_compact_scan_accepts_what_the_general_one_does() {
        const TOKENS: [&str; 11] = ["{", "}", "[", "]", ",", ":", "\"a\"", "\"\\", "0", "-1.5", "true"];
        for number in 0..12usize.pow(5) {
            let tokens = (0..5).filter_map(|place| TOKENS.get(number / 12usize.pow(place) % 12).copied());
            let inner: String = tokens.collect();
            for text in [format!("{{\"k\":{inner}}}"), inner] {
                let bytes = text.as_bytes();
                let is_valid = Scanner { bytes, at: 0, open: Vec::new() }.document().is_ok();
                assert_eq!(compact_end(bytes, 0) == Some(bytes.len()), is_valid, "{text}");
            }
        }
        for (depth, is_valid) in [(63, true), (64, true), (65, true), (DEPTH_MAX + 1, false)] {
            let text = format!("{}0{}", "[".repeat(depth), "]".repeat(depth));
            assert_eq!(validate(text.as_bytes()).is_ok(), is_valid, "{depth}");
        }
    }
}
