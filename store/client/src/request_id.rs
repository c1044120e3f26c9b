//! Request IDs, with which Fairlead's store applies a Txn once however often it is sent. See `docs/design/apply.md`.
//!
//! An ID needs a ticket, which only a store that has request IDs hands out. It travels as a compare with an empty key, which any
//! other store rejects. So no attempt can take effect without being recorded.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use super::error::{Effect, Error};
use super::pb::compare::{CompareTarget, TargetUnion};
use super::{Channel, Client, kv, pb};

/// In a request's metadata, asks for a ticket. In the response's, it is the ticket, in hex.
const TICKET: &str = "fairlead-ticket";
/// The `range_end` of the compare whose value is the ID.
const MARK: &str = "fairlead-request-id";
/// The age from which requests ask for a new ticket. The store rejects one that is older than what it has forgotten.
const TICKET_REFRESH: Duration = Duration::from_secs(1);
/// Idle slots that are kept for later requests.
const IDLE_SLOTS_MAX: usize = 1024;

/// Rejections that the ID may have caused: the first by a store that has request IDs, the others by one that has none.
const ID_REJECTED: [&str; 3] = [
    "fairlead: the request ID has expired",
    "etcdserver: key is not provided",
    "etcdserver: too many operations in txn request",
];

#[derive(Debug, Default)]
pub(super) struct RequestIds(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// With the time of its arrival.
    ticket: Option<(u128, Instant)>,
    idle: Vec<Slot>,
}

/// Has one request at a time. The store remembers the last one.
#[derive(Clone, Copy, Debug)]
struct Slot {
    id: u128,
    sequence: u64,
}

/// A slot in use. A cancelled call frees it too: the store ignores a late attempt once the slot has had a later request.
struct Taken<'a> {
    ids: &'a RequestIds,
    slot: Slot,
    ticket: u128,
}

impl RequestIds {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("nothing panics under this lock")
    }

    fn take(&self) -> Option<Taken<'_>> {
        let mut state = self.state();
        let (ticket, _) = state.ticket?;
        let Slot { id, sequence } = state.idle.pop().unwrap_or_else(|| Slot { id: rand::random(), sequence: 0 });
        Some(Taken { ids: self, slot: Slot { id, sequence: sequence + 1 }, ticket })
    }
}

impl Taken<'_> {
    fn compare(&self) -> pb::Compare {
        let id = [&self.slot.id.to_be_bytes()[..], &self.slot.sequence.to_be_bytes(), &self.ticket.to_be_bytes()];
        pb::Compare {
            range_end: MARK.into(),
            target: CompareTarget::Value as i32,
            target_union: Some(TargetUnion::Value(id.concat().into())),
            ..Default::default()
        }
    }
}

impl Drop for Taken<'_> {
    fn drop(&mut self) {
        let mut state = self.ids.state();
        if state.idle.len() < IDLE_SLOTS_MAX {
            state.idle.push(self.slot);
        }
    }
}

impl Client {
    /// Lets a [`Client::txn`] survive the loss of its member: it is sent again to another one, and takes effect once. This
    /// begins with the first response to a range or a Txn from a Fairlead store of cluster version 4, and changes nothing on
    /// any other store. A [`Client::lease_grant`] without an id is then sent again too, which can leave an unused lease.
    #[must_use]
    pub fn with_request_ids(self) -> Client {
        Client { request_ids: Some(Arc::default()), ..self }
    }

    pub(super) fn has_ticket(&self) -> bool {
        self.request_ids.as_ref().is_some_and(|ids| ids.state().ticket.is_some())
    }

    /// A request that asks for a ticket if one is due.
    pub(super) fn ask_for_ticket<R>(&self, message: R) -> Request<R> {
        let mut request = Request::new(message);
        let is_due = |ids: &Arc<RequestIds>| ids.state().ticket.is_none_or(|(_, at)| at.elapsed() >= TICKET_REFRESH);
        if self.request_ids.as_ref().is_some_and(is_due) {
            request.metadata_mut().insert(TICKET, MetadataValue::from_static("1"));
        }
        request
    }

    pub(super) fn keep_ticket<T>(&self, response: &Response<T>) {
        let Some(ids) = &self.request_ids else { return };
        let ticket = response.metadata().get(TICKET).and_then(|it| u128::from_str_radix(it.to_str().ok()?, 16).ok());
        if let Some(ticket) = ticket {
            ids.state().ticket = Some((ticket, Instant::now()));
        }
    }

    /// Sends a Txn, with an ID if it writes and there is a ticket.
    pub(super) async fn send_txn(&self, effect: Effect, mut txn: pb::TxnRequest) -> Result<pb::TxnResponse, Error> {
        let mut taken = self.request_ids.as_ref().filter(|_| effect == Effect::Write).and_then(|ids| ids.take());
        txn.compare.extend(taken.as_ref().map(Taken::compare));
        loop {
            let effect = if taken.is_some() { Effect::Repeatable } else { effect };
            let result = self.call(effect, &txn, |channel, txn| self.attempt_txn(channel, txn)).await;
            match (result, taken.take()) {
                // No attempt has had an effect, so it may go without an ID.
                (Err(Error::Refused { message, .. }), Some(taken)) if ID_REJECTED.contains(&message.as_str()) => {
                    let ids = taken.ids;
                    drop(taken);
                    *ids.state() = State::default();
                    txn.compare.pop();
                }
                (result, _) => return result,
            }
        }
    }

    async fn attempt_txn(&self, channel: Channel, txn: &pb::TxnRequest) -> Result<Response<pb::TxnResponse>, Status> {
        kv::stub(channel).txn(self.ask_for_ticket(txn.clone())).await.inspect(|response| self.keep_ticket(response))
    }
}
