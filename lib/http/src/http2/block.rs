//! Joins the HEADERS and CONTINUATION frames of a header block, and splits a block into frames (RFC 9113 §4.3, §6.2).

use std::borrow::Cow;

use super::frame::{CONTINUATION, END_HEADERS, END_STREAM, HEADER_BYTES, HEADERS, Header, PADDED, PRIORITY};

/// The largest header block, both in its frames and after rewriting. hyper responds with 431 to much smaller ones.
pub const BLOCK_BYTES_MAX: usize = 256 << 10;
/// hyper closes a connection that exceeds either of these.
const FRAME_BYTES_MAX: usize = 16 << 10;
const BLOCK_FRAMES_MAX: usize = 16;
const PRIORITY_BYTES: usize = 5;

/// How far the frames of one header block reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Extent {
    /// The block is complete in this many bytes.
    Bytes(usize),
    /// At least this many further bytes belong to the block.
    Incomplete(usize),
    /// The block exceeds a limit, has too much padding, or is interrupted by another frame.
    Invalid,
}

/// Measures the header block whose HEADERS frame starts `input`.
pub fn extent(input: &[u8]) -> Extent {
    let (mut end, mut stream) = (0, None);
    for _ in 0..BLOCK_FRAMES_MAX {
        let start = end + HEADER_BYTES;
        let Some(header) = Header::parse(&input[end..]) else { return Extent::Incomplete(start - input.len()) };
        end = start + header.length;
        let is_interrupted = stream.is_some_and(|stream| (header.kind, header.stream) != (CONTINUATION, stream));
        if is_interrupted || header.length > FRAME_BYTES_MAX || end > BLOCK_BYTES_MAX {
            return Extent::Invalid;
        }
        let Some(payload) = input.get(start..end) else { return Extent::Incomplete(end - input.len()) };
        if stream.is_none() && without_padding(header, payload).is_none() {
            return Extent::Invalid;
        }
        if header.flags & END_HEADERS != 0 {
            return Extent::Bytes(end);
        }
        stream = Some(header.stream);
    }
    Extent::Invalid
}

fn without_padding(header: Header, mut payload: &[u8]) -> Option<&[u8]> {
    let padding = if header.flags & PADDED == 0 { 0 } else { *payload.split_off_first()? };
    payload.get(..payload.len().checked_sub(padding.into())?)
}

/// A header block without its frames and padding.
#[derive(Debug)]
#[non_exhaustive]
pub struct Block<'a> {
    first: Header,
    /// The stream dependency and weight.
    pub priority: Option<&'a [u8; PRIORITY_BYTES]>,
    /// The fields in HPACK. A block of one frame is not copied.
    pub fields: Cow<'a, [u8]>,
}

impl<'a> Block<'a> {
    /// Joins the frames that [`extent`] has measured. `None` if they are malformed.
    pub fn parse(frames: &'a [u8]) -> Option<Block<'a>> {
        let first = Header::parse(frames)?;
        let (payload, mut rest) = frames[HEADER_BYTES..].split_at_checked(first.length)?;
        let mut block = Block { first, priority: None, fields: Cow::Borrowed(&[]) };
        let mut payload = without_padding(first, payload)?;
        if first.flags & PRIORITY != 0 {
            let (priority, fields) = payload.split_first_chunk()?;
            (block.priority, payload) = (Some(priority), fields);
        }
        block.fields = payload.into();
        while let Some(header) = Header::parse(rest) {
            (payload, rest) = rest[HEADER_BYTES..].split_at_checked(header.length)?;
            block.fields.to_mut().extend_from_slice(payload);
        }
        Some(block)
    }

    /// Appends the block in as few frames as possible.
    pub fn encode(&self, output: &mut Vec<u8>) {
        let (mut kind, mut flags, mut rest) = (HEADERS, self.first.flags & END_STREAM, &*self.fields);
        let mut priority = self.priority.map_or(&[][..], |priority| priority);
        flags |= if priority.is_empty() { 0 } else { PRIORITY };
        output.reserve(HEADER_BYTES + priority.len() + rest.len());
        while kind == HEADERS || !rest.is_empty() {
            let fields;
            (fields, rest) = rest.split_at(rest.len().min(FRAME_BYTES_MAX - priority.len()));
            flags |= if rest.is_empty() { END_HEADERS } else { 0 };
            let header = Header::new(kind, flags, self.first.stream, priority.len() + fields.len());
            output.extend_from_slice(&header.encode());
            output.extend_from_slice(priority);
            output.extend_from_slice(fields);
            (kind, flags, priority) = (CONTINUATION, 0, &[]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::frame::{DATA, encode};
    use super::*;

    #[test]
    fn extent_enforces_the_limits_and_the_order_of_frames() {
        let block = |frames: usize, payload: &[u8]| {
            let middle = encode(CONTINUATION, 0, 1, payload).repeat(frames - 2);
            [encode(HEADERS, 0, 1, payload), middle, encode(CONTINUATION, END_HEADERS, 1, payload)].concat()
        };
        let (open, full) = (encode(HEADERS, 0, 1, b"ab"), [0; FRAME_BYTES_MAX]);
        for (what, input, expected) in [
            ("part of a header", open[..4].to_vec(), Extent::Incomplete(5)),
            ("part of a payload", open[..10].to_vec(), Extent::Incomplete(1)),
            ("no END_HEADERS", open.clone(), Extent::Incomplete(HEADER_BYTES)),
            ("the most frames", block(16, b""), Extent::Bytes(16 * HEADER_BYTES)),
            ("too many frames", block(17, b""), Extent::Invalid),
            ("full frames", block(15, &full), Extent::Bytes(15 * (HEADER_BYTES + FRAME_BYTES_MAX))),
            ("too many bytes", block(16, &full), Extent::Invalid),
            ("a frame too large", encode(HEADERS, END_HEADERS, 1, &[0; FRAME_BYTES_MAX + 1]), Extent::Invalid),
            ("too much padding", encode(HEADERS, PADDED, 1, b"\x01"), Extent::Invalid),
            ("another type", [open.clone(), encode(DATA, 0, 1, b"")].concat(), Extent::Invalid),
            ("another stream", [open.clone(), encode(CONTINUATION, END_HEADERS, 3, b"")].concat(), Extent::Invalid),
        ] {
            assert_eq!(extent(&input), expected, "{what}");
        }
    }

    #[test]
    fn a_large_block_is_split_into_full_frames() {
        let frames = [
            encode(HEADERS, END_STREAM | PRIORITY, 3, &[1; FRAME_BYTES_MAX]),
            encode(CONTINUATION, 0, 3, &[2; FRAME_BYTES_MAX]),
            encode(CONTINUATION, END_HEADERS, 3, &[3]),
        ]
        .concat();
        let mut output = Vec::new();
        Block::parse(&frames).unwrap().encode(&mut output);
        assert_eq!(output, frames);
    }
}
