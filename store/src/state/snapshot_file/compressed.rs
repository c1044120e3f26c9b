//! A snapshot file inside a zstd frame: the encoder, and an input that detects the frame by its first bytes.
//!
//! Memory is bounded by zstd's window on both sides. `zstd -d` yields the plain file.

use std::io::{self, BufReader, Chain, Cursor, Read, Write};

use super::MAGIC;

pub(crate) const ZSTD_MAGIC: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];

/// Level 1 has too small a hash table to use the window.
const LEVEL: i32 = 3;
/// 8 MiB hold about a thousand pods, so a pod usually finds another one of its template.
const WINDOW_LOG: u32 = 23;

/// Compresses what is written to it. The frame is incomplete until `finish`.
pub(crate) fn encoder<W: Write>(out: W) -> io::Result<zstd::Encoder<'static, W>> {
    let mut encoder = zstd::Encoder::new(out, LEVEL)?;
    encoder.window_log(WINDOW_LOG)?;
    encoder.include_checksum(true)?;
    Ok(encoder)
}

/// Whether `input` begins like a snapshot file, compressed or not.
pub(crate) fn has_magic(input: impl Read) -> bool {
    let mut start = [0; MAGIC.len()];
    Input::detect(input).and_then(|mut input| input.read_exact(&mut start)).is_ok() && start == MAGIC
}

/// An input with the bytes that the detection has read put back in front.
type Rejoined<R> = Chain<Cursor<Vec<u8>>, R>;

/// The plain bytes of a snapshot file.
pub(super) enum Input<R> {
    Plain(Rejoined<R>),
    Zstd(zstd::Decoder<'static, BufReader<Rejoined<R>>>),
}

impl<R: Read> Input<R> {
    pub(super) fn detect(mut input: R) -> io::Result<Input<R>> {
        let mut start = Vec::with_capacity(ZSTD_MAGIC.len());
        input.by_ref().take(ZSTD_MAGIC.len() as u64).read_to_end(&mut start)?;
        let is_compressed = start == ZSTD_MAGIC;
        let input = Cursor::new(start).chain(input);
        Ok(if is_compressed { Input::Zstd(zstd::Decoder::new(input)?) } else { Input::Plain(input) })
    }

    /// Describes the damage, if a read's `error` comes from the decoder and not from the operating system.
    pub(super) fn damage(&self, error: &io::Error) -> Option<&'static str> {
        let is_damage = matches!(self, Input::Zstd(_)) && error.raw_os_error().is_none();
        is_damage.then(|| match error.kind() {
            io::ErrorKind::UnexpectedEof => "its zstd frame is truncated",
            _ => "its zstd frame is invalid",
        })
    }
}

impl<R: Read> Read for Input<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self {
            Input::Plain(input) => input.read(out),
            Input::Zstd(input) => input.read(out),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::state::snapshot_file::{Error, Header, Reader, Summary, write};
    use crate::storage::engine::mem::MemEngine;
    use crate::storage::engine::{Batch, Engine as _, Family};

    fn compress(values: impl Iterator<Item = Vec<u8>>) -> (Vec<u8>, Summary) {
        let (engine, mut batch) = (MemEngine::new(), Batch::default());
        values.enumerate().for_each(|(at, value)| batch.put(Family::Latest, format!("{at:04}"), value));
        engine.write(batch).unwrap();
        let header = Header { cluster: 1, member: None, applied: None, revision: 1, membership: Bytes::new() };
        let mut out = encoder(Vec::new()).unwrap();
        let summary = write(&*engine.snapshot(), &header, &mut out).unwrap();
        (out.finish().unwrap(), summary)
    }

    fn read(file: &[u8]) -> Result<Summary, Error> {
        Reader::new("s.zst".into(), file)?.drain(|_| Ok(()))
    }

    #[test]
    fn reader_reads_a_compressed_file_like_the_plain_one() {
        let (file, summary) = compress((0..100).map(|byte| vec![byte; 9_000]));
        let plain = zstd::decode_all(&file[..]).unwrap();
        assert_eq!([read(&file).unwrap(), read(&plain).unwrap()], [summary.clone(), summary]);
        let other = zstd::encode_all(&[7; 100][..], 1).unwrap();
        assert_eq!([&file, &plain, &other].map(|it| has_magic(&it[..])), [true, true, false]);
    }

    #[test]
    fn encoder_finds_values_that_repeat_megabytes_apart() {
        let templates: Vec<Vec<u8>> = (0..400).map(|_| rand::random_iter().take(6_000).collect()).collect();
        let (file, summary) = compress(templates.iter().cycle().take(3 * templates.len()).cloned());
        assert!((file.len() as u64) < summary.file_bytes / 2, "{} of {}", file.len(), summary.file_bytes);
    }

    #[test]
    fn reader_rejects_every_truncation_and_trailing_data() {
        let (file, _) = compress((0..5).map(|byte| vec![byte; 100]));
        for length in ZSTD_MAGIC.len()..file.len() {
            let error = read(&file[..length]).unwrap_err();
            assert!(matches!(error, Error::Damaged { what: "its zstd frame is truncated", .. }), "{length}: {error}");
        }
        for trailing in [&b"trailing"[..], &file] {
            assert!(matches!(read(&[&file, trailing].concat()), Err(Error::Damaged { .. })));
        }
    }

    #[test]
    fn reader_never_returns_other_contents_after_a_changed_byte() {
        let (file, summary) = compress((0..5).map(|byte| vec![byte; 100]));
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 0x55;
            // Some bits of the frame, such as those of the window's size, do not change its contents.
            match read(&damaged) {
                Ok(found) => assert_eq!(found, summary, "{at}"),
                Err(error) => assert!(!matches!(error, Error::File { .. }), "{at}: {error}"),
            }
        }
    }
}
