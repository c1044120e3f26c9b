//! HTTP/2 frame headers (RFC 9113 §4.1).

/// What every HTTP/2 connection starts with (RFC 9113 §3.4).
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The size of a frame header.
pub const HEADER_BYTES: usize = 9;

/// The frame type DATA.
pub const DATA: u8 = 0;
/// The frame type HEADERS.
pub const HEADERS: u8 = 1;
/// The frame type RST_STREAM.
pub const RST_STREAM: u8 = 3;
/// The frame type PING.
pub const PING: u8 = 6;
/// The frame type GOAWAY.
pub const GOAWAY: u8 = 7;
/// The frame type CONTINUATION.
pub const CONTINUATION: u8 = 9;

/// The flag of a response to PING or SETTINGS.
pub const ACK: u8 = 0x1;
/// The flag of a stream's last DATA or HEADERS frame.
pub const END_STREAM: u8 = 0x1;
/// The flag of a header block's last frame.
pub const END_HEADERS: u8 = 0x4;
/// The flag of a payload that starts with the length of its padding.
pub const PADDED: u8 = 0x8;
/// The flag of a HEADERS frame with a stream dependency and a weight.
pub const PRIORITY: u8 = 0x20;

/// A frame header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Header {
    /// Bytes of the payload.
    pub length: usize,
    /// The frame type.
    pub kind: u8,
    /// The flags, whose meaning depends on the type.
    pub flags: u8,
    /// The stream identifier, without the reserved bit.
    pub stream: u32,
}

impl Header {
    /// The header of a frame with a payload of `length` bytes.
    #[inline]
    pub fn new(kind: u8, flags: u8, stream: u32, length: usize) -> Header {
        Header { length, kind, flags, stream }
    }

    /// The header at the start of `bytes`, if it is complete.
    #[inline]
    pub fn parse(bytes: &[u8]) -> Option<Header> {
        let [l0, l1, l2, kind, flags, s0, s1, s2, s3] = *bytes.first_chunk::<HEADER_BYTES>()?;
        let length = u32::from_be_bytes([0, l0, l1, l2]) as usize;
        Some(Header { length, kind, flags, stream: u32::from_be_bytes([s0 & 0x7f, s1, s2, s3]) })
    }

    /// The header as it is sent.
    #[inline]
    pub fn encode(self) -> [u8; HEADER_BYTES] {
        let [_, l0, l1, l2] = (self.length as u32).to_be_bytes();
        let [s0, s1, s2, s3] = self.stream.to_be_bytes();
        [l0, l1, l2, self.kind, self.flags, s0, s1, s2, s3]
    }
}

/// A whole frame.
pub fn encode(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&Header::new(kind, flags, stream, payload.len()).encode()[..], payload].concat()
}
