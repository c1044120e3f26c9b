//! Removes an `:authority` that is not valid in a URI from a request's header block.
//!
//! gRPC clients send their dial target there: a URL, `#initially=[…]`, or the escaped path of a socket. Go's server takes any text.
//! Our HTTP library resets such a stream, but serves a request without an authority.
//!
//! A removed field is in the client's dynamic table and not in the library's, so later indexes are renumbered. The library's table
//! is then never fuller than the client's, and evicts nothing earlier (RFC 7541 §2.3.3, §4.4).

use std::borrow::Cow;

use bytes::BytesMut;
use http::uri::Authority;

use super::frame::{CONTINUATION, END_HEADERS, END_STREAM, HEADER_BYTES, HEADERS, Header, PADDED, PRIORITY};
use super::hpack::{self, Field};

/// The HTTP library closes a connection that exceeds either of these.
const FRAME_BYTES_MAX: usize = 16 << 10;
const BLOCK_FRAMES_MAX: usize = 16;

/// How far the frames of one header block reach.
pub(super) enum Extent {
    Bytes(usize),
    Incomplete,
    Invalid,
}

/// `input` starts with a HEADERS frame.
pub(super) fn extent(input: &[u8]) -> Extent {
    let (mut end, mut stream) = (0, None);
    for _ in 0..BLOCK_FRAMES_MAX {
        let Some(header) = Header::parse(&input[end..]) else { return Extent::Incomplete };
        let is_interrupted = stream.is_some_and(|stream| (header.kind, header.stream) != (CONTINUATION, stream));
        if is_interrupted || header.length > FRAME_BYTES_MAX {
            return Extent::Invalid;
        }
        (end, stream) = (end + HEADER_BYTES + header.length, Some(header.stream));
        if end > input.len() {
            return Extent::Incomplete;
        }
        if header.flags & END_HEADERS != 0 {
            return Extent::Bytes(end);
        }
    }
    Extent::Invalid
}

/// One bit for each entry of the client's dynamic table, the newest lowest. Its 4,096 bytes hold at most 128 entries.
#[derive(Default)]
pub(super) struct Filter {
    authorities: u128,
    removed: u128,
}

impl Filter {
    /// Takes the frames of each header block of a connection in turn. A malformed block is returned unchanged.
    pub(super) fn apply(&mut self, frames: BytesMut) -> BytesMut {
        let changed = join(&frames).and_then(|(first, block)| Some(split(first, &self.rewrite(&block)?)));
        changed.unwrap_or(frames)
    }

    /// `None` if there is nothing to change.
    fn rewrite(&mut self, block: &[u8]) -> Option<Vec<u8>> {
        let (mut rest, mut changed) = (block, None);
        while !rest.is_empty() {
            let before = &block[..block.len() - rest.len()];
            let field = Field::read(&mut rest)?;
            let index = self.new_index(&field);
            if changed.is_some() || index != Some(field.index) {
                let out = changed.get_or_insert_with(|| before.to_vec());
                if let Some(index) = index {
                    field.write(index, out);
                }
            }
        }
        changed
    }

    /// The field's index in the library's tables, or `None` to remove the field.
    fn new_index(&mut self, field: &Field<'_>) -> Option<u32> {
        let bit = field.dynamic_position().and_then(|position| 1_u128.checked_shl(position)).unwrap_or(0);
        let newer_removed = (self.removed & bit.saturating_sub(1)).count_ones();
        let index = (self.removed & bit == 0).then_some(field.index - newer_removed);
        let Some(value) = field.value else { return index.filter(|_| !field.is_empty_authority()) };
        let is_authority = field.index == hpack::AUTHORITY
            || self.authorities & bit != 0
            || field.name.and_then(hpack::Text::decode).is_some_and(|name| *name == *b":authority");
        let is_removed = is_authority && value.decode().is_none_or(|text| Authority::try_from(&*text).is_err());
        if field.is_inserted() {
            self.authorities = (self.authorities << 1) | u128::from(is_authority);
            self.removed = (self.removed << 1) | u128::from(is_removed);
        }
        (!is_removed).then_some(index.unwrap_or(hpack::AUTHORITY))
    }
}

/// The first frame's header, and the block without padding and priority.
fn join(frames: &[u8]) -> Option<(Header, Cow<'_, [u8]>)> {
    let first = Header::parse(frames)?;
    let (mut payload, mut rest) = frames[HEADER_BYTES..].split_at_checked(first.length)?;
    if first.flags & PADDED != 0 {
        payload = payload.get(1..payload.len().checked_sub(usize::from(*payload.first()?))?)?;
    }
    let mut block = Cow::Borrowed(if first.flags & PRIORITY == 0 { payload } else { payload.get(5..)? });
    while let Some(header) = Header::parse(rest) {
        (payload, rest) = rest[HEADER_BYTES..].split_at_checked(header.length)?;
        block.to_mut().extend_from_slice(payload);
    }
    Some((first, block))
}

fn split(first: Header, mut block: &[u8]) -> BytesMut {
    let (mut frames, mut kind, mut flags) = (BytesMut::new(), HEADERS, first.flags & END_STREAM);
    while frames.is_empty() || !block.is_empty() {
        let (payload, rest) = block.split_at(block.len().min(FRAME_BYTES_MAX));
        flags |= if rest.is_empty() { END_HEADERS } else { 0 };
        frames.extend_from_slice(&Header { length: payload.len(), kind, flags, stream: first.stream }.encode());
        frames.extend_from_slice(payload);
        (block, kind, flags) = (rest, CONTINUATION, 0);
    }
    frames
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_skip_the_removed_entries() {
        let mut filter = Filter::default();
        let blocks: [(&str, &[u8], &[u8]); 9] = [
            ("another field", b"\x40\x01a\x01#", b"\x40\x01a\x01#"),
            ("a literal name", b"\x40\x0a:authority\x05a%2Fb\xbf", b"\xbe"),
            ("a removed entry", b"\x83\xbe\xbf", b"\x83\xbe"),
            ("the name of a removed entry, and no value", b"\x7e\x00\xc0", b"\xbe"),
            ("that name with a valid value", b"\x7e\x01h\xbe\xc1", b"\x41\x01h\xbe\xbf"),
            ("an index of two bytes", b"\x0f\x32\x01#", b"\x0f\x30\x01#"),
            ("the static entry, which is empty", b"\x21\x81\x83", b"\x21\x83"),
            ("a table size", b"\x3f\x20\x01\x01\xff", b"\x3f\x20"),
            ("a name in Huffman code", b"\x00\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f\x01/\x83", b"\x83"),
        ];
        for (what, sent, expected) in blocks {
            assert_eq!(filter.rewrite(sent).as_deref().unwrap_or(sent), expected, "{what}");
        }
    }
}
