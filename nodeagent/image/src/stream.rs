//! Decompression and size limits for untrusted tar streams.

use std::cell::Cell;
use std::io::{self, BufReader, Cursor, Read};

/// The most that a layer or a compressed archive may expand to.
pub(crate) const MAX_UNPACKED: u64 = 128 << 30;
/// The most header data for one entry. The tar crate holds long names and PAX records in memory.
const MAX_HEADER: u64 = 1 << 20;
const MAX_ENTRIES: usize = 4_000_000;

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

pub(crate) struct Metered<'a> {
    inner: &'a mut dyn Read,
    allowance: &'a Cell<u64>,
}

impl Read for Metered<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        let left = self.allowance.get().checked_sub(count as u64);
        self.allowance
            .set(left.ok_or_else(|| io::Error::other(format!("a tar header is larger than {MAX_HEADER} bytes")))?);
        Ok(count)
    }
}

pub(crate) type Entry<'a, 'b> = tar::Entry<'a, Metered<'b>>;

/// Calls `visit` with each entry of a tar stream, within the limits.
pub(crate) fn for_each_entry(
    input: &mut dyn Read,
    mut visit: impl FnMut(&mut Entry<'_, '_>) -> io::Result<()>,
) -> io::Result<()> {
    let allowance = Cell::new(MAX_HEADER);
    let mut archive = tar::Archive::new(Metered { inner: input, allowance: &allowance });
    let mut total = 0u64;
    for (count, entry) in archive.entries()?.enumerate() {
        let mut entry = entry?;
        total = total.saturating_add(entry.size());
        if count >= MAX_ENTRIES || total > MAX_UNPACKED {
            return Err(io::Error::other(format!("more than {MAX_ENTRIES} entries or {MAX_UNPACKED} bytes")));
        }
        allowance.set(u64::MAX);
        let visited = visit(&mut entry).and_then(|()| io::copy(&mut entry, &mut io::sink()));
        visited.map_err(|error| {
            io::Error::new(error.kind(), format!("{:?}: {error}", String::from_utf8_lossy(&entry.path_bytes())))
        })?;
        allowance.set(MAX_HEADER);
    }
    Ok(())
}
