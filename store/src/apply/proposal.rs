//! Everything that an entry can ask for: a [`Command`], or a change of the users or the members.
//!
//! Each is encoded as `kind u8 | length u32 | body`. Kinds up to 10 are [`Command`]'s; 11 is the cluster version record.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;

use super::command::{Command, Error};
use super::outcome::{Applied, Outcome, Refusal};
use crate::member::version;
use crate::{auth, member};

const AUTH: u8 = 12;
const CLUSTER: u8 = 13;

/// One request in a log entry.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Proposal {
    Command(Command),
    Auth(auth::Change),
    Cluster(member::Change),
}

/// The result of applying a [`Proposal`] of the same variant.
#[derive(Debug, PartialEq)]
pub(crate) enum Answer {
    Command(Result<Outcome, Refusal>),
    Auth(auth::Answer),
    Cluster(member::Answer),
}

/// An applied proposal, for the member that proposed it.
#[derive(Debug, PartialEq)]
pub(crate) struct Reply {
    /// The store's revision after it.
    pub(crate) revision: i64,
    /// The entry's index, as openraft counts.
    pub(crate) index: u64,
    pub(crate) answer: Answer,
}

impl Reply {
    /// The reply as that of a [`Command`], if it is one.
    pub(crate) fn into_applied(self) -> Option<Applied> {
        let Answer::Command(outcome) = self.answer else { return None };
        Some(Applied { revision: self.revision, index: self.index, outcome })
    }
}

impl Proposal {
    /// The cluster version from which it may be in the log.
    pub(crate) fn version_needed(&self) -> u32 {
        match self {
            Proposal::Command(_) => version::FIRST,
            Proposal::Auth(_) | Proposal::Cluster(_) => version::OPERATIONS,
        }
    }

    /// Bytes of its body, without kind and length.
    pub(crate) fn body_len(&self) -> usize {
        match self {
            Proposal::Command(command) => command.body_len(),
            Proposal::Auth(change) => change.encoded_len(),
            Proposal::Cluster(change) => change.encoded_len(),
        }
    }

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        match self {
            Proposal::Command(command) => command.encode(out),
            Proposal::Auth(change) => encode_message(AUTH, change, out),
            Proposal::Cluster(change) => encode_message(CLUSTER, change, out),
        }
    }

    /// Reads one proposal from the front of `buf`.
    pub(crate) fn decode(buf: &mut Bytes) -> Result<Proposal, Error> {
        match buf.first() {
            Some(&AUTH) => decode_message(buf).map(Proposal::Auth),
            Some(&CLUSTER) => decode_message(buf).map(Proposal::Cluster),
            _ => Command::decode(buf).map(Proposal::Command),
        }
    }
}

fn encode_message(kind: u8, message: &impl Message, out: &mut BytesMut) {
    out.put_u8(kind);
    out.put_u32(u32::try_from(message.encoded_len()).expect("requests are bounded far below 4 GiB"));
    message.encode_raw(out);
}

fn decode_message<M: Message + Default>(buf: &mut Bytes) -> Result<M, Error> {
    if buf.remaining() < 5 {
        return Err(Error::Truncated);
    }
    let (kind, length) = (buf.get_u8(), buf.get_u32() as usize);
    if buf.remaining() < length {
        return Err(Error::Truncated);
    }
    M::decode(buf.split_to(length)).map_err(|_| Error::Body(kind))
}
