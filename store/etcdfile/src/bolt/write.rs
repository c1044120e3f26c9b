//! Builds a database from the leaves up, out of sorted records. Holds one unfinished page per level of the tree.
//!
//! The result has no free pages, and every branch has at least two children, which bbolt relies on when it deletes.

use std::io::{self, Seek, Write};

use bytes::BufMut;

use super::meta::{self, Meta};
use super::{
    BRANCH_PAGE, BUCKET_ELEMENT, ELEMENT_BYTES, FREELIST_PAGE, LEAF_PAGE, META_PAGE, NODE_BYTES_MAX, PAGE_HEADER_BYTES,
};

const PAGE_BYTES_DEFAULT: u32 = 4096;

/// The empty free list follows the two meta pages.
const FREELIST: u64 = 2;

/// A leaf grows into overflow pages rather than leave more than one part in this many unused.
const UNUSED_DIVISOR: usize = 8;

/// The most elements of a page: bbolt reserves the count 0xFFFF.
const ELEMENTS_MAX: usize = 0xFFFE;

/// Writes a database. Nothing that it writes is valid before [`Writer::finish`].
pub struct Writer<W> {
    pages: Pages<W>,
    root: Tree,
}

/// Takes the records of one bucket.
pub struct BucketWriter<'a, W> {
    pages: &'a mut Pages<W>,
    tree: Tree,
}

/// The records of a bucket that has no name yet.
#[must_use]
pub struct UnnamedBucket {
    root: u64,
}

impl<W: Write + Seek> Writer<W> {
    /// Starts a database with pages of 4 KiB in `out`, which must be empty.
    ///
    /// # Errors
    /// Those of `out`.
    pub fn new(out: W) -> io::Result<Writer<W>> {
        Writer::with_page_size(out, PAGE_BYTES_DEFAULT)
    }

    pub(crate) fn with_page_size(out: W, page_bytes: u32) -> io::Result<Writer<W>> {
        assert!(meta::is_page_size(page_bytes));
        let mut pages = Pages { out, page_bytes: page_bytes as usize, next: 0 };
        pages.write(0, 0, &[])?;
        pages.write(0, 0, &[])?;
        pages.write(FREELIST_PAGE, 0, &[])?;
        Ok(Writer { pages, root: Tree::default() })
    }

    /// Adds a bucket with the records that `fill` puts. Names must ascend.
    ///
    /// # Errors
    /// Those of `fill` and of the output; [`io::ErrorKind::InvalidInput`] for a name out of order.
    pub fn bucket(
        &mut self,
        name: &[u8],
        fill: impl FnOnce(&mut BucketWriter<'_, W>) -> io::Result<()>,
    ) -> io::Result<()> {
        let bucket = self.unnamed_bucket(fill)?;
        self.name_bucket(name, bucket)
    }

    /// The first half of [`Writer::bucket`], for a caller that cannot fill the buckets in the order of their names.
    ///
    /// # Errors
    /// Those of `fill` and of the output.
    pub fn unnamed_bucket(
        &mut self,
        fill: impl FnOnce(&mut BucketWriter<'_, W>) -> io::Result<()>,
    ) -> io::Result<UnnamedBucket> {
        let mut bucket = BucketWriter { pages: &mut self.pages, tree: Tree::default() };
        fill(&mut bucket)?;
        Ok(UnnamedBucket { root: bucket.tree.finish(&mut self.pages)? })
    }

    /// The second half of [`Writer::bucket`].
    ///
    /// # Errors
    /// Those of the output; [`io::ErrorKind::InvalidInput`] for a name out of order.
    pub fn name_bucket(&mut self, name: &[u8], bucket: UnnamedBucket) -> io::Result<()> {
        let header = [bucket.root.to_le_bytes(), [0; 8]].concat();
        self.root.put(&mut self.pages, BUCKET_ELEMENT, name, &header)
    }

    /// Writes the root and both meta pages, flushes the output and returns it.
    ///
    /// # Errors
    /// Those of the output.
    pub fn finish(self) -> io::Result<W> {
        let Writer { mut pages, root } = self;
        let root = root.finish(&mut pages)?;
        let total = std::mem::take(&mut pages.next);
        pages.out.rewind()?;
        for transaction in [0, 1] {
            let mut record = Vec::new();
            Meta { page_bytes: pages.page_bytes as u32, root, freelist: FREELIST, pages: total, transaction }
                .encode(&mut record);
            pages.write(META_PAGE, 0, &[&record])?;
        }
        pages.out.flush()?;
        Ok(pages.out)
    }
}

impl<W: Write> BucketWriter<'_, W> {
    /// Adds a record. Keys must ascend.
    ///
    /// # Errors
    /// Those of the output; [`io::ErrorKind::InvalidInput`] for a key that is empty or out of order, or a record of 512 MiB.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.tree.put(self.pages, 0, key, value)
    }
}

struct Pages<W> {
    out: W,
    page_bytes: usize,
    next: u64,
}

impl<W: Write> Pages<W> {
    /// Writes a page, with as many overflow pages as `body` needs, and returns its id.
    fn write(&mut self, flags: u16, count: usize, body: &[&[u8]]) -> io::Result<u64> {
        let used = PAGE_HEADER_BYTES + body.iter().map(|part| part.len()).sum::<usize>();
        let (id, span) = (self.next, used.div_ceil(self.page_bytes));
        let mut page = Vec::with_capacity(span * self.page_bytes);
        page.put_u64_le(id);
        page.put_u16_le(flags);
        page.put_u16_le(count as u16);
        page.put_u32_le(span as u32 - 1);
        body.iter().for_each(|part| page.put_slice(part));
        page.put_bytes(0, span * self.page_bytes - used);
        self.out.write_all(&page)?;
        self.next += span as u64;
        Ok(id)
    }
}

/// A finished page, as its parent refers to it.
struct Child {
    first_key: Vec<u8>,
    page: u64,
}

#[derive(Default)]
struct Tree {
    /// Flags, key length and value length of each record in the unfinished leaf.
    records: Vec<[usize; 3]>,
    /// Their keys and values.
    data: Vec<u8>,
    last_key: Vec<u8>,
    /// The children of the unfinished branch at each level, from the one above the leaves upwards.
    levels: Vec<Vec<Child>>,
}

impl Tree {
    fn put(&mut self, pages: &mut Pages<impl Write>, flags: u32, key: &[u8], value: &[u8]) -> io::Result<()> {
        let added = ELEMENT_BYTES + key.len() + value.len();
        if key <= &self.last_key[..] || added as u64 >= NODE_BYTES_MAX / 2 {
            let message = format!("key {} is empty or out of order, or its value is too large", key.escape_ascii());
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        let used = PAGE_HEADER_BYTES + self.records.len() * ELEMENT_BYTES + self.data.len();
        let unused = used.next_multiple_of(pages.page_bytes) - used;
        if (added > unused && unused <= used / UNUSED_DIVISOR) || self.records.len() == ELEMENTS_MAX {
            self.write_leaf(pages)?;
        }
        self.records.push([flags as usize, key.len(), value.len()]);
        self.data.put_slice(key);
        self.data.put_slice(value);
        key.clone_into(&mut self.last_key);
        Ok(())
    }

    fn write_leaf(&mut self, pages: &mut Pages<impl Write>) -> io::Result<()> {
        let mut elements = Vec::with_capacity(self.records.len() * ELEMENT_BYTES);
        let mut data_at = self.records.len() * ELEMENT_BYTES;
        for &[flags, key, value] in &self.records {
            [flags, data_at - elements.len(), key, value].iter().for_each(|field| elements.put_u32_le(*field as u32));
            data_at += key + value;
        }
        let page = pages.write(LEAF_PAGE, self.records.len(), &[&elements, &self.data])?;
        let first_key = self.data[..self.records.first().map_or(0, |[_, key, _]| *key)].to_vec();
        self.records.clear();
        self.data.clear();
        self.add_child(pages, 0, Child { first_key, page })
    }

    fn add_child(&mut self, pages: &mut Pages<impl Write>, level: usize, child: Child) -> io::Result<()> {
        if level == self.levels.len() {
            self.levels.push(Vec::new());
        }
        let children = &mut self.levels[level];
        children.push(child);
        let used: usize = children.iter().map(|child| ELEMENT_BYTES + child.first_key.len()).sum();
        if children.len() >= 4 && (PAGE_HEADER_BYTES + used > pages.page_bytes || children.len() == ELEMENTS_MAX) {
            // Two stay, so that the last branch of this level has two as well.
            let full = children.drain(..children.len() - 2).collect();
            let branch = write_branch(pages, full)?;
            self.add_child(pages, level + 1, branch)?;
        }
        Ok(())
    }

    /// Writes the unfinished pages and returns the root's id. The root of an empty bucket is an empty leaf.
    fn finish(mut self, pages: &mut Pages<impl Write>) -> io::Result<u64> {
        self.write_leaf(pages)?;
        let mut level = 0;
        loop {
            let children = std::mem::take(&mut self.levels[level]);
            if let [root] = &children[..] {
                return Ok(root.page);
            }
            level += 1;
            let branch = write_branch(pages, children)?;
            self.add_child(pages, level, branch)?;
        }
    }
}

fn write_branch(pages: &mut Pages<impl Write>, mut children: Vec<Child>) -> io::Result<Child> {
    let (mut elements, mut keys) = (Vec::new(), Vec::new());
    for child in &children {
        elements.put_u32_le((children.len() * ELEMENT_BYTES - elements.len() + keys.len()) as u32);
        elements.put_u32_le(child.first_key.len() as u32);
        elements.put_u64_le(child.page);
        keys.put_slice(&child.first_key);
    }
    let page = pages.write(BRANCH_PAGE, children.len(), &[&elements, &keys])?;
    Ok(Child { first_key: children.swap_remove(0).first_key, page })
}
