//! The record in pages 0 and 1 that locates everything else.
//!
//! ```text
//! magic u32 | version u32 | page size u32 | flags u32 | root page u64 | sequence u64 | free list page u64 | pages u64 |
//! transaction u64 | FNV-1a of the above u64
//! ```

use std::io::{Read, Seek, SeekFrom};

use bytes::{Buf, BufMut};

use super::PAGE_HEADER_BYTES;
use crate::Error;

pub(super) const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
const CHECKED_BYTES: usize = 56;
const RECORD_BYTES: usize = CHECKED_BYTES + 8;

/// Page sizes are powers of two with these exponents.
const PAGE_SHIFTS: std::ops::RangeInclusive<u32> = 9..=24;

#[derive(Clone, Copy, Debug)]
pub(super) struct Meta {
    pub(super) page_bytes: u32,
    pub(super) root: u64,
    pub(super) freelist: u64,
    /// One more than the highest page id in use.
    pub(super) pages: u64,
    pub(super) transaction: u64,
}

impl Meta {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        [MAGIC, VERSION, self.page_bytes, 0].into_iter().for_each(|field| out.put_u32_le(field));
        [self.root, 0, self.freelist, self.pages, self.transaction].into_iter().for_each(|field| out.put_u64_le(field));
        let checksum = fnv1a(&out[start..]);
        out.put_u64_le(checksum);
    }

    pub(super) fn decode(record: &[u8; RECORD_BYTES]) -> Result<Meta, &'static str> {
        let mut fields = &record[..];
        match fields.get_u32_le() {
            MAGIC => {}
            magic if magic == MAGIC.swap_bytes() => return Err("it was written on a big-endian machine"),
            _ => return Err("it has no bbolt header"),
        }
        let (version, page_bytes, _flags) = (fields.get_u32_le(), fields.get_u32_le(), fields.get_u32_le());
        let [root, _sequence, freelist, pages, transaction, checksum] = [(); 6].map(|()| fields.get_u64_le());
        if checksum != fnv1a(&record[..CHECKED_BYTES]) {
            return Err("both of its headers are damaged");
        }
        if version != VERSION {
            return Err("its header has an unknown version");
        }
        if !is_page_size(page_bytes) {
            return Err("its header has an impossible page size");
        }
        Ok(Meta { page_bytes, root, freelist, pages, transaction })
    }

    /// The newest valid record. A crash may have torn the other one.
    pub(super) fn newest(input: &mut (impl Read + Seek), file_bytes: u64) -> Result<Meta, Error> {
        let mut read_page = |offset: u64| -> Result<_, Error> {
            let start = offset + PAGE_HEADER_BYTES as u64;
            if start + RECORD_BYTES as u64 > file_bytes {
                return Ok(Err("it is too short"));
            }
            let mut record = [0; RECORD_BYTES];
            input.seek(SeekFrom::Start(start))?;
            input.read_exact(&mut record)?;
            Ok(Meta::decode(&record))
        };
        let first = read_page(0)?;
        // Without a valid first page the page size is unknown, and so is the position of the second.
        let sizes = PAGE_SHIFTS.map(|shift| 1 << shift);
        for size in sizes.filter(|size| first.map_or(true, |first| first.page_bytes == *size)) {
            if let Ok(second) = read_page(size.into())?
                && second.page_bytes == size
            {
                return Ok(first.ok().filter(|first| first.transaction >= second.transaction).unwrap_or(second));
            }
        }
        first.map_err(|reason| Error::Foreign { expected: "an etcd database", reason })
    }
}

pub(super) fn is_page_size(bytes: u32) -> bool {
    bytes.is_power_of_two() && PAGE_SHIFTS.contains(&bytes.ilog2())
}

fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
