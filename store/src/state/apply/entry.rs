//! Whole entries: the check before one gets into the log, and the record that sets the cluster version.
//!
//! ```text
//! header | count × command | optional: 11 u8 | 4 u32 | cluster version u32
//! ```
//! The record is not counted as a command. A member of version 1 reads only the counted commands, so it skips the record.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::batches::Tracked;
use super::proposal::Proposal;
use crate::state::command::{self, BatchId, decode_header, encode_header};
use crate::state::member::version;

/// The kind and the length of the record.
const VERSION_RECORD: [u8; 5] = [11, 0, 0, 0, 4];

/// Why an entry must not get into the log.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Invalid {
    #[error(transparent)]
    Malformed(#[from] command::Error),
    #[error("log entry needs cluster version {needed}, the cluster has {cluster}")]
    NeedsVersion { needed: u32, cluster: u32 },
    #[error("log entry has {0} bytes, more than members accept from each other")]
    TooLarge(usize),
}

/// Checks that an entry has at most `bytes_max` bytes and that every member of a cluster of this version can apply it.
pub(crate) fn validate(mut entry: Bytes, cluster: u32, bytes_max: usize) -> Result<(), Invalid> {
    if entry.len() > bytes_max {
        return Err(Invalid::TooLarge(entry.len()));
    }
    let (_, count) = decode_header(&mut entry)?;
    let mut needed = version::FIRST;
    for _ in 0..count {
        needed = needed.max(Proposal::decode(&mut entry)?.version_needed());
    }
    if Tracked::take(&mut entry).is_some() {
        needed = needed.max(version::TRACKED_BATCHES);
    }
    if let Some(raised) = cluster_version(entry)? {
        needed = needed.max(version::VERSION_RECORD).max(raised);
    }
    if needed > cluster { Err(Invalid::NeedsVersion { needed, cluster }) } else { Ok(()) }
}

/// An entry without commands that sets the cluster version.
pub(crate) fn with_cluster_version(id: BatchId, version: u32) -> Bytes {
    let mut entry = BytesMut::new();
    encode_header(id, 0, &mut entry);
    entry.put_slice(&VERSION_RECORD);
    entry.put_u32(version);
    entry.freeze()
}

/// The cluster version in what follows an entry's commands, if anything does.
pub(crate) fn cluster_version(mut rest: Bytes) -> Result<Option<u32>, command::Error> {
    let Some(&kind) = rest.first() else { return Ok(None) };
    if !rest.starts_with(&VERSION_RECORD) || rest.len() != VERSION_RECORD.len() + 4 {
        return Err(command::Error::Body(kind));
    }
    rest.advance(VERSION_RECORD.len());
    Ok(Some(rest.get_u32()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: BatchId = BatchId { member: 1, boot: 2, batch: 3 };

    fn entry(count: u32, commands: &[u8]) -> Bytes {
        let mut entry = BytesMut::new();
        encode_header(ID, count, &mut entry);
        entry.put_slice(commands);
        entry.freeze()
    }

    #[test]
    fn validate_rejects_what_cannot_be_applied() {
        use command::Error::{Body, Kind, Truncated, Version};
        let check = |entry| validate(entry, version::CURRENT, 100);
        assert_eq!(check(entry(1, &[1, 0, 0, 0, 0])), Ok(()));
        for (entry, error) in [
            (entry(2, &[1, 0, 0, 0, 0, 99, 0, 0, 0, 0]), Kind(99)),
            (entry(2, &[1, 0, 0, 0, 0]), Truncated),
            (entry(1, &[3, 0, 0, 0, 1, 0xff]), Body(3)),
            (entry(0, &[1, 0, 0, 0, 0]), Body(1)),
            (Bytes::new(), Truncated),
            // The log would read these as a blank and as a membership.
            (Bytes::from(vec![0; 40]), Version(0)),
            (Bytes::from(vec![254; 40]), Version(254)),
        ] {
            assert_eq!(check(entry), Err(Invalid::Malformed(error)));
        }
        assert_eq!(check(Bytes::from(vec![1; 101])), Err(Invalid::TooLarge(101)));
    }

    #[test]
    fn validate_holds_an_entry_to_the_cluster_version() {
        let check = |raised, cluster| validate(with_cluster_version(ID, raised), cluster, 100);
        assert_eq!(check(2, 1), Err(Invalid::NeedsVersion { needed: 2, cluster: 1 }));
        assert_eq!(check(3, 2), Err(Invalid::NeedsVersion { needed: 3, cluster: 2 }));
        assert_eq!(check(2, 2), Ok(()));
        let tracked = |cluster| validate(Tracked { id: ID, since: 1 }.without_commands(), cluster, 100);
        assert_eq!([6, 7].map(tracked), [Err(Invalid::NeedsVersion { needed: 7, cluster: 6 }), Ok(())]);
    }

    #[test]
    fn a_tracked_batch_needs_the_version_of_its_newest_proposal() {
        let mut commands = BytesMut::new();
        Proposal::Fence(crate::state::fence::Fence::default()).encode(&mut commands);
        commands.put_slice(&Tracked { id: ID, since: 1 }.without_commands()[command::HEADER_BYTES..]);
        let check = |cluster| validate(entry(1, &commands), cluster, 100);
        assert_eq!([7, 8].map(check), [Err(Invalid::NeedsVersion { needed: 8, cluster: 7 }), Ok(())]);
    }
}
