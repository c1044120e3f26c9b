//! Turns for writes that return values: Txns that also read, and puts and deletes with `prev_kv`.
//!
//! The size of such a response is known only when apply has built it. So the write takes a place for each value that it can
//! return, of its flow and then of its client, and keeps them until the response counts as unsent.

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;
use pb::request_op::Request as Op;
use tonic::{Response, Status};

use super::gates::{Gates, Pass};
use super::unsent::Reader;
use crate::base::flow::{Client, Flow};
use crate::rpc::Context;
use crate::rpc::status::{TIMEOUT, TOO_MANY_REQUESTS};

/// So many values of the default's largest size come to about the limit on a client's unsent bytes.
const PLACES_PER_FLOW: u32 = 160;
/// Two busy flows leave room for a client's others.
const PLACES_PER_CLIENT: u32 = 3 * PLACES_PER_FLOW;
/// What a write takes that can return any number of values.
const MANY: u32 = PLACES_PER_FLOW / 16;
/// Of one connection's requests that wait for a turn. They are not in the queue of writes yet, which has the same limit.
const WAITING_BYTES_MAX: u32 = 64 << 20;
/// About what a call takes besides its request.
const CALL_BYTES: usize = 8 << 10;

/// A request that writes.
pub(in crate::rpc) trait Returning: prost::Message {
    /// How many values its response can have, up to [`MANY`].
    fn values(&self) -> u32;
}

impl Returning for pb::PutRequest {
    fn values(&self) -> u32 {
        self.prev_kv.into()
    }
}

impl Returning for pb::DeleteRangeRequest {
    fn values(&self) -> u32 {
        u32::from(self.prev_kv) * if self.range_end.is_empty() { 1 } else { MANY }
    }
}

impl Returning for pb::TxnRequest {
    fn values(&self) -> u32 {
        let of_operation = |operation: &Op| match operation {
            Op::RequestRange(range) if range.count_only => 0,
            Op::RequestRange(range) if range.range_end.is_empty() => 1,
            Op::RequestRange(range) if range.limit > 0 => range.limit.min(MANY.into()) as u32,
            Op::RequestRange(_) => MANY,
            Op::RequestPut(put) => put.values(),
            Op::RequestDeleteRange(delete) => delete.values(),
            Op::RequestTxn(txn) => txn.values(),
        };
        let of_branch = |branch: &[pb::RequestOp]| -> u32 {
            branch.iter().filter_map(|op| op.request.as_ref()).map(of_operation).sum()
        };
        of_branch(&self.success).max(of_branch(&self.failure)).min(MANY)
    }
}

pub(in crate::rpc) struct Places {
    flows: Gates<Flow>,
    clients: Gates<Client>,
    waiting_bytes: Gates<Option<u64>>,
}

impl Default for Places {
    fn default() -> Places {
        Places {
            flows: Gates::new(PLACES_PER_FLOW as usize),
            clients: Gates::new(PLACES_PER_CLIENT as usize),
            waiting_bytes: Gates::new(WAITING_BYTES_MAX as usize),
        }
    }
}

/// The right to propose a write that returns values.
pub(in crate::rpc) struct Turn {
    prefix: Bytes,
    _client: Pass<Client>,
    _flow: Pass<Flow>,
}

impl Context {
    /// Waits until `request` may be proposed. One that returns no values needs no turn.
    pub(in crate::rpc) async fn turn_to_write<T: Returning>(
        &self,
        request: &T,
        prefix: impl FnOnce(&T) -> Bytes,
    ) -> Result<Option<Turn>, Status> {
        let values = request.values();
        if values == 0 {
            return Ok(None);
        }
        let reader = self.reader(prefix(request));
        match self.free_turn(&reader, values) {
            Some(turn) => Ok(Some(turn)),
            // Boxed, so that the rare wait does not enlarge the future of every write.
            None => Box::pin(self.wait_for_turn(reader, values, request.encoded_len())).await.map(Some),
        }
    }

    /// Ends `turn`, and makes `response` count as unsent instead.
    pub(in crate::rpc) fn end_turn<T: prost::Message>(&self, turn: Option<Turn>, response: T) -> Response<T> {
        match turn {
            Some(turn) => self.until_sent(turn.prefix.clone(), response.encoded_len(), Response::new(response)),
            None => Response::new(response),
        }
    }

    fn free_turn(&self, reader: &Reader, values: u32) -> Option<Turn> {
        let (sharing, flow) = (self.sharing(), &reader.flow);
        let of_flow = sharing.returning.flows.try_enter(flow.clone(), values)?;
        let of_client = sharing.returning.clients.try_enter(flow.client.clone(), values)?;
        let turn = Turn { prefix: flow.prefix.clone(), _client: of_client, _flow: of_flow };
        sharing.unsent.has_room(reader).then_some(turn)
    }

    /// A caller that does not take its responses waits without holding a place.
    async fn wait_for_turn(&self, reader: Reader, values: u32, request_bytes: usize) -> Result<Turn, Status> {
        let (sharing, flow) = (self.sharing(), &reader.flow);
        let Places { flows, clients, waiting_bytes } = &sharing.returning;
        let bytes = (request_bytes + CALL_BYTES).min(WAITING_BYTES_MAX as usize);
        let Some(_waiting) = waiting_bytes.try_enter(reader.connection, bytes as u32) else {
            let refused = Err(TOO_MANY_REQUESTS.into());
            self.count_write(flow.prefix.clone(), 0, &refused);
            return refused;
        };
        let turn = async {
            loop {
                sharing.unsent.room(&reader).await;
                let of_flow = flows.enter_many(flow.clone(), values).await;
                let of_client = clients.enter_many(flow.client.clone(), values).await;
                if sharing.unsent.has_room(&reader) {
                    return Turn { prefix: flow.prefix.clone(), _client: of_client, _flow: of_flow };
                }
            }
        };
        Ok(tokio::time::timeout(self.limits.request_timeout(), turn).await.map_err(|_| TIMEOUT)?)
    }
}
