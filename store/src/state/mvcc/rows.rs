//! The records of a large answer, as they stand in it: each with the tag and length of `RangeResponse.kvs`, in pieces.
//!
//! What a scan finds is copied once, from the engine's block into the piece that goes to the socket. Promises: the pieces one
//! after another are the field's wire form; none is larger than [`PIECE_BYTES`] unless one record is.
//! Does not: encode a record (they are stored encoded), or know what is sent around them.

use bytes::{BufMut, Bytes, BytesMut};
use fairlead_proto::encoded;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

use super::live::Row;

/// Bytes of a piece: several of HTTP/2's frames, and few enough that the allocator keeps them for the next answer.
pub(super) const PIECE_BYTES: usize = 128 << 10;

/// The number of `kvs` in `etcdserverpb.RangeResponse`.
const KVS_TAG: u32 = 2;

/// The length of a record in wire form.
pub(super) fn framed_bytes(record_bytes: usize) -> usize {
    1 + encoded_len_varint(record_bytes as u64) + record_bytes
}

/// Appends a record in wire form.
pub(super) fn frame(kv: &[u8], out: &mut BytesMut) {
    encode_key(KVS_TAG, WireType::LengthDelimited, out);
    encode_varint(kv.len() as u64, out);
    out.put_slice(kv);
}

/// Where a scan puts the records that it finds.
pub(super) trait Kept {
    /// Adds a record.
    fn push(&mut self, kv: &[u8]);
    /// Adds a row whose value has not been read, if that can be done later.
    fn postpone(&mut self, _row: &Row<'_>) -> bool {
        false
    }
    /// How many there are.
    fn count(&self) -> usize;
    /// The newest one. It may lack its value.
    fn last(&self) -> Option<&[u8]>;
}

impl Kept for Vec<encoded::KeyValue> {
    fn push(&mut self, kv: &[u8]) {
        Vec::push(self, encoded::KeyValue(Bytes::copy_from_slice(kv)));
    }

    fn count(&self) -> usize {
        self.len()
    }

    fn last(&self) -> Option<&[u8]> {
        self.as_slice().last().map(|kv| &kv.0[..])
    }
}

/// Records in pieces.
#[derive(Debug, Default)]
pub(super) struct Rows {
    full: Vec<Bytes>,
    /// The newest record is always here, from `last` on.
    piece: BytesMut,
    last: usize,
    count: usize,
}

impl Rows {
    fn make_room(&mut self, bytes: usize) {
        if self.piece.capacity() - self.piece.len() < bytes {
            let piece = std::mem::replace(&mut self.piece, BytesMut::with_capacity(PIECE_BYTES.max(bytes))).freeze();
            self.full.extend(Some(piece).filter(|piece| !piece.is_empty()));
        }
    }

    /// Adds records in wire form, which are neither counted nor the last. Many of them become a piece without a copy.
    pub(super) fn push_framed(&mut self, framed: Bytes) {
        if framed.len() < PIECE_BYTES / 4 {
            self.make_room(framed.len());
            self.piece.put_slice(&framed);
        } else {
            self.full.extend([self.piece.split().freeze(), framed].into_iter().filter(|piece| !piece.is_empty()));
        }
    }

    /// Removes the pieces that take no more records.
    pub(super) fn take_full(&mut self) -> impl Iterator<Item = Bytes> {
        self.full.drain(..)
    }

    /// The pieces, in order.
    pub(super) fn into_pieces(mut self) -> Vec<Bytes> {
        self.full.push(self.piece.freeze());
        self.full
    }
}

impl Kept for Rows {
    fn push(&mut self, kv: &[u8]) {
        self.make_room(framed_bytes(kv.len()));
        frame(kv, &mut self.piece);
        self.last = self.piece.len() - kv.len();
        self.count += 1;
    }

    fn count(&self) -> usize {
        self.count
    }

    fn last(&self) -> Option<&[u8]> {
        (self.count > 0).then(|| &self.piece[self.last..])
    }
}

#[cfg(test)]
mod tests {
    use fairlead_proto::served::etcdserverpb::RangeResponse;
    use prost::Message;

    use super::*;

    #[test]
    fn pieces_are_the_wire_form_of_the_same_records_whatever_their_sizes() {
        for sizes in
            [vec![], vec![0], vec![7; 3], vec![1_000; 1_000], vec![5, PIECE_BYTES * 2, 5], vec![PIECE_BYTES - 4; 3]]
        {
            let mut rows = Rows::default();
            let mut kvs: Vec<encoded::KeyValue> = Vec::new();
            for (at, size) in sizes.into_iter().enumerate() {
                let kv = vec![at as u8; size];
                Kept::push(&mut rows, &kv);
                Kept::push(&mut kvs, &kv);
                assert_eq!(Kept::last(&rows), Some(&kv[..]));
            }
            assert_eq!(rows.count(), Kept::count(&kvs));
            let largest = kvs.iter().map(|kv| kv.0.len() + 5).max().unwrap_or(0);
            let pieces = rows.into_pieces();
            assert!(pieces.iter().all(|piece| piece.len() <= PIECE_BYTES.max(largest)));
            assert_eq!(pieces.concat(), RangeResponse { kvs, ..Default::default() }.encode_to_vec());
        }
    }

    #[test]
    fn there_is_no_last_record_of_none() {
        assert_eq!(Rows::default().last(), None);
    }
}
