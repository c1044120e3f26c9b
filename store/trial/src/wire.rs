//! The messages of etcd's peer protocol, and their framing: a length of 8 bytes, big-endian, before each.
//!
//! Guarantees: no input causes a panic, memory grows only with the bytes that have arrived, and a decoded message has passed
//! the checks of [`Message::parse`]. Source: etcd `server/etcdserver/api/rafthttp/msg_codec.go`, `raft/raftpb/raft.proto`.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use fairlead_etcdfile::raftpb::Entry;
use fairlead_store::storage::log::LogId;
use prost::Message as _;
use prost::encoding::{DecodeContext, decode_key, skip_field};

/// The size of one message. etcd sends 1 MiB of entries at a time, or one larger entry.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// The fields of one message. 1 MiB of the smallest entries are fewer.
const FIELDS_MAX: usize = 1 << 18;
/// The size of a heartbeat's context, which the response repeats. etcd's has 8 bytes.
const CONTEXT_BYTES_MAX: usize = 1 << 10;
/// The size of a snapshot's list of members.
const METADATA_BYTES_MAX: usize = 4 << 10;
/// No log gets near this index or term, so adding to one cannot overflow.
const POSITION_MAX: u64 = 1 << 62;
const LENGTH_BYTES: usize = 8;

pub(crate) const APPEND: i32 = 3;
pub(crate) const APPEND_RESPONSE: i32 = 4;
pub(crate) const VOTE: i32 = 5;
pub(crate) const VOTE_RESPONSE: i32 = 6;
pub(crate) const SNAPSHOT: i32 = 7;
pub(crate) const HEARTBEAT: i32 = 8;
pub(crate) const HEARTBEAT_RESPONSE: i32 = 9;
pub(crate) const PRE_VOTE: i32 = 17;
pub(crate) const PRE_VOTE_RESPONSE: i32 = 18;

/// Why a peer's bytes are rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("a message exceeds the limit on {0}")]
    Limit(&'static str),
    #[error("a message is malformed: {0}")]
    Malformed(#[from] prost::DecodeError),
    #[error("a message is invalid: {0}")]
    Invalid(&'static str),
}

/// etcd's `raftpb.Message`. Numbers are always encoded, as etcd up to 3.6 does.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Message {
    #[prost(int32, required, tag = "1")]
    pub(crate) kind: i32,
    #[prost(uint64, required, tag = "2")]
    pub(crate) to: u64,
    #[prost(uint64, required, tag = "3")]
    pub(crate) from: u64,
    #[prost(uint64, required, tag = "4")]
    pub(crate) term: u64,
    #[prost(uint64, required, tag = "5")]
    pub(crate) log_term: u64,
    #[prost(uint64, required, tag = "6")]
    pub(crate) index: u64,
    #[prost(message, repeated, tag = "7")]
    pub(crate) entries: Vec<Entry>,
    #[prost(uint64, required, tag = "8")]
    pub(crate) commit: u64,
    /// An encoded [`Snapshot`].
    #[prost(bytes = "bytes", tag = "9")]
    pub(crate) snapshot: Bytes,
    #[prost(bool, required, tag = "10")]
    pub(crate) reject: bool,
    #[prost(uint64, required, tag = "11")]
    pub(crate) reject_hint: u64,
    #[prost(bytes = "bytes", tag = "12")]
    pub(crate) context: Bytes,
}

#[derive(prost::Message)]
struct EncodedSnapshot {
    #[prost(bytes = "bytes", tag = "1")]
    data: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    metadata: Bytes,
}

#[derive(prost::Message)]
struct Metadata {
    #[prost(message, optional, tag = "1")]
    members: Option<ConfState>,
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(uint64, tag = "3")]
    term: u64,
}

#[derive(prost::Message)]
struct ConfState {
    #[prost(uint64, repeated, tag = "1")]
    voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    learners: Vec<u64>,
}

/// What precedes the database in a snapshot's transfer.
#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) at: LogId,
    pub(crate) voters: Vec<u64>,
    pub(crate) learners: Vec<u64>,
    /// The v2 store, as JSON.
    pub(crate) v2_store: Bytes,
}

impl Snapshot {
    pub(crate) fn parse(bytes: Bytes) -> Result<Snapshot, Error> {
        let EncodedSnapshot { data, metadata } = EncodedSnapshot::decode(bytes)?;
        if metadata.len() > METADATA_BYTES_MAX {
            return Err(Error::Limit("the members of a snapshot"));
        }
        let Metadata { members, index, term } = Metadata::decode(metadata)?;
        if index == 0 || index.max(term) > POSITION_MAX {
            return Err(Error::Invalid("a snapshot's index or term is out of range"));
        }
        let ConfState { voters, learners } = members.unwrap_or_default();
        Ok(Snapshot { at: LogId { term, index }, voters, learners, v2_store: data })
    }

    #[cfg(test)]
    pub(crate) fn encode(at: LogId, voters: &[u64], learners: &[u64]) -> Bytes {
        let members = Some(ConfState { voters: voters.to_vec(), learners: learners.to_vec() });
        let metadata = Metadata { members, index: at.index, term: at.term }.encode_to_vec().into();
        EncodedSnapshot { data: Bytes::new(), metadata }.encode_to_vec().into()
    }
}

impl Message {
    /// Decodes one message. An append's entries follow its index without a gap, and their terms ascend up to the message's.
    pub(crate) fn parse(bytes: Bytes) -> Result<Message, Error> {
        if bytes.len() > MESSAGE_BYTES_MAX {
            return Err(Error::Limit("its size"));
        }
        // An empty entry takes 2 bytes here, and 56 once it is decoded.
        let (mut rest, mut fields) = (&bytes[..], 0);
        while !rest.is_empty() {
            let (tag, wire_type) = decode_key(&mut rest)?;
            skip_field(wire_type, tag, &mut rest, DecodeContext::default())?;
            fields += 1;
            if fields > FIELDS_MAX {
                return Err(Error::Limit("its entries"));
            }
        }
        let message = Message::decode(bytes)?;
        message.check()?;
        Ok(message)
    }

    fn check(&self) -> Result<(), Error> {
        if self.context.len() > CONTEXT_BYTES_MAX {
            return Err(Error::Limit("its context"));
        }
        if [self.term, self.log_term, self.index, self.commit].into_iter().any(|number| number > POSITION_MAX) {
            return Err(Error::Invalid("an index or a term is out of range"));
        }
        if self.kind == SNAPSHOT && Snapshot::parse(self.snapshot.clone())?.at.term > self.term {
            return Err(Error::Invalid("a snapshot is from a later term than its sender"));
        }
        if self.kind == APPEND {
            let mut term = self.log_term;
            for (index, entry) in (self.index + 1..).zip(&self.entries) {
                if entry.index != index || entry.term < term || entry.term > self.term {
                    return Err(Error::Invalid("its entries are out of order"));
                }
                term = entry.term;
            }
        }
        Ok(())
    }

    /// The message that keeps an idle stream open.
    pub(crate) fn link_heartbeat() -> Message {
        Message { kind: HEARTBEAT, ..Message::default() }
    }

    pub(crate) fn frame(&self) -> Bytes {
        let body = self.encode_to_vec();
        let mut frame = Vec::with_capacity(LENGTH_BYTES + body.len());
        frame.put_u64(body.len() as u64);
        frame.extend(body);
        frame.into()
    }
}

/// Splits a stream into messages. Take all of them before the next push; after an error the stream is lost.
#[derive(Debug, Default)]
pub(crate) struct Decoder {
    buffer: BytesMut,
}

impl Decoder {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next message, if all of it has arrived.
    pub(crate) fn take(&mut self) -> Result<Option<Message>, Error> {
        let Some(length) = self.buffer.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let length = usize::try_from(u64::from_be_bytes(*length)).ok().filter(|length| *length <= MESSAGE_BYTES_MAX);
        let length = length.ok_or(Error::Limit("its size"))?;
        if self.buffer.len() < LENGTH_BYTES + length {
            return Ok(None);
        }
        self.buffer.advance(LENGTH_BYTES);
        Message::parse(self.buffer.split_to(length).freeze()).map(Some)
    }

    /// What has arrived after the last message.
    pub(crate) fn rest(self) -> Bytes {
        self.buffer.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(entries: &[(u64, u64)]) -> Message {
        let entries = entries.iter().map(|&(term, index)| Entry { term, index, ..Entry::default() }).collect();
        Message { kind: APPEND, term: 3, log_term: 2, index: 5, entries, ..Message::default() }
    }

    #[test]
    fn decoder_returns_messages_that_arrive_byte_by_byte() {
        let sent = [append(&[(2, 6), (3, 7)]), Message::link_heartbeat()];
        let (mut decoder, mut received) = (Decoder::default(), Vec::new());
        for byte in sent.iter().flat_map(Message::frame) {
            decoder.push(&[byte]);
            received.extend(decoder.take().unwrap());
        }
        assert_eq!(received, sent);
    }

    #[test]
    fn decoder_rejects_a_large_length_before_the_body_arrives() {
        for length in [MESSAGE_BYTES_MAX as u64 + 1, u64::MAX] {
            let mut decoder = Decoder::default();
            decoder.push(&length.to_be_bytes());
            assert!(matches!(decoder.take(), Err(Error::Limit(_))));
        }
    }

    #[test]
    fn parse_rejects_what_exceeds_a_limit_or_breaks_the_order() {
        let snapshot = |term, voters: &[u64]| Message {
            kind: SNAPSHOT,
            snapshot: Snapshot::encode(LogId { term, index: 9 }, voters, &[]),
            ..append(&[])
        };
        Message::parse(snapshot(3, &[1]).encode_to_vec().into()).unwrap();
        for (message, expected) in [
            (append(&[(2, 7)]), "out of order"),
            (append(&[(3, 6), (2, 7)]), "out of order"),
            (append(&[(4, 6)]), "out of order"),
            (append(&vec![(0, 0); FIELDS_MAX]), "limit on its entries"),
            (Message { index: u64::MAX, ..append(&[]) }, "out of range"),
            (Message { context: vec![0; CONTEXT_BYTES_MAX + 1].into(), ..append(&[]) }, "limit on its context"),
            (snapshot(4, &[1]), "later term"),
            (snapshot(3, &[1; METADATA_BYTES_MAX]), "limit on the members"),
        ] {
            let error = Message::parse(message.encode_to_vec().into()).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
