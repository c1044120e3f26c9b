//! A builder of [`pb::TxnRequest`]. [`compare`](crate::compare) has its conditions, and [`kv`](crate::kv) its operations.
//!
//! Does not: validate. The store rejects a Txn that is too long, or that changes a key twice.

use super::pb;
use super::pb::request_op::Request;

/// Builds a transaction: if all compares hold, one list of operations runs, and otherwise the other.
///
/// ```
/// use fairlead_etcd_client::{Txn, compare, kv};
///
/// let create = Txn::new().when(compare::absent("a")).then(kv::put("a", "1")).otherwise(kv::key("a")).build();
/// assert_eq!((create.compare.len(), create.success.len(), create.failure.len()), (1, 1, 1));
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Txn(pb::TxnRequest);

impl Txn {
    /// A transaction without compares, which therefore succeeds.
    pub fn new() -> Txn {
        Txn::default()
    }

    /// Adds a condition.
    pub fn when(self, compare: pb::Compare) -> Txn {
        self.when_all([compare])
    }

    /// Adds several conditions.
    pub fn when_all(mut self, compares: impl IntoIterator<Item = pb::Compare>) -> Txn {
        self.0.compare.extend(compares);
        self
    }

    /// Adds an operation that runs if all conditions hold.
    pub fn then(self, operation: impl Operation) -> Txn {
        self.then_all([operation])
    }

    /// Adds several operations that run if all conditions hold.
    pub fn then_all(mut self, operations: impl IntoIterator<Item = impl Operation>) -> Txn {
        self.0.success.extend(operations.into_iter().map(request_op));
        self
    }

    /// Adds an operation that runs if a condition fails.
    pub fn otherwise(self, operation: impl Operation) -> Txn {
        self.otherwise_all([operation])
    }

    /// Adds several operations that run if a condition fails.
    pub fn otherwise_all(mut self, operations: impl IntoIterator<Item = impl Operation>) -> Txn {
        self.0.failure.extend(operations.into_iter().map(request_op));
        self
    }

    /// The request for [`Client::txn`](crate::Client::txn) or [`Term::txn`](crate::Term::txn).
    #[must_use]
    pub fn build(self) -> pb::TxnRequest {
        self.0
    }
}

fn request_op(operation: impl Operation) -> pb::RequestOp {
    pb::RequestOp { request: Some(operation.into_request()) }
}

/// A request that can be part of a [`Txn`]: a range, a put, a delete or another transaction.
pub trait Operation {
    /// The request in the form that a transaction holds.
    fn into_request(self) -> Request;
}

impl Operation for Request {
    fn into_request(self) -> Request {
        self
    }
}

impl Operation for pb::RangeRequest {
    fn into_request(self) -> Request {
        Request::RequestRange(self)
    }
}

impl Operation for pb::PutRequest {
    fn into_request(self) -> Request {
        Request::RequestPut(self)
    }
}

impl Operation for pb::DeleteRangeRequest {
    fn into_request(self) -> Request {
        Request::RequestDeleteRange(self)
    }
}

impl Operation for pb::TxnRequest {
    fn into_request(self) -> Request {
        Request::RequestTxn(self)
    }
}
