//! Scans the buckets of a database, one path from the root in memory at a time. The free list is never read.

use std::io::{Read, Seek, SeekFrom};

use bytes::{Buf, Bytes};

use super::meta::Meta;
use super::node::{Element, Header, Node};
use super::{BUCKET_HEADER_BYTES, NODE_BYTES_MAX};
use crate::Error;

/// Every branch has at least two children, so no real tree is deeper.
const DEPTH_MAX: usize = 64;

/// The most buckets that a database may have. etcd has about ten.
const BUCKETS_MAX: usize = 1024;

/// An open database.
pub struct Database<R> {
    input: R,
    meta: Meta,
    bytes_read: u64,
}

/// A top-level bucket.
#[derive(Clone, Debug)]
pub struct Bucket {
    /// Its name.
    pub name: Bytes,
    root: Root,
}

#[derive(Clone, Debug)]
enum Root {
    Page(u64),
    Inline { page: u64, leaf: Bytes },
}

impl<R: Read + Seek> Database<R> {
    /// Reads the header. Bytes after the last page, such as a digest, are ignored.
    ///
    /// # Errors
    /// [`Error::Foreign`], [`Error::Truncated`], [`Error::Io`].
    pub fn open(mut input: R) -> Result<Database<R>, Error> {
        let found = input.seek(SeekFrom::End(0))?;
        let meta = Meta::newest(&mut input, found)?;
        let required = meta.pages.saturating_mul(meta.page_bytes.into());
        if found < required {
            return Err(Error::Truncated { found, required });
        }
        Ok(Database { input, meta, bytes_read: 0 })
    }

    /// The size of all pages, free ones included.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.meta.pages * u64::from(self.meta.page_bytes)
    }

    /// The id of the commit that it was opened at.
    #[must_use]
    pub fn transaction(&self) -> u64 {
        self.meta.transaction
    }

    /// All buckets, by name.
    ///
    /// # Errors
    /// [`Error::Page`], [`Error::Io`].
    pub fn buckets(&mut self) -> Result<Vec<Bucket>, Error> {
        let mut root = self.scan(Root::Page(self.meta.root));
        let mut buckets = Vec::new();
        while let Some(Found { page, key, mut value, is_bucket }) = root.advance()? {
            if !is_bucket || value.len() < BUCKET_HEADER_BYTES {
                return Err(Error::Page { page, reason: "a top-level record is not a bucket" });
            }
            if buckets.len() == BUCKETS_MAX {
                return Err(Error::Foreign { expected: "an etcd database", reason: "it has too many buckets" });
            }
            let leaf = value.slice(BUCKET_HEADER_BYTES..);
            let root = match value.get_u64_le() {
                0 => Root::Inline { page, leaf },
                root => Root::Page(root),
            };
            buckets.push(Bucket { name: key, root });
        }
        Ok(buckets)
    }

    /// The records of `bucket`, by key.
    pub fn records(&mut self, bucket: &Bucket) -> Records<'_, R> {
        self.scan(bucket.root.clone())
    }

    /// The records of `bucket` from the page on that would have `key`: those from `key` on, and some before it.
    pub fn records_from(&mut self, bucket: &Bucket, key: &[u8]) -> Records<'_, R> {
        Records { from: Some(Bytes::copy_from_slice(key)), ..self.records(bucket) }
    }

    fn scan(&mut self, root: Root) -> Records<'_, R> {
        let visited = vec![0; self.meta.pages.div_ceil(8) as usize];
        Records { database: self, root: Some(root), path: Vec::new(), visited, previous: None, from: None }
    }

    fn read_node(&mut self, page: u64, visited: &mut [u8]) -> Result<Node, Error> {
        let damaged = |reason| Error::Page { page, reason };
        if !(2..self.meta.pages).contains(&page) {
            return Err(damaged("the tree refers to it, but the database has no such page"));
        }
        let page_bytes = self.meta.page_bytes as usize;
        let mut bytes = vec![0; page_bytes];
        self.input.seek(SeekFrom::Start(page * page_bytes as u64))?;
        self.input.read_exact(&mut bytes)?;
        let header = Header::decode(&bytes).filter(|header| header.id == page);
        let span = u64::from(header.ok_or_else(|| damaged("it has the id of another page"))?.overflow) + 1;
        if span > self.meta.pages - page || span * page_bytes as u64 > NODE_BYTES_MAX {
            return Err(damaged("its overflow pages exceed the database or 1 GiB"));
        }
        for id in page..page + span {
            let (byte, bit) = (&mut visited[(id / 8) as usize], 1 << (id % 8));
            if *byte & bit != 0 {
                return Err(damaged("the tree refers to it twice"));
            }
            *byte |= bit;
        }
        bytes.resize(span as usize * page_bytes, 0);
        self.input.read_exact(&mut bytes[page_bytes..])?;
        self.bytes_read += bytes.len() as u64;
        Node::new(page, bytes.into())
    }
}

struct Found {
    page: u64,
    key: Bytes,
    value: Bytes,
    is_bucket: bool,
}

/// The keys and values of a bucket, keys ascending. Ends after the first error.
pub struct Records<'a, R> {
    database: &'a mut Database<R>,
    /// Until it has been read.
    root: Option<Root>,
    path: Vec<Node>,
    /// A bit for each page.
    visited: Vec<u8>,
    previous: Option<Bytes>,
    from: Option<Bytes>,
}

impl<R: Read + Seek> Records<'_, R> {
    /// The bytes that all scans of the database have read so far.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.database.bytes_read
    }

    fn advance(&mut self) -> Result<Option<Found>, Error> {
        match self.root.take() {
            Some(Root::Page(page)) => self.descend(page)?,
            Some(Root::Inline { page, leaf }) => match Node::new(page, leaf)? {
                node if node.is_leaf => self.path.push(node),
                _ => return Err(Error::Page { page, reason: "an inline bucket is not a leaf" }),
            },
            None => {}
        }
        while let Some(node) = self.path.last_mut() {
            let page = node.page;
            match node.next()? {
                None => drop(self.path.pop()),
                Some(Element::Child(child)) => self.descend(child)?,
                Some(Element::Record { key, value, is_bucket }) => {
                    if self.previous.replace(key.clone()).is_some_and(|previous| previous >= key) {
                        return Err(Error::Page { page, reason: "its keys are out of order" });
                    }
                    return Ok(Some(Found { page, key, value, is_bucket }));
                }
            }
        }
        Ok(None)
    }

    fn descend(&mut self, page: u64) -> Result<(), Error> {
        if self.path.len() == DEPTH_MAX {
            return Err(Error::Page { page, reason: "it is too deep in the tree" });
        }
        let mut node = self.database.read_node(page, &mut self.visited)?;
        self.from.iter().for_each(|key| node.seek(key));
        self.path.push(node);
        Ok(())
    }
}

impl<R: Read + Seek> Iterator for Records<'_, R> {
    type Item = Result<(Bytes, Bytes), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let record = self.advance().transpose()?.and_then(|Found { page, key, value, is_bucket }| {
            if is_bucket { Err(Error::Page { page, reason: "it holds a nested bucket" }) } else { Ok((key, value)) }
        });
        if record.is_err() {
            self.path.clear();
        }
        Some(record)
    }
}
