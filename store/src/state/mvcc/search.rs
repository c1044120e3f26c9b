//! The events of a key range, found through its keys: what lets a quiet watch resume without reading all history.
//!
//! Above the compact revision, each key's row in Latest or Graves leads to its newest change, and each change to the one before.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::error::Error;
use super::events::read_event;
use super::key_range::KeyRange;
use super::key_row::{read_grave, read_latest};
use super::live::stop_at_error;
use super::revision::Revision;
use super::view::View;
use crate::state::watch::RevisionEvents;
use crate::storage::engine::{Direction, Family, schema};

/// A range with more changes is not quiet.
const EVENTS_MAX: usize = 1024;

impl View<'_> {
    /// All events of `range` from the revision `from` on. `None` if that takes more than `keys_max` keys, [`EVENTS_MAX`] events or
    /// `bytes_max` of them, or if `from` is not above the compact revision.
    pub(crate) fn search_events(
        &self,
        range: &KeyRange,
        from: i64,
        keys_max: usize,
        bytes_max: usize,
    ) -> Result<Option<Vec<RevisionEvents>>, Error> {
        self.sound()?;
        if from <= self.compact_revision() {
            return Ok(None);
        }
        let Some(mut pending) = self.newest_changes(range, from, keys_max)? else { return Ok(None) };
        let (mut events, mut bytes) = (BTreeMap::new(), 0);
        while let Some(at) = pending.pop() {
            let (row, (_, value)) = (schema::revision(at.main, at.sub), self.history(at)?);
            let (_, event) = read_event(&row, &self.whole_row(&row, &value)?)?;
            pending.extend(event.previous.map(Revision::from).filter(|previous| previous.main >= from));
            bytes += event.encoded.len();
            events.insert(at, event);
            if events.len() > EVENTS_MAX || bytes > bytes_max {
                return Ok(None);
            }
        }
        let mut revisions: Vec<RevisionEvents> = Vec::new();
        for (at, event) in events {
            match revisions.last_mut().filter(|last| last.revision == at.main) {
                Some(last) => last.events.push(event),
                None => revisions.push(RevisionEvents { revision: at.main, events: vec![event] }),
            }
        }
        Ok(Some(revisions))
    }

    /// The newest change of each key of `range` that has changed from `from` on.
    fn newest_changes(&self, range: &KeyRange, from: i64, keys_max: usize) -> Result<Option<Vec<Revision>>, Error> {
        let (first, end) = range.rows();
        let (mut newest, mut keys, mut is_over) = (Vec::new(), 0, false);
        for family in [Family::Latest, Family::Graves] {
            let mut result = Ok(());
            self.snapshot().scan(family, &first, Some(&end), Direction::Ascending, &mut |row, value| {
                let revision = match family {
                    Family::Latest => read_latest(row, value).map(|found| found.revision),
                    _ => read_grave(row, value).map(|found| found.revision),
                };
                let step = revision.map(|revision| {
                    keys += 1;
                    newest.extend(Some(revision).filter(|revision| revision.main >= from));
                    is_over = keys > keys_max || newest.len() > EVENTS_MAX;
                    if is_over { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                });
                stop_at_error(&mut result, step)
            })?;
            result?;
            if is_over {
                return Ok(None);
            }
        }
        Ok(Some(newest))
    }
}
