//! Everything that an entry can ask for: a [`Command`], or a change of the users or the members.
//!
//! Each is encoded as `kind u8 | length u32 | body`. Kinds up to 10 are [`Command`]'s; 11 is the cluster version record.
//! The body of kind 14 is `auth revision u64 | name length u32 | user name | command`.
//! That of kind 15 is a request ID, then a Txn as kind 3 or 14.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;

use super::requests::{RequestId, Skipped};
use crate::base::flow;
use crate::state::auth::Identity;
use crate::state::command::{Command, Error, Outcome, Refusal, txn};
use crate::state::fence::Fence;
use crate::state::jump::Jump;
use crate::state::member::version;
use crate::state::{auth, member};

const AUTH: u8 = 12;
const CLUSTER: u8 = 13;
const STAMPED: u8 = 14;
const ONCE: u8 = 15;
/// An auth change with a grant by etcd's rule. Under [`AUTH`], an older release would skip it and diverge; at this kind it exits.
const ETCD_GRANT: u8 = 18;
const FENCE: u8 = 19;
const JUMP: u8 = 20;

/// One request in a log entry.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Proposal {
    /// A command of the store itself, or of a client while auth is off.
    Command(Command),
    /// A command of an authenticated user.
    Stamped(Identity, Command),
    /// A Txn that its client may send again, with its user while auth is on.
    Once(RequestId, Option<Identity>, Command),
    Auth(auth::Change),
    Cluster(member::Change),
    /// Sets or cancels the fence. Its answer is [`Answer::Cluster`].
    Fence(Fence),
    /// Raises the revision. Its answer is [`Answer::Cluster`].
    Jump(Jump),
}

/// The result of applying a [`Proposal`] of the same variant.
#[derive(Debug, PartialEq)]
pub(crate) enum Answer {
    Command(Result<Outcome, Refusal>),
    /// A command that its user may not run.
    Denied(auth::Error),
    /// A Txn that had no effect because of its request ID.
    Skipped(Skipped),
    Auth(auth::Answer),
    Cluster(member::Answer),
    /// Any proposal that had no effect because the fence is set.
    Fenced,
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
    /// The result of a [`Command`], if this is the reply to one.
    pub(crate) fn into_outcome(self) -> Option<Result<Outcome, Refusal>> {
        let Answer::Command(outcome) = self.answer else { return None };
        Some(outcome)
    }
}

impl Proposal {
    /// The prefix under which it takes its turn.
    pub(crate) fn prefix(&self) -> Bytes {
        match self {
            Proposal::Command(command) | Proposal::Stamped(_, command) | Proposal::Once(_, _, command) => {
                command.prefix()
            }
            Proposal::Auth(_) | Proposal::Cluster(_) | Proposal::Fence(_) | Proposal::Jump(_) => flow::ADMIN,
        }
    }

    /// A command with the user and auth revision of an entry in etcd's log, where revision 0 stands for no user.
    pub(crate) fn on_behalf(user: String, revision: u64, command: Command) -> Proposal {
        match revision {
            0 => Proposal::Command(command),
            _ => Proposal::Stamped(Identity { name: user.into(), revision }, command),
        }
    }

    /// The cluster version from which it may be in the log.
    pub(crate) fn version_needed(&self) -> u32 {
        match self {
            Proposal::Command(Command::Txn(txn)) if txn::is_deep(txn) => version::OPERATIONS,
            Proposal::Command(_) => version::FIRST,
            Proposal::Auth(change) if change.is_etcd_grant() => version::ETCD_GRANT,
            Proposal::Stamped(..) | Proposal::Auth(_) => version::OPERATIONS,
            Proposal::Cluster(change) => change.version_needed(),
            Proposal::Once(..) => version::REQUEST_IDS,
            Proposal::Fence(_) => version::FENCE,
            Proposal::Jump(_) => version::JUMPS,
        }
    }

    /// Bytes of its body, without kind and length.
    pub(crate) fn body_len(&self) -> usize {
        match self {
            Proposal::Command(command) => command.body_len(),
            Proposal::Stamped(identity, command) => stamped_len(identity, command),
            Proposal::Once(_, None, command) => RequestId::BYTES + 5 + command.body_len(),
            Proposal::Once(_, Some(identity), command) => RequestId::BYTES + 5 + stamped_len(identity, command),
            Proposal::Auth(change) => change.encoded_len(),
            Proposal::Cluster(change) => change.encoded_len(),
            Proposal::Fence(fence) => fence.encoded_len(),
            Proposal::Jump(jump) => jump.encoded_len(),
        }
    }

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        match self {
            Proposal::Command(command) => command.encode(out),
            Proposal::Stamped(identity, command) => encode_stamped(identity, command, out),
            Proposal::Once(id, identity, command) => {
                out.put_u8(ONCE);
                put_length(self.body_len(), out);
                id.encode(out);
                match identity {
                    Some(identity) => encode_stamped(identity, command, out),
                    None => command.encode(out),
                }
            }
            Proposal::Auth(change) if change.is_etcd_grant() => encode_message(ETCD_GRANT, change, out),
            Proposal::Auth(change) => encode_message(AUTH, change, out),
            Proposal::Cluster(change) => encode_message(CLUSTER, change, out),
            Proposal::Fence(fence) => encode_message(FENCE, fence, out),
            Proposal::Jump(jump) => encode_message(JUMP, jump, out),
        }
    }

    /// Reads one proposal from the front of `buf`.
    pub(crate) fn decode(buf: &mut Bytes) -> Result<Proposal, Error> {
        match buf.first() {
            Some(&(AUTH | ETCD_GRANT)) => decode_message(buf).map(Proposal::Auth),
            Some(&CLUSTER) => decode_message(buf).map(Proposal::Cluster),
            Some(&FENCE) => decode_message(buf).map(Proposal::Fence),
            Some(&JUMP) => decode_message(buf).map(Proposal::Jump),
            Some(&STAMPED) => decode_stamped(split_body(buf)?.1).ok_or(Error::Body(STAMPED)),
            Some(&ONCE) => decode_once(split_body(buf)?.1).ok_or(Error::Body(ONCE)),
            _ => Command::decode(buf).map(Proposal::Command),
        }
    }
}

/// Whether one of the first `count` of `commands` is a jump. It decodes none.
pub(crate) fn has_jump(mut commands: Bytes, count: u32) -> bool {
    (0..count).map_while(|_| split_body(&mut commands).ok()).any(|(kind, _)| kind == JUMP)
}

fn encode_message(kind: u8, message: &impl Message, out: &mut BytesMut) {
    out.put_u8(kind);
    put_length(message.encoded_len(), out);
    message.encode_raw(out);
}

fn put_length(length: usize, out: &mut BytesMut) {
    out.put_u32(u32::try_from(length).expect("requests are bounded far below 4 GiB"));
}

fn stamped_len(identity: &Identity, command: &Command) -> usize {
    12 + identity.name.len() + 5 + command.body_len()
}

fn encode_stamped(identity: &Identity, command: &Command, out: &mut BytesMut) {
    out.put_u8(STAMPED);
    put_length(stamped_len(identity, command), out);
    out.put_u64(identity.revision);
    put_length(identity.name.len(), out);
    out.put_slice(&identity.name);
    command.encode(out);
}

fn decode_once(mut body: Bytes) -> Option<Proposal> {
    // The kind is checked first, so that nesting cannot exhaust the stack.
    let id = RequestId::decode(&mut body).filter(|_| body.first() != Some(&ONCE))?;
    let (identity, command) = match Proposal::decode(&mut body).ok()? {
        Proposal::Command(command) => (None, command),
        Proposal::Stamped(identity, command) => (Some(identity), command),
        _ => return None,
    };
    (body.is_empty() && matches!(command, Command::Txn(_))).then_some(Proposal::Once(id, identity, command))
}

fn decode_stamped(mut body: Bytes) -> Option<Proposal> {
    let revision = body.try_get_u64().ok()?;
    let length = body.try_get_u32().ok()? as usize;
    let name = (length <= body.len()).then(|| body.split_to(length))?;
    let command = Command::decode(&mut body).ok()?;
    body.is_empty().then_some(Proposal::Stamped(Identity { name, revision }, command))
}

fn decode_message<M: Message + Default>(buf: &mut Bytes) -> Result<M, Error> {
    let (kind, body) = split_body(buf)?;
    M::decode(body).map_err(|_| Error::Body(kind))
}

/// Takes kind, length and body from the front of `buf`.
fn split_body(buf: &mut Bytes) -> Result<(u8, Bytes), Error> {
    if buf.remaining() < 5 {
        return Err(Error::Truncated);
    }
    let kind = buf.get_u8();
    let length = buf.get_u32() as usize;
    if buf.remaining() < length {
        return Err(Error::Truncated);
    }
    Ok((kind, buf.split_to(length)))
}
