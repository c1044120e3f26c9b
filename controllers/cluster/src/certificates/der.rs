//! Writes the DER that a certificate needs (X.690).
//!
//! rcgen holds a name as a map with one value per attribute. It would drop all but one of a subject's organizations, which are
//! a user's groups, and could not repeat an issuer's name byte for byte.

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
pub(super) const BIT_STRING: u8 = 0x03;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const NULL: u8 = 0x05;
pub(super) const OID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const SET: u8 = 0x31;
const UTF8_STRING: u8 = 0x0c;
const PRINTABLE_STRING: u8 = 0x13;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

pub(super) fn value(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut encoded = vec![tag];
    match u8::try_from(content.len()) {
        Ok(length @ ..0x80) => encoded.push(length),
        _ => {
            let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
            encoded.push(0x80 | length.len() as u8);
            encoded.extend(length);
        }
    }
    encoded.extend(content);
    encoded
}

pub(super) fn sequence(elements: &[Vec<u8>]) -> Vec<u8> {
    value(SEQUENCE, &elements.concat())
}

pub(super) fn string(text: &str) -> Vec<u8> {
    let is_printable = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b" '()+,-./:=?".contains(&byte));
    value(if is_printable { PRINTABLE_STRING } else { UTF8_STRING }, text.as_bytes())
}

/// A set of flags, the first in the highest bit. DER omits trailing zeros.
pub(super) fn flags(bits: u16) -> Vec<u8> {
    let [high, low] = bits.to_be_bytes();
    let unused = (bits.trailing_zeros() % 8) as u8;
    value(BIT_STRING, &[unused, high, low][..if low == 0 { 2 } else { 3 }])
}

/// A Unix time, in the form that RFC 5280 requires for its year.
pub(super) fn time(seconds: i64) -> Vec<u8> {
    let text = fairlead_typed::Instant { seconds, nanos: 0 }.format(fairlead_api::time::Precision::Seconds);
    let compact: Vec<u8> = text.bytes().filter(|byte| byte.is_ascii_digit() || *byte == b'Z').collect();
    match compact.get(2..) {
        Some(short) if text.as_str() < "2050" => value(UTC_TIME, short),
        _ => value(GENERALIZED_TIME, &compact),
    }
}
