//! Merges small HTTP/2 DATA frames that arrive back to back on one stream.
//!
//! The h2 library closes a connection (`too_many_data_frames`) that has about 17,000 small DATA frames buffered, and Go's
//! gRPC sends one for each keep-alive or watch request. Merged frames carry the same bytes and use the same flow-control
//! credit, so a burst is limited by the window and not by its number of frames.

use bytes::{Buf, BytesMut};

use super::frame::{DATA, HEADER_BYTES, Header};

/// h2 counts DATA frames with a shorter payload against the connection.
pub(super) const SMALL_BYTES: usize = 256;

/// Payload of a merged frame: the size that every endpoint accepts (RFC 9113 §4.2).
const MERGED_BYTES_MAX: usize = 16_384;

/// Whether the frame is a small DATA frame that is not empty, padded or the last of its stream.
fn is_small(header: Header) -> bool {
    header.kind == DATA && header.flags == 0 && (1..SMALL_BYTES).contains(&header.length)
}

/// Removes the run of complete small frames of one stream at the start of `input` and returns it as one frame.
/// Returns `None`, and leaves `input` unchanged, if the run has fewer than two frames.
pub(super) fn merge(input: &mut BytesMut) -> Option<BytesMut> {
    let first = Header::parse(input)?;
    let (mut frames, mut length) = (0, 0);
    let mut rest = &input[..];
    while let Some(next) = Header::parse(rest)
        && is_small(next)
        && next.stream == first.stream
        && length + next.length <= MERGED_BYTES_MAX
        && let Some(after) = rest.get(HEADER_BYTES + next.length..)
    {
        (frames, length, rest) = (frames + 1, length + next.length, after);
    }
    if frames < 2 {
        return None;
    }
    let mut merged = BytesMut::with_capacity(HEADER_BYTES + length);
    merged.extend_from_slice(&Header::new(first.kind, first.flags, first.stream, length).encode());
    for _ in 0..frames {
        let end = HEADER_BYTES + Header::parse(input).expect("the frame was parsed above").length;
        merged.extend_from_slice(&input[HEADER_BYTES..end]);
        input.advance(end);
    }
    Some(merged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::net::frame::{HEADERS, encode};

    #[test]
    fn merge_stops_at_any_other_frame() {
        let run = [encode(DATA, 0, 1, b"ab"), encode(DATA, 0, 1, b"c")].concat();
        for (what, other) in [
            ("another stream", encode(DATA, 0, 3, b"x")),
            ("end of stream", encode(DATA, 1, 1, b"x")),
            ("padded", encode(DATA, 8, 1, b"\0x")),
            ("empty", encode(DATA, 0, 1, b"")),
            ("large", encode(DATA, 0, 1, &[0; SMALL_BYTES])),
            ("trailers", encode(HEADERS, 0, 1, b"x")),
            ("incomplete", encode(DATA, 0, 1, b"xy")[..HEADER_BYTES + 1].to_vec()),
        ] {
            let mut input = BytesMut::from(&[&run[..], &other].concat()[..]);
            assert_eq!(merge(&mut input).unwrap(), encode(DATA, 0, 1, b"abc"), "{what}");
            assert_eq!(merge(&mut input), None, "{what}");
            assert_eq!(input, other, "{what}");
        }
    }

    #[test]
    fn merged_frame_stays_within_the_default_frame_size() {
        let mut input = BytesMut::from(&encode(DATA, 0, 1, &[7; 200]).repeat(100)[..]);
        assert_eq!(merge(&mut input).unwrap(), encode(DATA, 0, 1, &[7; 81 * 200]));
        assert_eq!(merge(&mut input).unwrap(), encode(DATA, 0, 1, &[7; 19 * 200]));
    }
}
