//! Versions in revision order, which a hash and an export need, from rows that are stored by key.
//!
//! Each pass over the keys keeps the smallest revisions above those of the last pass, as many as fit a bound on memory.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::ops::ControlFlow;

use super::apart::record_of_event;
use super::compact::base_row;
use super::error::Error;
use super::revision::Revision;
use super::view::View;
use crate::storage::engine::{Family, schema};

/// What a pass holds of a version until its turn.
pub(super) trait Held {
    /// Whether its record is in Base or History, and is wanted.
    fn is_apart(&self) -> bool;

    /// What it has allocated.
    fn heap_bytes(&self) -> usize {
        0
    }
}

/// Ordered by revision alone.
pub(super) struct Kept<T> {
    pub revision: Revision,
    pub held: T,
}

impl<T> Ord for Kept<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.revision.cmp(&other.revision)
    }
}

impl<T> PartialOrd for Kept<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> PartialEq for Kept<T> {
    fn eq(&self, other: &Self) -> bool {
        self.revision == other.revision
    }
}

impl<T> Eq for Kept<T> {}

/// The smallest revisions that fit: the largest goes when there is no room.
pub(super) struct Oldest<T> {
    kept: BinaryHeap<Kept<T>>,
    bytes: usize,
    bytes_max: usize,
    /// The smallest that had to go: nothing from there on is held, or the next pass would begin above a gap.
    ceiling: Option<Revision>,
}

impl<T: Held> Oldest<T> {
    pub(super) fn new(bytes_max: usize) -> Oldest<T> {
        Oldest { kept: BinaryHeap::new(), bytes: 0, bytes_max, ceiling: None }
    }

    pub(super) fn has_room_for(&self, revision: Revision) -> bool {
        self.ceiling.is_none_or(|ceiling| revision < ceiling)
    }

    /// Calls `held` only if there is room.
    pub(super) fn offer(&mut self, revision: Revision, held: impl FnOnce() -> T) {
        if !self.has_room_for(revision) {
            return;
        }
        let held = held();
        self.bytes += size_of::<Kept<T>>() + held.heap_bytes();
        self.kept.push(Kept { revision, held });
        // One stays, however large, so that each pass gets on.
        while self.bytes > self.bytes_max && self.kept.len() > 1 {
            let gone = self.kept.pop().expect("more than one is held");
            self.bytes -= size_of::<Kept<T>>() + gone.held.heap_bytes();
            self.ceiling = Some(gone.revision);
        }
    }

    /// The revision after which another pass has to go on, unless everything that was offered is held.
    pub(super) fn resume_after(&self) -> Option<Revision> {
        self.ceiling.and(self.kept.peek()).map(|last| last.revision)
    }

    /// Visits the versions in order. One that is apart comes with its record, unless [`Live::record`] has to find that.
    ///
    /// [`Live::record`]: super::live::Live::record
    pub(super) fn visit(self, view: &View<'_>, visit: &mut VisitKept<'_, T>) -> Result<ControlFlow<()>, Error> {
        let mut kept = self.kept.into_vec();
        kept.sort_unstable();
        let (base, mut rest, mut result) = (view.base()?, kept.iter().peekable(), Ok(ControlFlow::Continue(())));
        for (family, is_base) in [(Family::Base, true), (Family::History, false)] {
            let mut apart = kept.iter().filter(|it| it.held.is_apart() && (it.revision.main <= base) == is_base);
            let Some(first) = apart.next() else { continue };
            let end = base_row(Revision::after(apart.next_back().unwrap_or(first).revision.main));
            view.snapshot().scan_bulk(family, &base_row(first.revision), Some(&end), &mut |row, value| {
                let at = schema::read_revision(row).map(Revision::from);
                while let Some(next) = rest.next_if(|next| Some(next.revision) <= at) {
                    let record = if is_base { Some(value) } else { record_of_event(value) };
                    result = visit(next, record.filter(|_| Some(next.revision) == at && next.held.is_apart()));
                    if !matches!(result, Ok(ControlFlow::Continue(()))) {
                        return ControlFlow::Break(());
                    }
                }
                ControlFlow::Continue(())
            })?;
            if !matches!(result, Ok(ControlFlow::Continue(()))) {
                return result;
            }
        }
        for next in rest {
            if visit(next, None)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        result
    }
}

type VisitKept<'a, T> = dyn FnMut(&Kept<T>, Option<&[u8]>) -> Result<ControlFlow<()>, Error> + 'a;
