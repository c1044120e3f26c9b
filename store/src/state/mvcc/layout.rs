//! The layout: in which form apply writes a change, by the revisions at which the state took on formats 2 and 3.
//!
//! Guarantees: it follows from the log alone, and never goes back.

use bytes::Bytes;

use super::deferred::Deferral;
use super::error::Error;
use super::revision::Revision;
use super::size::row_bytes;
use crate::storage::engine::{self, Batch, Engine, Family, schema};

/// In format 3, a record of this size or more is stored once, apart from its key's row. A list then pays a lookup for it, which
/// costs about as much as scanning this many bytes a few times. Part of the format.
pub(super) const APART_BYTES_MIN: usize = 1200;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Layout {
    deferral: Deferral,
    /// The first revision in format 3: the record `META_INDEXED`.
    indexed_since: Option<i64>,
}

impl Layout {
    pub(super) fn load(meta: impl Fn(&[u8]) -> Result<Option<Bytes>, engine::Error>) -> Result<Layout, Error> {
        let since = meta(schema::META_INDEXED)?.map(|record| record[..].try_into().map(i64::from_be_bytes));
        let indexed_since = since.transpose().map_err(|_| Error::undecodable(Family::Meta, schema::META_INDEXED))?;
        Ok(Layout { deferral: Deferral::load(meta)?, indexed_since })
    }

    /// That of the state in `engine`, which is at `revision`. A restore, an import or a salvage may have left a state that
    /// does not use its format yet: it begins to here.
    pub(super) fn open(engine: &dyn Engine, revision: i64) -> Result<Layout, Error> {
        let meta = |key: &[u8]| engine.get(Family::Meta, key);
        let (mut layout, mut batch) = (Layout::load(meta)?, Batch::default());
        layout.raise(schema::cluster_version_of_format(meta)?, revision, &mut batch);
        if !batch.ops.is_empty() {
            engine.write(batch)?;
        }
        Ok(layout)
    }

    /// Uses the format of `cluster_version` for the changes after `revision`.
    pub(super) fn raise(&mut self, cluster_version: u32, revision: i64, batch: &mut Batch) {
        if cluster_version >= schema::FORMAT_2_CLUSTER_VERSION && !self.deferral.is_on() {
            self.deferral = Deferral::since(revision + 1);
            self.deferral.save(batch);
        }
        if cluster_version >= schema::FORMAT_3_CLUSTER_VERSION && self.indexed_since.is_none() {
            self.indexed_since = Some(revision + 1);
            batch.put(Family::Meta, schema::META_INDEXED, (revision + 1).to_be_bytes().to_vec());
            batch.put(Family::Meta, schema::META_FORMAT, schema::FORMAT_3);
        }
    }

    pub(super) fn indexed_since(self) -> Option<i64> {
        self.indexed_since
    }

    /// Whether a version made at `revision`, which costs `bytes` in the size account, is written to History only.
    pub(super) fn keeps_apart(self, revision: Revision, bytes: i64) -> bool {
        bytes >= row_bytes(APART_BYTES_MIN) && self.is_indexed(revision)
    }

    /// Whether such a version, the `version`th of its key, is written to Latest only. Only format 2 does that.
    pub(super) fn defers(self, revision: Revision, version: i64, bytes: i64) -> bool {
        self.deferral.covers(revision, version, bytes) && !self.is_indexed(revision)
    }

    fn is_indexed(self, revision: Revision) -> bool {
        self.indexed_since.is_some_and(|since| revision.main >= since)
    }
}
