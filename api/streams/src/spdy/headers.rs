//! Header blocks. All blocks of one direction of a connection form one zlib stream with a preset dictionary.

use std::io;

use bytes::Buf as _;
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress};

use super::dictionary::dictionary;
use super::invalid;

/// The largest header block, after decompression. Those of Kubernetes have about a hundred bytes.
const BLOCK_MAX: usize = 16 * 1024;

/// Names in lower case, and values.
pub(crate) type Headers = Vec<(String, String)>;

pub(super) struct Encoder(Compress);

impl Encoder {
    pub(super) fn new() -> io::Result<Encoder> {
        let mut zlib = Compress::new(Compression::default(), true);
        zlib.set_dictionary(&dictionary()).map_err(invalid)?;
        Ok(Encoder(zlib))
    }

    pub(super) fn encode(&mut self, headers: &[(String, String)]) -> io::Result<Vec<u8>> {
        let mut plain = (headers.len() as u32).to_be_bytes().to_vec();
        for text in headers.iter().flat_map(|(name, value)| [name, value]) {
            plain.extend((text.len() as u32).to_be_bytes());
            plain.extend(text.as_bytes());
        }
        // More than deflate's worst case, so one call is enough.
        let mut block = Vec::with_capacity(2 * plain.len() + 128);
        self.0.compress_vec(&plain, &mut block, FlushCompress::Sync).map_err(invalid)?;
        Ok(block)
    }
}

pub(super) struct Decoder(Decompress);

impl Decoder {
    pub(super) fn new() -> Decoder {
        Decoder(Decompress::new(true))
    }

    pub(super) fn decode(&mut self, block: &[u8]) -> io::Result<Headers> {
        parse(&self.inflate(block)?).ok_or_else(|| invalid("malformed SPDY header block"))
    }

    fn inflate(&mut self, mut block: &[u8]) -> io::Result<Vec<u8>> {
        let (mut plain, mut buffer) = (Vec::new(), [0; 1024]);
        loop {
            let before = (self.0.total_in(), self.0.total_out());
            let result = self.0.decompress(block, &mut buffer, FlushDecompress::Sync);
            let (read, written) = ((self.0.total_in() - before.0) as usize, (self.0.total_out() - before.1) as usize);
            block = block.get(read..).unwrap_or_default();
            plain.extend(&buffer[..written]);
            match result {
                Err(error) if error.needs_dictionary().is_some() => {
                    self.0.set_dictionary(&dictionary()).map_err(invalid)?;
                }
                Err(error) => return Err(invalid(error)),
                Ok(_) if plain.len() > BLOCK_MAX => return Err(invalid("SPDY header block is too large")),
                Ok(_) if read == 0 && written == 0 => return Ok(plain),
                Ok(_) => {}
            }
        }
    }
}

fn parse(mut plain: &[u8]) -> Option<Headers> {
    let count = plain.try_get_u32().ok()?;
    let mut text = || {
        let length = plain.try_get_u32().ok()?;
        let (text, rest) = plain.split_at_checked(length as usize)?;
        plain = rest;
        Some(String::from_utf8_lossy(text).into_owned())
    };
    (0..count).map(|_| Some((text()?.to_ascii_lowercase(), text()?))).collect()
}
