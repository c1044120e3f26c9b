//! What a group reads and holds beyond its commands.
//!
//! Guarantees: a group writes the same rows and events, and rejects the same commands, whether it responds or not.

use bytes::Bytes;
use fairlead_proto::encoded;

use super::error::Error;
use super::writer::Group;
use crate::storage::engine::Op;

/// A group that holds this much takes no further entry. A megabyte of ordinary puts stays below it.
const HELD_BYTES_MAX: usize = 8 << 20;
/// What a row costs beside its bytes, with its share of the overlay and of the events. A change has two to four rows.
const ROW_OVERHEAD_BYTES: usize = 400;
/// The same for a record in a response.
const RECORD_OVERHEAD_BYTES: usize = 64;

/// An estimate of a group's memory.
#[derive(Default)]
pub(crate) struct Held {
    bytes: usize,
    /// The operations of the batch that are counted.
    ops: usize,
}

impl Held {
    /// Counts the records of a response.
    pub(super) fn add_records(&mut self, records: &[encoded::KeyValue]) {
        self.bytes += records.iter().map(|record| record.0.len() + RECORD_OVERHEAD_BYTES).sum::<usize>();
    }
}

impl Group<'_> {
    /// Whether the following commands read their ranges and `prev_kv`. Without that, a range has no response at all, and a put
    /// or a delete has that of one without `prev_kv`. A new group responds.
    pub(crate) fn set_responds(&mut self, responds: bool) {
        self.group.omits_reads = !responds;
    }

    /// Whether the group's changes and responses have reached [`HELD_BYTES_MAX`].
    pub(crate) fn is_full(&mut self) -> bool {
        let (held, ops) = (&mut self.group.held, &self.group.batch.ops);
        for op in &ops[std::mem::replace(&mut held.ops, ops.len())..] {
            held.bytes += ROW_OVERHEAD_BYTES;
            held.bytes += match op {
                Op::Put(_, first, second) | Op::DeleteRange(_, first, second) => first.len() + second.len(),
                Op::Delete(_, key) => key.len(),
            };
        }
        held.bytes >= HELD_BYTES_MAX
    }

    /// A key of `lease` that is in a set, if there is one. `next_in_set` returns the set's first key from the given one on, so
    /// the committed keys in the set's gaps are not read.
    pub(crate) fn find_lease_key(
        &self,
        lease: i64,
        next_in_set: &dyn Fn(&Bytes) -> Option<Bytes>,
    ) -> Result<Option<Bytes>, Error> {
        let (overlay, view) = (&self.group.overlay, self.view());
        if let Some(key) = overlay.attached_to(lease).find(|key| next_in_set(key).as_ref() == Some(key)) {
            return Ok(Some(key.clone()));
        }
        let mut from = Bytes::new();
        while let Some(key) = view.first_lease_key(lease, &from)? {
            from = match next_in_set(&key) {
                None => break,
                Some(next) if next != key => next,
                Some(_) if overlay.last(&key).is_none() => return Ok(Some(key)),
                // This group has taken it from the lease.
                Some(_) => [&key[..], &[0]].concat().into(),
            };
        }
        Ok(None)
    }
}
