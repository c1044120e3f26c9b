//! Keys whose value a salvage cannot read, but whose header it can.
//!
//! Only a compare of such a value can change what a later write does. So the key takes part in the replay of the log with a
//! stand-in for its value, and is left out afterwards if it still has that.

use std::collections::BTreeSet;

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;
use fairlead_proto::served::etcdserverpb::compare::CompareTarget;
use fairlead_proto::served::etcdserverpb::request_op::Request;

use super::error::Error;
use super::key_range::KeyRange;
use super::record::KeyValue;
use super::view::View;

/// The keys that have a stand-in.
pub(crate) struct LostValues {
    /// Random, so that no real value equals it.
    stand_in: [u8; 32],
    keys: BTreeSet<Bytes>,
}

impl LostValues {
    pub(crate) fn new() -> LostValues {
        LostValues { stand_in: rand::random(), keys: BTreeSet::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Adds the key of `header`, and returns its record with the stand-in.
    pub(super) fn insert(&mut self, header: KeyValue<'_>) -> Bytes {
        self.keys.insert(Bytes::copy_from_slice(header.key));
        KeyValue { value: &self.stand_in, ..header }.encode()
    }

    /// Those of the keys that have been neither overwritten nor deleted in `view`.
    pub(crate) fn remaining(&self, view: &View<'_>) -> Result<Vec<Bytes>, Error> {
        self.remaining_in(view, &KeyRange::Span(Bytes::new(), None))
    }

    fn remaining_in(&self, view: &View<'_>, range: &KeyRange) -> Result<Vec<Bytes>, Error> {
        let (KeyRange::One(from) | KeyRange::Span(from, _)) = range;
        let mut remaining = Vec::new();
        for key in self.keys.range(from.clone()..).take_while(|key| range.contains(key)) {
            let record = view.key_value(key)?;
            if record.as_deref().and_then(KeyValue::read).is_some_and(|kv| kv.value == self.stand_in) {
                remaining.push(key.clone());
            }
        }
        Ok(remaining)
    }

    /// Whether any branch of `txn` compares a value that is lost in `view`.
    pub(crate) fn are_compared_by(&self, txn: &pb::TxnRequest, view: &View<'_>) -> Result<bool, Error> {
        let mut pending = vec![txn];
        while let Some(txn) = pending.pop() {
            for compare in txn.compare.iter().filter(|compare| compare.target == CompareTarget::Value as i32) {
                if !self.remaining_in(view, &KeyRange::new(&compare.key, &compare.range_end))?.is_empty() {
                    return Ok(true);
                }
            }
            pending.extend(txn.success.iter().chain(&txn.failure).filter_map(|op| match &op.request {
                Some(Request::RequestTxn(inner)) => Some(inner),
                _ => None,
            }));
        }
        Ok(false)
    }
}
