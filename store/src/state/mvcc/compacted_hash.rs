//! HashKV at the compact revision itself: the hash as it was before that compaction.
//!
//! That hash covers the versions up to the prior compact revision that are still live, which stay readable, and then the history
//! between the two compact revisions, which is removed. So the compactor checksums that history as it scans it and stores the
//! result in `meta`; the two checksums are combined on request.
//! Guarantees: the same result at every stage of removal, on every member, and after a restart.
//! Does not: answer for earlier compactions, or for one that a binary without this record worked on.
//! Source: etcd `server/storage/mvcc/hash.go`, which keeps the hashes of its last ten compactions in memory.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::compact::Progress;
use super::error::Error;
use super::hash::{Hashed, append_change};
use super::revision::{Compaction, Revision};
use super::view::View;
use crate::storage::engine::{Batch, Family, Snapshot, schema};

/// The checksum of the history that one compaction removes: the record `META_COMPACTED_HASH`.
#[derive(Clone, Copy, Debug)]
pub(super) struct HistoryChecksum {
    /// The compact revision.
    revision: i64,
    crc: u32,
    /// Length of the checksummed input.
    bytes: u64,
}

impl HistoryChecksum {
    /// The checksum of no history, for a compaction that starts.
    pub(super) fn new(compaction: &Compaction) -> HistoryChecksum {
        HistoryChecksum { revision: compaction.revision, crc: 0, bytes: 0 }
    }

    /// The stored checksum, if it is of the compaction at `revision` and stopped at the row `next` (`None`: it is complete).
    pub(super) fn load(
        snapshot: &dyn Snapshot,
        revision: i64,
        next: Option<Revision>,
    ) -> Result<Option<HistoryChecksum>, Error> {
        let stored = snapshot.get(Family::Meta, schema::META_COMPACTED_HASH)?.and_then(decode);
        Ok(stored.filter(|(checksum, at)| checksum.revision == revision && *at == next).map(|(checksum, _)| checksum))
    }

    /// Adds a row of History if `compaction` is the one that removes it from the hash.
    pub(super) fn add(
        &mut self,
        view: &View<'_>,
        compaction: &Compaction,
        at: Revision,
        value: &[u8],
    ) -> Result<(), Error> {
        if compaction.prior < at.main && at.main <= compaction.revision {
            let (crc, bytes) = append_change(view, self.crc, &schema::revision(at.main, at.sub), value)?;
            self.crc = crc;
            self.bytes += bytes as u64;
        }
        Ok(())
    }

    /// Stores it, with the first row that it does not cover yet.
    pub(super) fn save(&self, next: Option<Revision>, batch: &mut Batch) {
        let mut out = BytesMut::with_capacity(32);
        out.put_i64(self.revision);
        out.put_u32(self.crc);
        out.put_u64(self.bytes);
        if let Some(next) = next {
            out.put_slice(&schema::revision(next.main, next.sub));
        }
        batch.put(Family::Meta, schema::META_COMPACTED_HASH, out);
    }
}

fn decode(mut from: Bytes) -> Option<(HistoryChecksum, Option<Revision>)> {
    let (revision, crc, bytes) = (from.try_get_i64().ok()?, from.try_get_u32().ok()?, from.try_get_u64().ok()?);
    let next = if from.is_empty() { None } else { Some(schema::read_revision(&from)?.into()) };
    Some((HistoryChecksum { revision, crc, bytes }, next))
}

impl View<'_> {
    /// The response to HashKV at `revision`. Like [`View::hash_kv`], except at the compact revision itself, where it is the hash
    /// from before that compaction.
    pub(crate) fn hash_for_client(&self, revision: i64) -> Result<Hashed, Error> {
        self.sound()?;
        let Compaction { revision: compacted, prior, .. } = self.compaction();
        if revision <= 0 || revision != compacted {
            return self.hash_kv(revision);
        }
        // The history that the compactor has passed may have lost its deferred values, so its checksum is used for that part.
        let progress = Progress::load(|key| self.snapshot().get(Family::Meta, key))?;
        let is_done = progress.base >= compacted;
        let next = progress.running.filter(|running| running.revision == compacted).map(|_| progress.next);
        let passed =
            if is_done || next.is_some() { HistoryChecksum::load(self.snapshot(), compacted, next)? } else { None };
        let is_staged = progress.base > prior || progress.running.is_some_and(|running| running.is_stage());
        if (is_done || is_staged) && passed.is_none() {
            return self.hash_kv(revision);
        }
        let (mut hash, mut rest) = (self.hash_kept(prior, revision)?, Revision::after(prior));
        if let Some(passed) = passed {
            let bytes = usize::try_from(passed.bytes)
                .map_err(|_| Error::undecodable(Family::Meta, schema::META_COMPACTED_HASH))?;
            hash = crc32c::crc32c_combine(hash, passed.crc, bytes);
            rest = rest.max(next.unwrap_or(Revision::after(revision)));
        }
        let hash = self.hash_history(hash, rest, revision)?;
        Ok(Hashed { hash, compact_revision: prior, hash_revision: revision })
    }
}
