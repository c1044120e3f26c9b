//! A branch or leaf page in memory, and its elements in order.

use bytes::{Buf, Bytes};

use super::{BRANCH_PAGE, BUCKET_ELEMENT, ELEMENT_BYTES, LEAF_PAGE, PAGE_HEADER_BYTES};
use crate::Error;

pub(super) struct Header {
    pub(super) id: u64,
    flags: u16,
    count: u16,
    /// The number of further pages that belong to this one.
    pub(super) overflow: u32,
}

impl Header {
    pub(super) fn decode(page: &[u8]) -> Option<Header> {
        let mut fields = page.get(..PAGE_HEADER_BYTES)?;
        let (id, flags, count) = (fields.get_u64_le(), fields.get_u16_le(), fields.get_u16_le());
        Some(Header { id, flags, count, overflow: fields.get_u32_le() })
    }
}

pub(super) enum Element {
    Child(u64),
    Record { key: Bytes, value: Bytes, is_bucket: bool },
}

pub(super) struct Node {
    /// For errors. An inline bucket has the id of the page that contains it.
    pub(super) page: u64,
    bytes: Bytes,
    pub(super) is_leaf: bool,
    count: usize,
    next: usize,
    /// Where the data of the previous element ends. Overlapping elements would let a small file describe a huge database.
    data_end: u64,
}

impl Node {
    pub(super) fn new(page: u64, bytes: Bytes) -> Result<Node, Error> {
        let damaged = |reason| Error::Page { page, reason };
        let header = Header::decode(&bytes).ok_or_else(|| damaged("it has no header"))?;
        let is_leaf = match header.flags {
            LEAF_PAGE => true,
            BRANCH_PAGE if header.count > 0 => false,
            BRANCH_PAGE => return Err(damaged("it is a branch without children")),
            _ => return Err(damaged("it is neither a branch nor a leaf")),
        };
        let count = usize::from(header.count);
        let elements_end = PAGE_HEADER_BYTES + count * ELEMENT_BYTES;
        if elements_end > bytes.len() {
            return Err(damaged("it has more elements than fit"));
        }
        Ok(Node { page, bytes, is_leaf, count, next: 0, data_end: elements_end as u64 })
    }

    /// In a branch, skips the children whose keys are all below `key`.
    pub(super) fn seek(&mut self, key: &[u8]) {
        let first_key = |element: usize| {
            let at = PAGE_HEADER_BYTES + element * ELEMENT_BYTES;
            let mut fields = &self.bytes[at..at + ELEMENT_BYTES];
            let start = at.checked_add(fields.get_u32_le() as usize)?;
            self.bytes.get(start..start.checked_add(fields.get_u32_le() as usize)?)
        };
        if !self.is_leaf {
            self.next = (1..self.count).take_while(|it| first_key(*it).is_some_and(|first| first <= key)).count();
        }
    }

    pub(super) fn next(&mut self) -> Result<Option<Element>, Error> {
        if self.next == self.count {
            return Ok(None);
        }
        let at = PAGE_HEADER_BYTES + self.next * ELEMENT_BYTES;
        self.next += 1;
        let mut fields = &self.bytes[at..at + ELEMENT_BYTES];
        if !self.is_leaf {
            // A full scan needs no separator keys.
            fields.advance(8);
            return Ok(Some(Element::Child(fields.get_u64_le())));
        }
        let [flags, offset, key_bytes, value_bytes] = [(); 4].map(|()| fields.get_u32_le());
        let key = at as u64 + u64::from(offset);
        let value = key + u64::from(key_bytes);
        let end = value + u64::from(value_bytes);
        // bbolt packs the data right behind the elements, so a changed count, offset or length leaves a gap or an overlap.
        if key != self.data_end || end > self.bytes.len() as u64 {
            return Err(Error::Page { page: self.page, reason: "a record lies outside its page" });
        }
        self.data_end = end;
        let slice = |from: u64, to: u64| self.bytes.slice(from as usize..to as usize);
        let is_bucket = flags & BUCKET_ELEMENT != 0;
        Ok(Some(Element::Record { key: slice(key, value), value: slice(value, end), is_bucket }))
    }
}
