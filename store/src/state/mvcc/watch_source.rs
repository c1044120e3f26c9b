//! History for the watch hub: its door `watch::Source` onto this room.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::error::Error;
use super::key_range::KeyRange;
use super::store::Mvcc;
use crate::state::watch::{self, End, RevisionEvents, Source, SourceError};

impl Source for Mvcc {
    fn revision(&self) -> i64 {
        Mvcc::revision(self)
    }

    fn compact_revision(&self) -> i64 {
        Mvcc::compact_revision(self)
    }

    fn jump_over(&self, start: i64) -> Option<i64> {
        if start == self.shared.partial.load(Ordering::Acquire) {
            return Some(start + 1);
        }
        self.shared.jumps.read().unwrap_or_else(PoisonError::into_inner).overtakes_watch(start)
    }

    fn events(&self, from: i64, revisions_max: usize, bytes_max: usize) -> Result<Vec<RevisionEvents>, SourceError> {
        self.read(|view| view.events(from, revisions_max, bytes_max)).map_err(failed)
    }

    fn search(
        &self,
        range: &watch::KeyRange,
        from: i64,
        keys_max: usize,
        bytes_max: usize,
    ) -> Result<Option<(i64, Vec<RevisionEvents>)>, SourceError> {
        let range = match range.clone() {
            watch::KeyRange::Key(key) => KeyRange::One(key),
            watch::KeyRange::Range(first, End::At(end)) => KeyRange::Span(first, Some(end)),
            watch::KeyRange::Range(first, End::Open) => KeyRange::Span(first, None),
        };
        let found = self.read(|view| {
            Ok(view.search_events(&range, from, keys_max, bytes_max)?.map(|events| (view.revision(), events)))
        });
        found.map_err(failed)
    }

    fn previous(&self, key: &[u8], previous: (i64, i64)) -> Result<Option<Bytes>, SourceError> {
        self.read(|view| view.previous(key, previous)).map_err(failed)
    }
}

fn failed(error: Error) -> SourceError {
    match error {
        Error::Compacted => SourceError::Compacted,
        other => SourceError::Failed(other.to_string()),
    }
}
