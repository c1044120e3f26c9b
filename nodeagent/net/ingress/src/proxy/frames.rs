//! Finds the header blocks among a client's HTTP/2 frames (RFC 9113), and has their paths encoded. All else passes as it is. No I/O.

use std::borrow::Cow;

use fairlead_http::http2::frame::{HEADER_BYTES, HEADERS, Header, PREFACE};
use fairlead_http::http2::{Block, Edit, Extent, PseudoHeader, Rewriter, extent};

use super::escape::encode_target;

pub(super) struct Frames {
    /// How many of the next bytes pass as they are.
    passing: usize,
    /// The part of a frame header, or of a header block's frames, that has arrived.
    held: Vec<u8>,
    /// How many further bytes belong to `held`, at least.
    wanted: usize,
    paths: Rewriter,
}

impl Frames {
    pub(super) fn new() -> Frames {
        let paths =
            Rewriter::new(PseudoHeader::Path, |path| path.and_then(encode_target).map_or(Edit::Keep, Edit::Replace));
        Frames { passing: PREFACE.len(), held: Vec::new(), wanted: HEADER_BYTES, paths }
    }

    /// Returns how many of the next `count` bytes pass as they are.
    pub(super) fn pass(&mut self, count: usize) -> usize {
        let count = count.min(self.passing);
        self.passing -= count;
        count
    }

    /// Consumes `input` up to the end of a frame at most. `None` if a block is malformed or too large.
    pub(super) fn step(&mut self, input: &mut &[u8], output: &mut Vec<u8>) -> Option<()> {
        if self.passing > 0 {
            output.extend(input.split_off(..self.pass(input.len()))?);
            return Some(());
        }
        let count = self.wanted.min(input.len());
        self.held.extend(input.split_off(..count)?);
        self.wanted -= count;
        if self.wanted > 0 {
            return Some(());
        }
        let header = Header::parse(&self.held)?;
        if header.kind != HEADERS {
            (self.passing, self.wanted) = (header.length, HEADER_BYTES);
            output.append(&mut self.held);
            return Some(());
        }
        match extent(&self.held) {
            Extent::Incomplete(wanted) => self.wanted = wanted,
            Extent::Bytes(_) => self.end_block(output)?,
            _ => return None,
        }
        Some(())
    }

    fn end_block(&mut self, output: &mut Vec<u8>) -> Option<()> {
        let frames = std::mem::take(&mut self.held);
        self.wanted = HEADER_BYTES;
        let mut block = Block::parse(&frames)?;
        if let Cow::Owned(fields) = self.paths.rewrite(&block.fields)? {
            block.fields = fields.into();
        }
        block.encode(output);
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use fairlead_http::http2::BLOCK_BYTES_MAX;
    use fairlead_http::http2::frame::{CONTINUATION, END_HEADERS, PADDED, PRIORITY, encode};

    use super::*;
    use crate::fuzzing::{escaped_http2, request};

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        encode(kind, flags, 1, payload)
    }

    fn rewritten(frames: &[Vec<u8>]) -> Option<Vec<u8>> {
        let bytes = [vec![0; PREFACE.len()], frames.concat()].concat();
        request(&bytes[..bytes.len().min(4096)]);
        Some(escaped_http2(&bytes, 4096)?.split_off(PREFACE.len()))
    }

    #[test]
    fn a_path_is_encoded_wherever_it_is_used_and_other_entries_keep_their_meaning() {
        let whole = |block: &[u8]| frame(HEADERS, END_HEADERS, block);
        let data = frame(0, 0, &whole(b"\x04\x03/?\""));
        let sent = [
            frame(HEADERS, PADDED | PRIORITY | 1, b"\x02prior\x41\x01\"\x44\0\0"),
            frame(CONTINUATION, END_HEADERS, b"\x03/?\"\x40\x01a\x01b"),
            data.clone(),
            whole(b"\xC0\xBF\xBE\x0F\x30\x02/<\x0F\x31\x01<"),
            // `/?"` in the Huffman code.
            whole(b"\x3F\xE1\x1F\x15\x84\x63\xFC\xFE\x7F"),
            whole(b""),
        ];
        let expected = [
            frame(HEADERS, PRIORITY | END_HEADERS | 1, b"prior\x41\x01\"\x04\x05/?%22\x40\x01a\x01b"),
            data,
            whole(b"\xBF\x04\x05/?%22\xBE\x04\x04/%3C\x0F\x30\x01<"),
            whole(b"\x3F\xE1\x1F\x04\x05/?%22"),
            whole(b""),
        ];
        assert_eq!(rewritten(&sent), Some(expected.concat()));
    }

    #[test]
    fn a_malformed_or_endless_block_ends_the_connection() {
        let repeated = [&b"\x44\x7E/"[..], &[b'<'; 125], &[0xBE; 1000]].concat();
        for frames in [
            vec![frame(HEADERS, END_HEADERS, b"\xBE")],
            vec![frame(HEADERS, END_HEADERS, b"\x04\x05/")],
            vec![frame(HEADERS, END_HEADERS, &repeated)],
            vec![frame(HEADERS, PADDED, b"\x01")],
            vec![frame(HEADERS, 0, b""), frame(0, 0, b"")],
            vec![frame(HEADERS, 0, b""), frame(CONTINUATION, 0, b"").repeat(BLOCK_BYTES_MAX / HEADER_BYTES)],
        ] {
            assert_eq!(rewritten(&frames), None);
        }
    }
}
