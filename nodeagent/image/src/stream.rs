//! Decompresses untrusted streams, up to a limit.

use std::io::{self, BufReader, Cursor, Read};

/// The most that a layer or a compressed archive may expand to.
pub(crate) const MAX_UNPACKED: u64 = 128 << 30;

const GZIP: &[u8] = &[0x1f, 0x8b];
const ZSTD: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];

pub(crate) fn is_compressed(head: &[u8]) -> bool {
    head.starts_with(GZIP) || is_zstd(head)
}

fn is_zstd(head: &[u8]) -> bool {
    head.starts_with(ZSTD) || matches!(head, [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..])
}

/// Detects the compression from the content, because media types are often wrong and Docker archives have none.
pub(crate) fn decompress<'a>(mut input: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut head = Vec::new();
    input.by_ref().take(4).read_to_end(&mut head)?;
    let (gzip, zstd) = (head.starts_with(GZIP), is_zstd(&head));
    let input = BufReader::with_capacity(64 << 10, Cursor::new(head).chain(input));
    Ok(if gzip {
        Box::new(flate2::bufread::MultiGzDecoder::new(input).take(MAX_UNPACKED))
    } else if zstd {
        Box::new(zstd::Decoder::with_buffer(input)?.take(MAX_UNPACKED))
    } else {
        Box::new(input)
    })
}
