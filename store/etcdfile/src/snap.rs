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

/// The v2 store, as JSON, in the contents of a `.snap` file.
///
/// # Errors
/// [`Error::Foreign`], [`Error::Checksum`].
pub fn v2_store(contents: Bytes) -> Result<Bytes, Error> {
    let foreign = |reason| Error::Foreign { expected: "a Raft snapshot of etcd", reason };
    let envelope = Envelope::decode(contents).map_err(|_| foreign("it does not decode"))?;
    if envelope.snapshot.is_empty() {
        return Err(foreign("it is empty"));
    }
    if crc32c::crc32c(&envelope.snapshot) != envelope.crc {
        return Err(Error::Checksum("CRC"));
    }
    Ok(Snapshot::decode(envelope.snapshot).map_err(|_| foreign("its contents do not decode"))?.data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn v2_store_is_returned_only_from_an_intact_file() {
        let snapshot = Bytes::from(Snapshot { data: "{}".into() }.encode_to_vec());
        let file = Envelope { crc: crc32c::crc32c(&snapshot), snapshot }.encode_to_vec();
        assert_eq!(v2_store(file.clone().into()).unwrap(), "{}");
        for at in 0..file.len() {
            let mut flipped = file.clone();
            flipped[at] ^= 1;
            assert!(v2_store(flipped.into()).is_err() && v2_store(file[..at].to_vec().into()).is_err(), "{at}");
        }
    }
}
