//! Which keys take the space that the size account counts. Reads no value that is stored apart from its key.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::error::Error;
use super::events::read_change;
use super::key_range::KeyRange;
use super::live::{Live as _, stop_at_error};
use super::size::row_bytes;
use super::view::View;
use crate::storage::engine::schema::{self, HistoryHeader};
use crate::storage::engine::{Direction, Family};

/// The size account's counters after a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) revision: i64,
    /// Bytes of all rows ever written.
    pub(crate) written: i64,
    /// Bytes of the newest rows of the keys that exist.
    pub(crate) live: i64,
}

/// A row of the history.
pub(crate) struct Written<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) is_delete: bool,
    pub(crate) bytes: i64,
    /// The bytes of the row that it replaced or deleted, or 0.
    pub(crate) replaced: i64,
    /// The bytes of all later rows.
    pub(crate) later: i64,
}

impl View<'_> {
    /// Visits the rows after `since`, which must not be compacted, from the newest to the oldest.
    pub(crate) fn written_since(
        &self,
        since: Mark,
        visit: &mut dyn FnMut(Written<'_>) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        self.sound()?;
        let newest = self.mark();
        if since.revision >= newest.revision {
            return Ok(());
        }
        // A row's size is the difference of its counters and those of the row before, so each is visited one step late.
        let mut pending: Option<HistoryHeader> = None;
        let mut pending_key = Vec::new();
        let mut emit = |row: HistoryHeader, key: &[u8], written_before: i64, live_before: i64| {
            let bytes = row.written - written_before;
            let replaced = if row.delete { 0 } else { bytes } - (row.live - live_before);
            visit(Written { key, is_delete: row.delete, bytes, replaced, later: newest.written - row.written })
        };
        let from = schema::revision(since.revision + 1, 0);
        let to = schema::revision(newest.revision + 1, 0);
        let mut result = Ok(());
        self.snapshot().scan(Family::History, &from, Some(&to), Direction::Descending, &mut |row, value| {
            let step = read_change(row, value).and_then(|(_, key)| {
                let (header, _) =
                    HistoryHeader::decode(value).ok_or_else(|| Error::undecodable(Family::History, row))?;
                if let Some(later) = pending.take()
                    && emit(later, &pending_key, header.written, header.live).is_break()
                {
                    return Ok(ControlFlow::Break(()));
                }
                pending = Some(header);
                key.clone_into(&mut pending_key);
                Ok(ControlFlow::Continue(()))
            });
            stop_at_error(&mut result, step)
        })?;
        result?;
        if let Some(oldest) = pending {
            let _last = emit(oldest, &pending_key, since.written, since.live);
        }
        Ok(())
    }

    /// Visits the keys from `from` on in their order, each with the bytes of its row.
    pub(crate) fn live_rows(
        &self,
        from: Bytes,
        visit: &mut dyn FnMut(&[u8], i64) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        self.sound()?;
        let keys = KeyRange::Span(from, None);
        self.visit(&keys, self.revision(), Direction::Ascending, &mut |row| {
            Ok(visit(row.key, row_bytes(row.record_bytes())))
        })
    }

    /// How many keys a lease has, as far as `keys_max`.
    pub(crate) fn count_lease_keys(&self, lease: i64, keys_max: usize) -> Result<usize, Error> {
        let mut count = 0;
        self.lease_keys_while(lease, b"", &mut || {
            count += 1;
            count < keys_max
        })?;
        Ok(count)
    }

    /// The bytes of a key's row, or 0 if it does not exist.
    pub(crate) fn live_row_bytes(&self, key: &Bytes) -> Result<i64, Error> {
        self.sound()?;
        let mut bytes = 0;
        self.visit(&KeyRange::One(key.clone()), self.revision(), Direction::Ascending, &mut |row| {
            bytes = row_bytes(row.record_bytes());
            Ok(ControlFlow::Break(()))
        })?;
        Ok(bytes)
    }
}
