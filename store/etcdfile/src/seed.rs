//! The WAL and the `.snap` file of a member whose whole state is in its database, as after a snapshot from its leader.
//!
//! Every field is written, also if it is zero: etcd 3.7 rejects a snapshot record without an index or a term.

use prost::Message;

use crate::wal::{Owner, Position};

const METADATA_RECORD: i64 = 1;
const STATE_RECORD: i64 = 3;
const CRC_RECORD: i64 = 4;
const SNAPSHOT_RECORD: i64 = 5;

/// The name of a WAL's first file.
pub const WAL_NAME: &str = "0000000000000000-0000000000000000.wal";

/// The Raft snapshot that a member starts from.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Seed {
    at: Position,
    members: ConfState,
}

#[derive(Clone, Message)]
struct ConfState {
    #[prost(uint64, repeated, packed = "false", tag = "1")]
    voters: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "2")]
    learners: Vec<u64>,
    #[prost(bool, required, tag = "5")]
    auto_leave: bool,
}

#[derive(Message)]
struct Record {
    #[prost(int64, required, tag = "1")]
    kind: i64,
    #[prost(uint32, required, tag = "2")]
    crc: u32,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

#[derive(Message)]
struct SnapshotRecord {
    #[prost(uint64, required, tag = "1")]
    index: u64,
    #[prost(uint64, required, tag = "2")]
    term: u64,
    #[prost(message, optional, tag = "3")]
    members: Option<ConfState>,
}

#[derive(Message)]
struct HardState {
    #[prost(uint64, required, tag = "1")]
    term: u64,
    #[prost(uint64, required, tag = "2")]
    vote: u64,
    #[prost(uint64, required, tag = "3")]
    commit: u64,
}

#[derive(Message)]
struct Metadata {
    #[prost(message, optional, tag = "1")]
    members: Option<ConfState>,
    #[prost(uint64, required, tag = "2")]
    index: u64,
    #[prost(uint64, required, tag = "3")]
    term: u64,
}

#[derive(Message)]
struct Snapshot {
    #[prost(bytes = "vec", tag = "1")]
    v2_store: Vec<u8>,
    #[prost(message, optional, tag = "2")]
    metadata: Option<Metadata>,
}

#[derive(Message)]
struct Envelope {
    #[prost(uint32, required, tag = "1")]
    crc: u32,
    #[prost(bytes = "vec", tag = "2")]
    snapshot: Vec<u8>,
}

impl Seed {
    /// A snapshot at `at` of a cluster with these member ids.
    #[must_use]
    pub fn new(at: Position, voters: Vec<u64>, learners: Vec<u64>) -> Seed {
        Seed { at, members: ConfState { voters, learners, auto_leave: false } }
    }

    /// The contents of the file [`WAL_NAME`]: no entry, no vote, and this snapshot.
    #[must_use]
    pub fn wal(&self, owner: Owner) -> Vec<u8> {
        let Position { index, term } = self.at;
        let records = [
            (CRC_RECORD, Vec::new()),
            (METADATA_RECORD, owner.encode_to_vec()),
            (SNAPSHOT_RECORD, SnapshotRecord { index: 0, term: 0, members: None }.encode_to_vec()),
            (SNAPSHOT_RECORD, SnapshotRecord { index, term, members: Some(self.members.clone()) }.encode_to_vec()),
            (STATE_RECORD, HardState { term, vote: 0, commit: index }.encode_to_vec()),
        ];
        let (mut file, mut crc) = (Vec::new(), 0);
        for (kind, data) in records {
            crc = crc32c::crc32c_append(crc, &data);
            let record = Record { kind, crc, data }.encode_to_vec();
            let padding = record.len().next_multiple_of(8) - record.len();
            let flags = if padding == 0 { 0 } else { (0x80 | padding as u64) << 56 };
            file.extend((record.len() as u64 | flags).to_le_bytes());
            file.extend(record);
            file.resize(file.len() + padding, 0);
        }
        file
    }

    /// The contents of the file [`crate::snap::file_name`]. etcd up to 3.6 reads its members from `v2_store`.
    #[must_use]
    pub fn snap(&self, v2_store: Vec<u8>) -> Vec<u8> {
        let metadata = Some(Metadata { members: Some(self.members.clone()), index: self.at.index, term: self.at.term });
        let snapshot = Snapshot { v2_store, metadata }.encode_to_vec();
        Envelope { crc: crc32c::crc32c(&snapshot), snapshot }.encode_to_vec()
    }
}
