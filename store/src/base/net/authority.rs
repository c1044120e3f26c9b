//! Removes an `:authority` that is not valid in a URI from a request's header block.
//!
//! gRPC clients send their dial target there: a URL, `#initially=[…]`, or the escaped path of a socket. Go's server takes any text.
//! Our HTTP library resets such a stream, but serves a request without an authority.

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};
use fairlead_http::http2::{Block, Edit, PseudoHeader, Rewriter};
use http::uri::Authority;

/// The state of one connection.
pub(super) struct Filter(Rewriter);

impl Default for Filter {
    fn default() -> Filter {
        Filter(Rewriter::new(PseudoHeader::Authority, |value| {
            if value.is_some_and(|value| Authority::try_from(value).is_ok()) { Edit::Keep } else { Edit::Remove }
        }))
    }
}

impl Filter {
    /// Takes the frames of each header block of a connection in turn. A malformed block is returned unchanged.
    pub(super) fn apply(&mut self, frames: BytesMut) -> BytesMut {
        self.rewrite(&frames).unwrap_or(frames)
    }

    /// `None` if there is nothing to change.
    fn rewrite(&mut self, frames: &[u8]) -> Option<BytesMut> {
        let mut block = Block::parse(frames)?;
        let Cow::Owned(fields) = self.0.rewrite(&block.fields)? else { return None };
        (block.priority, block.fields) = (None, fields.into());
        let mut output = Vec::new();
        block.encode(&mut output);
        Some(Bytes::from(output).into())
    }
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
            assert_eq!(&*filter.0.rewrite(sent).unwrap(), expected, "{what}");
        }
    }
}
