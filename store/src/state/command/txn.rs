//! Encoding and decoding of nested Txns.
//!
//! prost rejects messages nested more than 100 deep, which is 50 Txns, and measures a nested message once for every level
//! above it. This module handles the nesting, in linear time, and leaves all other fields to prost.

use bytes::{Buf, BufMut, Bytes};
use fairlead_proto::served::etcdserverpb as pb;
use pb::request_op::Request;
use pb::response_op::Response;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, message};
use prost::{Message, length_delimiter_len};

/// Levels of Txns below the outermost one. Each level uses one of `--max-txn-ops`, so this matters only where that flag is
/// higher. It bounds the stack of everything that walks a Txn recursively.
pub(crate) const DEPTH_MAX: usize = 512;

/// Levels of messages that members before cluster version 3 decode.
const PROST_DEPTH_MAX: usize = 100;

/// The field of `RequestOp` and of `ResponseOp` that holds a Txn.
const NESTED: u32 = 4;

/// Why bytes are not a Txn.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Malformed(#[from] prost::DecodeError),
    #[error("failed to decode Protobuf message: buffer underflow")]
    Truncated,
    #[error("transactions are nested more than {DEPTH_MAX} levels deep")]
    TooDeep,
}

/// Decodes a Txn whose keys and values are slices of `bytes`.
pub(crate) fn decode(mut bytes: Bytes) -> Result<pb::TxnRequest, Error> {
    /// An operation that waits for its nested Txn, and the Txn that it belongs to.
    struct Suspended {
        txn: pb::TxnRequest,
        rest: Bytes,
        branch: u32,
        op_rest: Bytes,
    }
    let (mut txn, mut outer) = (pb::TxnRequest::default(), Vec::<Suspended>::new());
    loop {
        let (branch, mut op, mut op_rest) = if bytes.has_remaining() {
            match decode_key(&mut bytes)? {
                (branch @ (2 | 3), WireType::LengthDelimited) => (branch, pb::RequestOp::default(), field(&mut bytes)?),
                (tag, wire) => {
                    txn.merge_field(tag, wire, &mut bytes, DecodeContext::default())?;
                    continue;
                }
            }
        } else {
            let Some(parent) = outer.pop() else { return Ok(txn) };
            bytes = parent.rest;
            let request = Some(Request::RequestTxn(std::mem::replace(&mut txn, parent.txn)));
            (parent.branch, pb::RequestOp { request }, parent.op_rest)
        };
        match decode_until_nested(&mut op, &mut op_rest)? {
            Some(_) if outer.len() == DEPTH_MAX => return Err(Error::TooDeep),
            Some(nested) => {
                let rest = std::mem::replace(&mut bytes, nested);
                outer.push(Suspended { txn: std::mem::take(&mut txn), rest, branch, op_rest });
            }
            None if branch == 2 => txn.success.push(op),
            None => txn.failure.push(op),
        }
    }
}

/// Decodes the fields of an operation up to a nested Txn, and returns that Txn's bytes.
fn decode_until_nested(op: &mut pb::RequestOp, bytes: &mut Bytes) -> Result<Option<Bytes>, Error> {
    while bytes.has_remaining() {
        match decode_key(bytes)? {
            (NESTED, WireType::LengthDelimited) => return field(bytes).map(Some),
            (tag, wire) => op.merge_field(tag, wire, bytes, DecodeContext::default())?,
        }
    }
    Ok(None)
}

fn field(bytes: &mut Bytes) -> Result<Bytes, Error> {
    let length = usize::try_from(decode_varint(bytes)?).ok().filter(|length| *length <= bytes.len());
    Ok(bytes.split_to(length.ok_or(Error::Truncated)?))
}

/// Whether members before cluster version 3 would fail to decode `txn`.
pub(crate) fn is_deep(txn: &pb::TxnRequest) -> bool {
    message_depth(txn) > PROST_DEPTH_MAX
}

fn message_depth(txn: &pb::TxnRequest) -> usize {
    let operations = txn.success.iter().chain(&txn.failure).map(|op| match &op.request {
        Some(Request::RequestTxn(nested)) => 2 + message_depth(nested),
        Some(_) => 2,
        None => 1,
    });
    operations.max().unwrap_or(usize::from(!txn.compare.is_empty()))
}

/// A Txn's request or response: some fields of its own, then operations that may hold another one.
pub(crate) trait Nesting: Message + Sized {
    type Operation: Message;

    fn own_len(&self) -> usize;
    fn encode_own(&self, out: &mut impl BufMut);
    /// Each with its field number.
    fn operations(&self) -> impl Iterator<Item = (u32, &Self::Operation)>;
    fn nested(operation: &Self::Operation) -> Option<&Self>;
}

impl Nesting for pb::TxnRequest {
    type Operation = pb::RequestOp;

    fn own_len(&self) -> usize {
        message::encoded_len_repeated(1, &self.compare)
    }

    fn encode_own(&self, out: &mut impl BufMut) {
        message::encode_repeated(1, &self.compare, out);
    }

    fn operations(&self) -> impl Iterator<Item = (u32, &pb::RequestOp)> {
        self.success.iter().map(|op| (2, op)).chain(self.failure.iter().map(|op| (3, op)))
    }

    fn nested(operation: &pb::RequestOp) -> Option<&Self> {
        if let Some(Request::RequestTxn(nested)) = &operation.request { Some(nested) } else { None }
    }
}

impl Nesting for pb::TxnResponse {
    type Operation = pb::ResponseOp;

    fn own_len(&self) -> usize {
        without_operations(self).encoded_len()
    }

    fn encode_own(&self, out: &mut impl BufMut) {
        without_operations(self).encode_raw(out);
    }

    fn operations(&self) -> impl Iterator<Item = (u32, &pb::ResponseOp)> {
        self.responses.iter().map(|op| (3, op))
    }

    fn nested(operation: &pb::ResponseOp) -> Option<&Self> {
        if let Some(Response::ResponseTxn(nested)) = &operation.response { Some(nested) } else { None }
    }
}

fn without_operations(response: &pb::TxnResponse) -> pb::TxnResponse {
    pb::TxnResponse { header: response.header, succeeded: response.succeeded, responses: Vec::new() }
}

/// Appends the same bytes as prost does.
pub(crate) fn encode<T: Nesting>(txn: &T, out: &mut impl BufMut) {
    if txn.operations().all(|(_, op)| T::nested(op).is_none()) {
        return txn.encode_raw(out);
    }
    let mut lengths = Vec::new();
    measure(txn, &mut lengths);
    write(txn, &mut lengths.into_iter(), out);
}

/// Bytes of a length-delimited field with a one-byte key.
fn framed(length: usize) -> usize {
    1 + length_delimiter_len(length) + length
}

/// Returns the length of `txn`, and records those of the Txns in it in the order in which they are written.
fn measure<T: Nesting>(txn: &T, lengths: &mut Vec<usize>) -> usize {
    let mut total = txn.own_len();
    for (_, op) in txn.operations() {
        total += framed(match T::nested(op) {
            None => op.encoded_len(),
            Some(nested) => {
                let slot = lengths.len();
                lengths.push(0);
                lengths[slot] = measure(nested, lengths);
                framed(lengths[slot])
            }
        });
    }
    total
}

fn write<T: Nesting>(txn: &T, lengths: &mut std::vec::IntoIter<usize>, out: &mut impl BufMut) {
    txn.encode_own(out);
    for (tag, op) in txn.operations() {
        let Some(nested) = T::nested(op) else {
            message::encode(tag, op, out);
            continue;
        };
        let length = lengths.next().expect("each nested Txn was measured");
        for (tag, length) in [(tag, framed(length)), (NESTED, length)] {
            encode_key(tag, WireType::LengthDelimited, out);
            encode_varint(length as u64, out);
        }
        write(nested, lengths, out);
    }
}

#[cfg(test)]
#[path = "txn_test.rs"]
mod tests;
