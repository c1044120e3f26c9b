//! Request IDs: the replicated table that lets a client send a Txn again without its being applied twice.
//!
//! A client draws random slots, and sends one request at a time in each, with rising sequence numbers. The table has the last
//! request of each slot. An ID also has a log index that precedes all its attempts, so a request that may have been in an evicted
//! slot is recognized and has no effect. Source: RFC 8881, section 2.10.6; Ongaro's dissertation, section 6.3.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use fairlead_proto::served::etcdserverpb as pb;
use pb::request_op::Request;
use pb::response_op::Response;
use prost::Message;
use sha2::{Digest, Sha256};

use crate::base::planted::{self, Bug};
use crate::state::auth::Identity;
use crate::state::command::{Command, Outcome, Refusal};
use crate::storage::engine::{self, Batch, Direction, Family, Snapshot};

/// Slots in the table. One more evicts the quarter that has been idle longest. Changing it needs a new cluster version.
const SLOTS_MAX: usize = 16_384;
/// A larger response of a branch that writes is not kept.
const RESPONSE_BYTES_MAX: usize = 256;

/// Key of the epoch, u64: a random number that tells this cluster's table from that of any other, or of one before a restore.
pub(crate) const EPOCH: &[u8] = b"request-epoch";
/// Front of the table's keys. A slot follows.
pub(crate) const TABLE: &[u8] = b"request/";
/// Key of the highest log index at which an evicted slot was used, u64.
const HORIZON: &[u8] = b"request/horizon";
const TABLE_END: &[u8] = b"request0";
/// The part of a record that decides what later entries do. The rest only serves a response.
pub(crate) const RECORD_HEAD_BYTES: usize = 32;

/// What all attempts of one request have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RequestId {
    pub(crate) slot: u128,
    pub(crate) sequence: u64,
    /// No attempt is applied below this log index.
    pub(crate) since: u64,
}

impl RequestId {
    pub(super) const BYTES: usize = 32;

    pub(super) fn encode(&self, out: &mut BytesMut) {
        out.put_u128(self.slot);
        out.put_u64(self.sequence);
        out.put_u64(self.since);
    }

    pub(crate) fn decode(buf: &mut Bytes) -> Option<RequestId> {
        let slot = buf.try_get_u128().ok()?;
        Some(RequestId { slot, sequence: buf.try_get_u64().ok()?, since: buf.try_get_u64().ok()? })
    }
}

/// What is kept of a Txn's response. It is the same on every member, so it has nothing that only the responding one has read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Kept {
    /// The Txn was refused, or it wrote and its response is too large or has something that was read.
    Nothing,
    /// The branch only read, so it can be read again at the same revision.
    Branch { succeeded: bool },
    /// The encoded response.
    Response(Bytes),
}

impl Kept {
    pub(super) fn of(command: &Command, outcome: &Result<Outcome, Refusal>) -> Kept {
        let (Command::Txn(txn), Ok(Outcome::Txn(response))) = (command, outcome) else { return Kept::Nothing };
        if branch(txn, response).iter().all(|op| matches!(op.request, Some(Request::RequestRange(_)))) {
            Kept::Branch { succeeded: response.succeeded }
        } else if !reads(txn, response) && response.encoded_len() <= RESPONSE_BYTES_MAX {
            Kept::Response(response.encode_to_vec().into())
        } else {
            Kept::Nothing
        }
    }
}

fn branch<'t>(txn: &'t pb::TxnRequest, response: &pb::TxnResponse) -> &'t [pb::RequestOp] {
    if response.succeeded { &txn.success } else { &txn.failure }
}

/// Whether an operation on the path that `txn` took is a range, or asks for `prev_kv`.
fn reads(txn: &pb::TxnRequest, response: &pb::TxnResponse) -> bool {
    branch(txn, response).iter().zip(&response.responses).any(|(op, answer)| match (&op.request, &answer.response) {
        (Some(Request::RequestPut(put)), _) => put.prev_kv,
        (Some(Request::RequestDeleteRange(delete)), _) => delete.prev_kv,
        (Some(Request::RequestTxn(inner)), Some(Response::ResponseTxn(answer))) => reads(inner, answer),
        (request, _) => request.is_some(),
    })
}

/// Why an attempt has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Skipped {
    /// An earlier attempt was applied, and left the store at `revision`.
    Repeated { revision: i64, kept: Kept },
    /// The table cannot tell whether one was, or the slot is another user's.
    Expired,
}

/// The last request of a slot.
#[derive(Clone, Debug, PartialEq, Hash)]
struct Record {
    sequence: u64,
    index: u64,
    user: u64,
    revision: i64,
    kept: Kept,
}

impl Record {
    fn encode(&self) -> Vec<u8> {
        let (kind, response): (&[u8], &[u8]) = match &self.kept {
            Kept::Nothing => (&[], &[]),
            Kept::Branch { succeeded } => (if *succeeded { &[1] } else { &[0] }, &[]),
            Kept::Response(response) => (&[2], response),
        };
        let head = [self.sequence, self.index, self.user, self.revision.cast_unsigned()].map(u64::to_be_bytes);
        [head.as_flattened(), kind, response].concat()
    }

    fn decode(mut value: &[u8]) -> Option<Record> {
        let mut number = || value.try_get_u64().ok();
        let sequence = number()?;
        let index = number()?;
        let user = number()?;
        let revision = number()?.cast_signed();
        let kept = match value {
            [] => Kept::Nothing,
            [kind @ (0 | 1)] => Kept::Branch { succeeded: *kind == 1 },
            [2, response @ ..] => Kept::Response(Bytes::copy_from_slice(response)),
            _ => return None,
        };
        Some(Record { sequence, index, user, revision, kept })
    }
}

/// An attempt in the log.
#[derive(Clone, Copy)]
pub(super) struct Attempt {
    id: RequestId,
    /// A digest of the user's name; 0 while auth is off.
    user: u64,
    index: u64,
}

impl Attempt {
    pub(super) fn new(id: RequestId, identity: Option<&Identity>, index: u64) -> Attempt {
        let user = identity.map_or(0, |identity| Sha256::digest(&identity.name).as_slice().get_u64());
        Attempt { id, user, index }
    }
}

/// The table, as of the last entry that was applied.
#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(crate) struct Requests {
    slots: BTreeMap<u128, Record>,
    horizon: u64,
}

impl Requests {
    pub(crate) fn load(snapshot: &dyn Snapshot) -> Result<Requests, engine::Error> {
        let mut requests = Requests { slots: BTreeMap::new(), horizon: number(snapshot, HORIZON)? };
        let mut is_intact = true;
        snapshot.scan(Family::Meta, TABLE, Some(TABLE_END), Direction::Ascending, &mut |key, value| {
            match (key[TABLE.len()..].try_into().map(u128::from_be_bytes), Record::decode(value)) {
                (Ok(slot), Some(record)) => drop(requests.slots.insert(slot, record)),
                _ => is_intact &= key == HORIZON,
            }
            ControlFlow::Continue(())
        })?;
        if is_intact { Ok(requests) } else { Err(malformed()) }
    }

    /// `None` if the attempt is to be applied.
    pub(super) fn skip(&self, Attempt { id, user, index }: Attempt) -> Option<Skipped> {
        if planted::is(Bug::RequestIdForgotten) {
            return None;
        }
        match self.slots.get(&id.slot) {
            // From a history that this log lacks, as after `--force-new-cluster`.
            _ if id.since > index => Some(Skipped::Expired),
            Some(last) if last.user != user || last.sequence > id.sequence => Some(Skipped::Expired),
            Some(last) if last.sequence == id.sequence => {
                Some(Skipped::Repeated { revision: last.revision, kept: last.kept.clone() })
            }
            Some(_) => None,
            None => (id.since <= self.horizon).then_some(Skipped::Expired),
        }
    }

    /// Records an attempt that was applied.
    pub(super) fn record(&mut self, attempt: Attempt, revision: i64, kept: Kept, batch: &mut Batch) {
        let Attempt { id, user, index } = attempt;
        let record = Record { sequence: id.sequence, index, user, revision, kept };
        batch.put(Family::Meta, key(id.slot), record.encode());
        self.slots.insert(id.slot, record);
        if self.slots.len() > SLOTS_MAX {
            self.evict(SLOTS_MAX / 4, batch);
        }
    }

    /// Evicts more than `count` slots, those that have been idle longest.
    fn evict(&mut self, count: usize, batch: &mut Batch) {
        let mut indexes: Vec<u64> = self.slots.values().map(|record| record.index).collect();
        let horizon = *indexes.select_nth_unstable(count).1;
        self.slots.retain(|slot, record| {
            if record.index <= horizon {
                batch.delete(Family::Meta, key(*slot));
            }
            record.index > horizon
        });
        self.horizon = horizon;
        batch.put(Family::Meta, HORIZON, horizon.to_be_bytes().to_vec());
    }
}

fn key(slot: u128) -> Vec<u8> {
    [TABLE, &slot.to_be_bytes()].concat()
}

/// The state's epoch; 0 below the cluster version that has one.
pub(crate) fn epoch(snapshot: &dyn Snapshot) -> Result<u64, engine::Error> {
    number(snapshot, EPOCH)
}

/// Removes the table and its epoch.
pub(crate) fn clear(batch: &mut Batch) {
    batch.delete(Family::Meta, EPOCH);
    batch.delete_range(Family::Meta, TABLE, TABLE_END);
}

fn number(snapshot: &dyn Snapshot, key: &[u8]) -> Result<u64, engine::Error> {
    let Some(record) = snapshot.get(Family::Meta, key)? else { return Ok(0) };
    record[..].try_into().map(u64::from_be_bytes).map_err(|_| malformed())
}

fn malformed() -> engine::Error {
    engine::Error::Io { operation: "read", reason: "a record of the request IDs is malformed".to_owned() }
}

#[cfg(test)]
#[path = "requests_model_test.rs"]
mod model_test;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::engine::Engine;
    use crate::storage::engine::mem::MemEngine;

    fn attempt(slot: u128, sequence: u64, since: u64, index: u64) -> Attempt {
        Attempt::new(RequestId { slot, sequence, since }, None, index)
    }

    #[test]
    fn only_a_slots_next_request_of_the_same_user_is_applied() {
        let mut requests = Requests::default();
        let kept = Kept::Branch { succeeded: false };
        let of = |name: &'static str, sequence| {
            Attempt::new(
                RequestId { slot: 1, sequence, since: 5 },
                Some(&Identity { name: name.into(), revision: 1 }),
                9,
            )
        };
        assert_eq!(requests.skip(of("ann", 2)), None);
        requests.record(of("ann", 2), 7, kept.clone(), &mut Batch::default());
        assert_eq!(requests.skip(of("ann", 2)), Some(Skipped::Repeated { revision: 7, kept }));
        assert_eq!(requests.skip(of("ann", 3)), None);
        for expired in [of("ann", 1), of("bob", 2), of("bob", 3), attempt(1, 2, 5, 9), attempt(2, 1, 10, 9)] {
            assert_eq!(requests.skip(expired), Some(Skipped::Expired));
        }
    }

    #[test]
    fn a_full_table_evicts_idle_slots_and_never_applies_their_requests_again() {
        let engine = MemEngine::new();
        let mut batch = Batch::default();
        let mut requests = Requests::default();
        let end = SLOTS_MAX as u64 + 10;
        let kinds = [Kept::Nothing, Kept::Branch { succeeded: true }, Kept::Response("response".into())];
        for (index, kept) in (1..end).zip(kinds.iter().cycle()) {
            requests.record(attempt(index.into(), 1, index, index), 1, kept.clone(), &mut batch);
            requests.record(attempt(0, index, 1, index), 1, Kept::Nothing, &mut batch);
            assert!(requests.slots.len() <= SLOTS_MAX);
        }
        engine.write(batch).unwrap();
        assert_eq!(Requests::load(&*engine.snapshot()).unwrap(), requests);
        for index in 1..end {
            let skipped = requests.skip(attempt(index.into(), 1, index, end)).expect("it was applied");
            assert_eq!(skipped == Skipped::Expired, index <= SLOTS_MAX as u64 / 4 + 1, "{index}");
        }
        assert_eq!(requests.skip(attempt(0, end, 1, end)), None, "a busy slot stays");
        assert_eq!(requests.skip(attempt(1, 2, end, end)), None, "an evicted one can be used again");
    }
}
