//! The files in `member/snap`: `TERM-INDEX.snap` holds the v2 store at a Raft snapshot, and `INDEX.snap.db` is a database that
//! the leader has sent and that has not replaced `db` yet.

use bytes::Bytes;
use prost::Message;

use crate::Error;
use crate::wal::Position;

#[derive(Message)]
struct Envelope {
    #[prost(uint32, tag = "1")]
    crc: u32,
    #[prost(bytes = "bytes", tag = "2")]
    snapshot: Bytes,
}

#[derive(Message)]
struct Snapshot {
    #[prost(bytes = "bytes", tag = "1")]
    data: Bytes,
    #[prost(message, optional, tag = "2")]
    metadata: Option<Metadata>,
}

#[derive(Message)]
struct Metadata {
    #[prost(message, optional, tag = "1")]
    conf_state: Option<ConfState>,
}

#[derive(Message)]
struct ConfState {
    #[prost(uint64, repeated, tag = "2")]
    learners: Vec<u64>,
}

/// What a `.snap` file holds.
#[derive(Debug, PartialEq, Eq)]
pub struct Contents {
    /// The v2 store, as JSON.
    pub v2_store: Bytes,
    /// The members that Raft treats as learners.
    pub learners: Vec<u64>,
}

/// The name of the `.snap` file of the snapshot at `at`.
#[must_use]
pub fn file_name(at: Position) -> String {
    format!("{:016x}-{:016x}.snap", at.term, at.index)
}

/// The name of the database that came with the snapshot at `index`.
#[must_use]
pub fn database_name(index: u64) -> String {
    format!("{index:016x}.snap.db")
}

/// Decodes a `.snap` file.
///
/// # Errors
/// [`Error::Foreign`], [`Error::Checksum`].
pub fn decode(file: Bytes) -> Result<Contents, Error> {
    let foreign = |reason| Error::Foreign { expected: "a Raft snapshot of etcd", reason };
    let envelope = Envelope::decode(file).map_err(|_| foreign("it does not decode"))?;
    if envelope.snapshot.is_empty() {
        return Err(foreign("it is empty"));
    }
    if crc32c::crc32c(&envelope.snapshot) != envelope.crc {
        return Err(Error::Checksum("CRC"));
    }
    let snapshot = Snapshot::decode(envelope.snapshot).map_err(|_| foreign("its contents do not decode"))?;
    let learners = snapshot.metadata.and_then(|metadata| metadata.conf_state).unwrap_or_default().learners;
    Ok(Contents { v2_store: snapshot.data, learners })
}

/// A `.snap` file with a valid checksum.
#[cfg(any(test, fuzzing))]
pub(crate) fn with_checksum(snapshot: Bytes) -> Vec<u8> {
    Envelope { crc: crc32c::crc32c(&snapshot), snapshot }.encode_to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contents_are_returned_only_from_an_intact_file() {
        let metadata = Some(Metadata { conf_state: Some(ConfState { learners: vec![7] }) });
        let snapshot = Bytes::from(Snapshot { data: "{}".into(), metadata }.encode_to_vec());
        let file = with_checksum(snapshot);
        assert_eq!(decode(file.clone().into()).unwrap(), Contents { v2_store: "{}".into(), learners: vec![7] });
        for at in 0..file.len() {
            let mut flipped = file.clone();
            flipped[at] ^= 1;
            assert!(decode(flipped.into()).is_err() && decode(file[..at].to_vec().into()).is_err(), "{at}");
        }
    }
}
