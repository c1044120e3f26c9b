//! Request IDs on the wire; `apply::requests` has the table, and `docs/design/apply.md` the protocol.
//!
//! The ID is a Txn's last compare, and has an empty key. etcd and older members reject such a Txn, and a proxy cannot drop the ID
//! as it can drop metadata. So whoever applies an attempt has also recorded it.

use bytes::{Buf, Bytes};
use fairlead_proto::served::etcdserverpb as pb;
use pb::compare::TargetUnion;
use pb::request_op::Request as Op;
use pb::response_op::Response as OpResponse;
use prost::Message;
use tonic::{Code, Request, Response, Status};

use super::is_large;
use crate::raft::Trace;
use crate::rpc::Context;
use crate::rpc::status::Known;
use crate::state::apply::requests::{Kept, RequestId, Skipped};
use crate::state::apply::{Answer, Proposal, Reply};
use crate::state::command::{Command, Outcome, txn_prefix};
use crate::state::quota;

/// In a request's metadata, asks for a ticket. In the response's, it is the ticket: a log index and the epoch, as 32 hex digits.
const TICKET: &str = "fairlead-ticket";
/// The `range_end` of the compare whose value is the ID: slot, sequence number and ticket.
const MARK: &[u8] = b"fairlead-request-id";

/// This attempt has had no effect.
const EXPIRED: Known = Known { code: Code::FailedPrecondition, text: "fairlead: the request ID has expired" };
const NOT_KEPT: Known =
    Known { code: Code::Aborted, text: "fairlead: the request was handled before, and its response was not kept" };

/// Takes the ID and its epoch out of a Txn. A malformed one stays, and fails validation.
pub(crate) fn take(txn: &mut pb::TxnRequest) -> Option<(RequestId, u64)> {
    let last = txn.compare.last().filter(|last| last.key.is_empty() && last.range_end == MARK)?;
    let Some(TargetUnion::Value(value)) = &last.target_union else { return None };
    let mut value: Bytes = value.clone();
    let taken = (RequestId::decode(&mut value)?, value.try_get_u64().ok()?);
    value.is_empty().then(|| txn.compare.pop()).map(|_| taken)
}

pub(super) fn wants_ticket<T>(request: &Request<T>) -> bool {
    static NAME: http::HeaderName = http::HeaderName::from_static(TICKET);
    request.metadata().as_ref().contains_key(&NAME)
}

impl Context {
    /// Adds a ticket to a response, if one is wanted and the cluster has request IDs.
    pub(super) fn with_ticket<T>(&self, is_wanted: bool, mut response: Response<T>) -> Response<T> {
        if is_wanted && let Some(epoch) = self.members.request_epoch() {
            let ticket = format!("{:016x}{epoch:016x}", self.consensus.status().applied_index);
            response.metadata_mut().insert(TICKET, ticket.parse().expect("hex digits are valid metadata"));
        }
        response
    }

    /// Applies a Txn unless an earlier attempt was applied. Returns the revision and the response of the attempt that was.
    pub(super) async fn txn_once(
        &self,
        (id, epoch): (RequestId, u64),
        txn: pb::TxnRequest,
        trace: &Trace,
    ) -> Result<(i64, Outcome), Status> {
        // A cluster's epoch never changes, so apply need not check it again.
        if self.members.request_epoch() != Some(epoch) {
            return Err(EXPIRED.into());
        }
        let cost = quota::txn_cost(&txn);
        let command = Command::Txn(txn.clone());
        let once = |identity, command| Proposal::Once(id, identity, command);
        let Reply { revision, answer, .. } = self.admit_and_submit(command, cost, once, trace).await?;
        match answer {
            Answer::Command(outcome) => Ok((revision, outcome?)),
            Answer::Denied(error) => Err(error.into()),
            Answer::Skipped(Skipped::Expired) => Err(EXPIRED.into()),
            Answer::Skipped(Skipped::Repeated { revision, kept }) => {
                let response = match kept {
                    Kept::Nothing => None,
                    Kept::Branch { succeeded } => Box::pin(self.read_branch(txn, succeeded, revision)).await,
                    Kept::Response(response) => pb::TxnResponse::decode(response).ok(),
                };
                Ok((revision, Outcome::Txn(response.ok_or(NOT_KEPT)?)))
            }
            other => Err(Status::internal(format!("unexpected apply result for a command: {other:?}"))),
        }
    }

    /// What a branch of ranges returned at `revision`, unless that is compacted.
    async fn read_branch(&self, txn: pb::TxnRequest, succeeded: bool, revision: i64) -> Option<pb::TxnResponse> {
        let mut success = if succeeded { txn.success } else { txn.failure };
        let mut large = false;
        for op in &mut success {
            let Some(Op::RequestRange(range)) = &mut op.request else { return None };
            large |= is_large(range);
            if range.revision <= 0 {
                range.revision = revision;
            }
        }
        let reads = pb::TxnRequest { success, ..Default::default() };
        let read = self.read_as_caller(large.then(|| txn_prefix(&reads)), move |view, access| {
            access.txn(&reads)?;
            Ok(view.txn(&reads)?)
        });
        let mut response = read.await.ok()?;
        for op in &mut response.responses {
            if let Some(OpResponse::ResponseRange(range)) = &mut op.response {
                range.header = Some(pb::ResponseHeader { revision, ..Default::default() });
            }
        }
        Some(pb::TxnResponse { succeeded, ..response })
    }
}
