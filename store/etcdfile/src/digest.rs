//! The SHA-256 that follows the database in a snapshot file. A copy of `member/snap/db` has none.

use std::io::{self, Read, Seek, SeekFrom, Write};

use ring::digest::{Context, SHA256};

use crate::Error;

const DIGEST_BYTES: u64 = 32;

/// Every page size is a multiple of this.
const SECTOR_BYTES: u64 = 512;

const CHUNK_BYTES: u64 = 1 << 20;

/// Computes a digest piece by piece. Without the processor's SHA extensions, this library is over twice as fast as `sha2`.
pub struct Hasher(Context);

impl Default for Hasher {
    fn default() -> Self {
        Hasher(Context::new(&SHA256))
    }
}

impl Hasher {
    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// The digest of all that was added.
    #[must_use]
    pub fn finish(self) -> [u8; 32] {
        self.0.finish().as_ref().try_into().expect("a SHA-256 has 32 bytes")
    }
}

/// Whether a file of this size ends with a digest.
#[must_use]
pub fn is_present(file_bytes: u64) -> bool {
    file_bytes % SECTOR_BYTES == DIGEST_BYTES
}

/// Appends the digest of everything in `file`.
///
/// # Errors
/// Those of `file`.
pub fn append(file: &mut (impl Read + Write + Seek)) -> io::Result<()> {
    let length = file.seek(SeekFrom::End(0))?;
    let digest = hash_front(file, length, &mut |_| {})?;
    file.write_all(&digest)
}

/// Verifies the digest at the end of `file` and returns it. `progress` receives the number of bytes read so far.
///
/// # Errors
/// [`Error::Checksum`], [`Error::Io`].
pub fn verify(file: &mut (impl Read + Seek), progress: &mut dyn FnMut(u64)) -> Result<[u8; 32], Error> {
    let length = file.seek(SeekFrom::End(0))?;
    let computed = hash_front(file, length.saturating_sub(DIGEST_BYTES), progress)?;
    let mut stored = [0; 32];
    file.read_exact(&mut stored)?;
    if stored == computed { Ok(stored) } else { Err(Error::Checksum("SHA-256")) }
}

fn hash_front(file: &mut (impl Read + Seek), length: u64, progress: &mut dyn FnMut(u64)) -> io::Result<[u8; 32]> {
    file.rewind()?;
    let (mut hash, mut done) = (Hasher::default(), 0);
    let mut buffer = vec![0; length.min(CHUNK_BYTES) as usize];
    while done < length {
        let chunk = &mut buffer[..(length - done).min(CHUNK_BYTES) as usize];
        file.read_exact(chunk)?;
        hash.update(chunk);
        done += chunk.len() as u64;
        progress(done);
    }
    Ok(hash.finish())
}
