//! The end of a large range response, whose values are read while its beginning is already being sent.
//!
//! A message starts with its length. A key's row has the length of its record, so that is known before any large value is read.

use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};

use super::compact::base_row;
use super::error::Error;
use super::live::{Live, Parts, RECORDS_TOGETHER_MAX, Row};
use super::revision::Revision;
use super::rows::{Kept, PIECE_BYTES, Rows, frame, framed_bytes};
use super::view::View;
use crate::storage::engine::Family;

/// So much of a response is read before anything is postponed. A small one is quicker in one go.
const EAGER_BYTES: usize = 1 << 20;

enum Record {
    /// Small records in wire form.
    Read(Bytes),
    Apart {
        revision: Revision,
        bytes: usize,
    },
}

/// Records that follow those that have been read.
#[derive(Default)]
pub(crate) struct Postponed {
    records: Vec<Record>,
    /// Small records that follow them.
    open: BytesMut,
    count: usize,
    /// The length of all in wire form.
    bytes: usize,
}

impl Postponed {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The most pieces that [`Postponed::read`] sends.
    pub(crate) fn pieces_max(&self) -> usize {
        2 * (self.records.len() + 1)
    }

    fn close(&mut self) {
        if !self.open.is_empty() {
            self.records.push(Record::Read(self.open.split().freeze()));
        }
    }

    /// Sends the records in wire form, unless `send` stops it. `view` is the one that listed them.
    pub(crate) fn read(mut self, view: &View<'_>, send: &mut dyn FnMut(Bytes) -> ControlFlow<()>) -> Result<(), Error> {
        self.close();
        let (mut rows, mut rest) = (Rows::default(), self.records.into_iter());
        while rest.len() > 0 {
            let records: Vec<Record> = rest.by_ref().take(RECORDS_TOGETHER_MAX).collect();
            let apart = records.iter().filter_map(|record| match record {
                Record::Read(_) => None,
                Record::Apart { revision, .. } => Some(*revision),
            });
            let mut fetched = view.records(&apart.collect::<Vec<_>>())?.into_iter();
            for record in records {
                match record {
                    Record::Read(framed) => rows.push_framed(framed),
                    Record::Apart { revision, bytes } => {
                        let kv = fetched.next().filter(|kv| kv.len() == bytes);
                        rows.push(&kv.ok_or_else(|| Error::undecodable(Family::Base, &base_row(revision)))?);
                    }
                }
            }
            if rows.take_full().try_for_each(&mut *send).is_break() {
                return Ok(());
            }
        }
        let _stopped = rows.into_pieces().into_iter().filter(|piece| !piece.is_empty()).try_for_each(send);
        Ok(())
    }
}

/// Collects a response, and postpones the large values after its first [`EAGER_BYTES`].
#[derive(Default)]
pub(super) struct Split {
    pub(super) read: Rows,
    pub(super) postponed: Postponed,
    read_bytes: usize,
    /// The newest postponed record, perhaps without its value.
    last: Vec<u8>,
}

impl Split {
    fn add(&mut self, kv: &[u8], bytes: usize) {
        self.postponed.count += 1;
        self.postponed.bytes += framed_bytes(bytes);
        self.last.clear();
        self.last.extend_from_slice(kv);
    }
}

impl Kept for Split {
    fn push(&mut self, kv: &[u8]) {
        if self.postponed.count == 0 {
            self.read_bytes += kv.len();
            self.read.push(kv);
        } else {
            if self.postponed.open.capacity() - self.postponed.open.len() < framed_bytes(kv.len()) {
                self.postponed.close();
                self.postponed.open = BytesMut::with_capacity(PIECE_BYTES);
            }
            frame(kv, &mut self.postponed.open);
            self.add(kv, kv.len());
        }
    }

    fn postpone(&mut self, row: &Row<'_>) -> bool {
        match row.parts {
            Parts::NoValue { record_bytes: bytes } if self.read_bytes >= EAGER_BYTES => {
                self.postponed.close();
                self.postponed.records.push(Record::Apart { revision: row.revision, bytes });
                self.add(row.kv, bytes);
                true
            }
            _ => false,
        }
    }

    fn count(&self) -> usize {
        self.read.count() + self.postponed.count
    }

    fn last(&self) -> Option<&[u8]> {
        if self.postponed.count == 0 { self.read.last() } else { Some(&self.last) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fairlead_proto::served::etcdserverpb as pb;
    use fairlead_proto::served::etcdserverpb::range_request::SortOrder;

    use super::*;
    use crate::state::mvcc::{Config, Mvcc};
    use crate::storage::engine::mem::MemEngine;
    use crate::storage::engine::{Batch, Engine, schema};

    /// 600 keys of about 6 kB, with small ones among them. Some have changed after the returned revision.
    fn store() -> (Arc<MemEngine>, Mvcc, i64) {
        let (engine, mut stamp) = (Arc::new(MemEngine::new()), Batch::default());
        stamp.put(Family::Meta, schema::META_FORMAT, schema::FORMAT_3);
        engine.write(stamp).unwrap();
        let (mvcc, mut writer) = Mvcc::open(engine.clone(), Config::default()).unwrap();
        let mut group = writer.begin();
        for (turn, key) in (0..600).chain((0..600).step_by(97)).enumerate() {
            let value = vec![turn as u8; if turn % 7 == 3 { 10 } else { 6_000 + turn }].into();
            let put = pb::PutRequest { key: format!("k{key:03}").into(), value, ..Default::default() };
            group.put(&put, &|_| true).unwrap().unwrap();
        }
        group.commit().unwrap();
        (engine, mvcc, 601)
    }

    fn all() -> pb::RangeRequest {
        pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }
    }

    #[test]
    fn a_response_in_two_parts_equals_the_whole_one() {
        let (_, mvcc, old) = store();
        for (request, is_split) in [
            (all(), true),
            (pb::RangeRequest { revision: old, ..all() }, true),
            (pb::RangeRequest { limit: 500, ..all() }, true),
            (pb::RangeRequest { limit: 501, revision: old, ..all() }, true),
            (pb::RangeRequest { limit: 500, sort_order: SortOrder::Descend as i32, ..all() }, true),
            (pb::RangeRequest { limit: 100, ..all() }, false),
            (pb::RangeRequest { keys_only: true, revision: old, ..all() }, false),
        ] {
            mvcc.read(|view| {
                let (mut begun, postponed) = view.begin_range(&request).unwrap();
                let (bytes, pieces_max, mut rest) = (postponed.bytes(), postponed.pieces_max(), Vec::new());
                let mut send = |piece| {
                    rest.push(piece);
                    ControlFlow::Continue(())
                };
                postponed.read(view, &mut send).unwrap();
                assert!(rest.concat().len() == bytes && rest.len() <= pieces_max && (bytes > 0) == is_split);
                begun.pieces.extend(rest);
                let whole = view.range_spliced(&request).unwrap();
                assert!(begun.pieces.concat() == whole.pieces.concat(), "{request:?}");
                assert_eq!((begun.more, begun.count), (whole.more, 600));
            });
        }
    }

    #[test]
    fn a_missing_value_fails_the_rest_and_a_client_that_has_left_stops_it() {
        let (engine, mvcc, _) = store();
        let mut damage = Batch::default();
        damage.delete(Family::History, schema::revision(500, 0).to_vec());
        engine.write(damage).unwrap();
        mvcc.read(|view| {
            for (flow, is_ok) in [(ControlFlow::Continue(()), false), (ControlFlow::Break(()), true)] {
                assert_eq!(view.begin_range(&all()).unwrap().1.read(view, &mut |_| flow).is_ok(), is_ok);
            }
        });
    }

    #[test]
    fn small_records_after_a_postponed_one_are_held_only_once() {
        let mut split = Split::default();
        // Stands for the large value that begins the postponed part.
        split.postponed.count = 1;
        (0..10_000).for_each(|_| split.push(&[7; 1_000]));
        let mut postponed = split.postponed;
        postponed.close();
        let address = |record: &Record| match record {
            Record::Read(bytes) => bytes.as_ptr(),
            Record::Apart { .. } => unreachable!("all records are small"),
        };
        let held: Vec<_> = postponed.records.iter().map(address).collect();
        let (bytes, mut sent) = (postponed.bytes(), Vec::new());
        let mut send = |piece| {
            sent.push(piece);
            ControlFlow::Continue(())
        };
        store().1.read(|view| postponed.read(view, &mut send)).unwrap();
        let copied: usize = sent.iter().filter(|piece| !held.contains(&piece.as_ptr())).map(Bytes::len).sum();
        assert_eq!(sent.concat().len(), bytes);
        assert!(copied < PIECE_BYTES, "{copied} of {bytes} bytes were copied");
    }
}
