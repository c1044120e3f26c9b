//! The record that a leader with an archive adds to each entry. Apply ignores it.
//!
//! ```text
//! 16 u8 | 24 u32 | time u64 | archived u64 | revision i64        big-endian; last in the entry, and not counted as a command
//! ```

use bytes::{Buf as _, Bytes};

use crate::base::time::Time;
use crate::state::command::decode_header;

/// The kind and the length of the record.
const HEAD: [u8; 5] = [16, 0, 0, 0, 24];
const BYTES: usize = HEAD.len() + 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    /// When the leader appended the entry.
    pub(crate) time: Time,
    /// The end of the newest segment that the leader knew of, or 0.
    pub(crate) archived: u64,
    /// A revision that the leader had applied shortly before.
    pub(crate) revision: i64,
}

impl Stamp {
    pub(crate) fn add_to(self, entry: &[u8]) -> Bytes {
        [entry, &HEAD, &self.time.0.to_be_bytes(), &self.archived.to_be_bytes(), &self.revision.to_be_bytes()]
            .concat()
            .into()
    }

    /// The stamp of a whole entry.
    pub(crate) fn of(entry: &Bytes) -> Option<Stamp> {
        let mut rest = entry.clone();
        let (_, count) = decode_header(&mut rest).ok()?;
        rest.advance(commands_length(&rest, count)?);
        Stamp::take(&mut rest)
    }

    /// Removes the stamp from what follows an entry's commands.
    pub(super) fn take(rest: &mut Bytes) -> Option<Stamp> {
        let at = rest.len().checked_sub(BYTES)?;
        let mut fields = rest[at..].strip_prefix(&HEAD)?;
        let stamp = Stamp { time: Time(fields.get_u64()), archived: fields.get_u64(), revision: fields.get_i64() };
        rest.truncate(at);
        Some(stamp)
    }
}

/// The bytes of the first `count` commands.
pub(crate) fn commands_length(commands: &[u8], count: u32) -> Option<usize> {
    let skip = |at: usize, _| Some(at + 5 + commands.get(at + 1..)?.try_get_u32().ok()? as usize);
    (0..count).try_fold(0, skip).filter(|length| *length <= commands.len())
}
