//! Reads the fields of Raft's records, whose layouts `raft::wire` gives.

use bytes::{Buf, Bytes};

/// Bytes that are no record of this form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    /// Ends too early, or a length runs past the end.
    #[error("raft record is truncated")]
    Truncated,
    /// A tag that this binary does not know.
    #[error("raft record has unknown tag {0}")]
    Tag(u8),
    /// A membership that openraft refuses.
    #[error("raft membership is invalid: {0}")]
    Membership(String),
    /// A URL that is no UTF-8.
    #[error("raft membership has a URL that is not valid UTF-8")]
    Text,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

pub(crate) fn need(buf: &Bytes, bytes: usize) -> Result<()> {
    if buf.remaining() < bytes { Err(Error::Truncated) } else { Ok(()) }
}

pub(crate) fn get_u8(buf: &mut Bytes) -> Result<u8> {
    need(buf, 1)?;
    Ok(buf.get_u8())
}

pub(crate) fn get_u32(buf: &mut Bytes) -> Result<u32> {
    need(buf, 4)?;
    Ok(buf.get_u32())
}

pub(crate) fn get_u64(buf: &mut Bytes) -> Result<u64> {
    need(buf, 8)?;
    Ok(buf.get_u64())
}

pub(crate) fn get_bytes(buf: &mut Bytes) -> Result<Bytes> {
    let length = get_u32(buf)? as usize;
    need(buf, length)?;
    Ok(buf.split_to(length))
}

/// The term and index of a log id.
pub(crate) fn get_term_and_index(buf: &mut Bytes) -> Result<Option<(u64, u64)>> {
    match get_u8(buf)? {
        0 => Ok(None),
        1 => Ok(Some((get_u64(buf)?, get_u64(buf)?))),
        tag => Err(Error::Tag(tag)),
    }
}
