//! bbolt databases: a reader for any, and a writer that builds one from sorted records.
//!
//! ```text
//! page    id u64 | flags u16 | count u16 | overflow u32 | count × element | keys and values      little-endian
//! branch  key offset u32 | key length u32 | child page u64
//! leaf    flags u32 | key offset u32 | key length u32 | value length u32        offsets count from the element
//! bucket  root page u64 | sequence u64 | with root page 0: a leaf page          the value of a leaf element with flag 1
//! ```
//! Pages 0 and 1 each hold a [`meta`] record; the valid one with the higher transaction id names the root. Other pages have no
//! checksum. Buckets within buckets are not supported: etcd has none.

mod meta;
mod node;
mod read;
mod write;

#[cfg(test)]
mod bolt_test;

pub use read::{Bucket, Database, Records};
pub use write::{BucketWriter, UnnamedBucket, Writer};

const PAGE_HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
const BUCKET_HEADER_BYTES: usize = 16;

const BRANCH_PAGE: u16 = 0x01;
const LEAF_PAGE: u16 = 0x02;
const META_PAGE: u16 = 0x04;
const FREELIST_PAGE: u16 = 0x10;

/// The flag of a leaf element whose value is a bucket.
const BUCKET_ELEMENT: u32 = 1;

/// The largest page, overflow included, that is read or written. It bounds the memory of both.
const NODE_BYTES_MAX: u64 = 1 << 30;

/// The size of the database in a file that starts with `front`, by its first page. `None` if that is invalid.
#[must_use]
pub fn declared_size(front: &[u8]) -> Option<u64> {
    let meta = meta::Meta::decode(front.get(PAGE_HEADER_BYTES..)?.first_chunk()?).ok()?;
    meta.pages.checked_mul(meta.page_bytes.into())
}

/// Whether a file that starts with `front` has bbolt's magic number in its first page.
#[must_use]
pub fn has_magic(front: &[u8]) -> bool {
    front.get(PAGE_HEADER_BYTES..).is_some_and(|meta| meta.starts_with(&meta::MAGIC.to_le_bytes()))
}
