//! Which keys a command writes, for whoever shares the store among prefixes.

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;
use pb::request_op::Request;

use super::Command;
use crate::base::flow;

impl Command {
    /// The prefix under which it is counted and takes its turn.
    pub(crate) fn prefix(&self) -> Bytes {
        match self {
            Command::Put(put) => flow::shared_prefix(&put.key),
            Command::DeleteRange(delete) => flow::shared_prefix(&delete.key),
            Command::Txn(txn) => txn_prefix(txn),
            Command::LeaseGrant(_)
            | Command::LeaseRevoke(_)
            | Command::LeaseExpire { .. }
            | Command::LeaseCheckpoint(_) => flow::LEASES,
            Command::Compact(_) | Command::Alarm(_) | Command::MemberPublish { .. } => flow::ADMIN,
        }
    }

    /// About the bytes that it stores if its compares hold, and if they do not.
    pub(crate) fn stored_bytes(&self) -> [usize; 2] {
        let Command::Txn(txn) = self else { return [self.body_len(); 2] };
        [&txn.success, &txn.failure].map(|branch| {
            let mut bytes = 0;
            for_each_in(branch, &mut |operation| {
                if let Request::RequestPut(put) = operation {
                    bytes += put.key.len() + put.value.len();
                }
            });
            bytes
        })
    }

    /// Its puts, in all branches.
    pub(crate) fn puts(&self) -> Vec<&pb::PutRequest> {
        let mut puts = Vec::new();
        match self {
            Command::Put(put) => puts.push(put),
            Command::Txn(txn) => for_each_operation(txn, &mut |operation| {
                if let Request::RequestPut(put) = operation {
                    puts.push(put);
                }
            }),
            _ => {}
        }
        puts
    }
}

/// The prefix of a transaction's largest put, or else of its first key. A compare often guards by a lock elsewhere.
pub(crate) fn txn_prefix(txn: &pb::TxnRequest) -> Bytes {
    let mut chosen: Option<(usize, &Bytes)> = None;
    for_each_operation(txn, &mut |operation| {
        let (weight, key) = match operation {
            Request::RequestPut(put) => (1 + put.value.len(), &put.key),
            Request::RequestDeleteRange(delete) => (0, &delete.key),
            Request::RequestRange(range) => (0, &range.key),
            Request::RequestTxn(_) => return,
        };
        if chosen.is_none_or(|(heaviest, _)| weight > heaviest) {
            chosen = Some((weight, key));
        }
    });
    let key = chosen.map(|(_, key)| key).or(txn.compare.first().map(|compare| &compare.key));
    key.map_or(flow::ADMIN, flow::shared_prefix)
}

fn for_each_operation<'a>(txn: &'a pb::TxnRequest, visit: &mut dyn FnMut(&'a Request)) {
    for_each_in(&txn.success, visit);
    for_each_in(&txn.failure, visit);
}

fn for_each_in<'a>(branch: &'a [pb::RequestOp], visit: &mut dyn FnMut(&'a Request)) {
    for operation in branch.iter().filter_map(|op| op.request.as_ref()) {
        match operation {
            Request::RequestTxn(nested) => for_each_operation(nested, visit),
            other => visit(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str, value: &'static str) -> pb::RequestOp {
        let put = pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() };
        pb::RequestOp { request: Some(Request::RequestPut(put)) }
    }

    #[test]
    fn a_transaction_belongs_to_its_largest_put_and_not_to_its_guard() {
        let guard = vec![pb::Compare { key: "/lock/1".into(), ..Default::default() }];
        let nested = pb::TxnRequest { failure: vec![put("/data/big/1", "0123456789")], ..Default::default() };
        let success = vec![put("/index/1", "1"), pb::RequestOp { request: Some(Request::RequestTxn(nested)) }];
        let command = Command::Txn(pb::TxnRequest { compare: guard.clone(), success, failure: Vec::new() });
        assert_eq!(command.prefix(), "/data/big/");
        assert_eq!(command.puts().len(), 2);
        assert_eq!(txn_prefix(&pb::TxnRequest { compare: guard, ..Default::default() }), "/lock/");
    }
}
