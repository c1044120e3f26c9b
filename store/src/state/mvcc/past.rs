//! Reads at an old revision: Latest and Graves merged, and each key that has changed since looked up in its list.

use std::ops::ControlFlow;

use super::earlier::{Found, List, chunk_row, read_chunk_row};
use super::error::Error;
use super::graves::Graves;
use super::key_range::KeyRange;
use super::key_row::{Grave, read_latest};
use super::live::{Live, Row, VisitRow, stop_at_error};
use super::revision::Revision;
use super::view::View;
use crate::storage::engine::{Direction, Family, Seek, schema};

/// Finds the versions at one revision.
struct Locator<'a> {
    view: &'a View<'a>,
    at: i64,
    /// Created for the first chunk.
    seek: Option<Box<Seek<'a>>>,
}

impl<'a> Locator<'a> {
    fn new(view: &'a View<'a>, at: i64) -> Locator<'a> {
        Locator { view, at, seek: None }
    }

    /// The put that made the version at `at` of `key`, whose newest change is `newest` > `at`; `None` if it did not exist.
    fn locate(&mut self, key: &[u8], newest: Revision, earlier: List<'_>) -> Result<Option<Revision>, Error> {
        let Locator { view, at, .. } = *self;
        let mut found = earlier.find(newest, at);
        if found == Some(Found::InChunks) {
            let seek = self.seek.get_or_insert_with(|| view.snapshot().seeker(Family::Graves));
            seek(&chunk_row(key, Revision::after(at)), &mut |row, value| {
                if let Some((_, next)) = read_chunk_row(row).filter(|(of, _)| *of == key) {
                    found = List::read(value).and_then(|list| list.find(next, at));
                }
            })?;
        }
        match found {
            Some(Found::Version(version)) => Ok(version),
            Some(Found::InHistory(oldest)) => self.follow_pointers(oldest),
            Some(Found::InChunks) => Err(Error::missing(Family::Graves, &chunk_row(key, newest))),
            None => Err(Error::undecodable(Family::Latest, &schema::key(key))),
        }
    }

    /// Like [`Locator::locate`], for changes from before format 3.
    fn follow_pointers(&self, mut revision: Revision) -> Result<Option<Revision>, Error> {
        loop {
            let (header, _) = self.view.history(revision)?;
            let Some(previous) = header.previous.map(Revision::from) else { return Ok(None) };
            if previous.main <= self.at {
                return Ok((!header.created).then_some(previous));
            }
            revision = previous;
        }
    }

    /// Visits the version of the key whose current row is `latest`.
    fn visit_live(&mut self, latest: Row<'_>, visit: &mut VisitRow<'_>) -> Result<ControlFlow<()>, Error> {
        if latest.revision.main <= self.at {
            return visit(latest);
        }
        let version = self.locate(latest.key, latest.revision, latest.earlier)?;
        version.map_or(Ok(ControlFlow::Continue(())), |revision| visit(Row::located(latest.key, revision)))
    }

    /// The same for a key that has been deleted since.
    fn visit_dead(&mut self, key: &[u8], grave: &Grave, visit: &mut VisitRow<'_>) -> Result<ControlFlow<()>, Error> {
        let version = self.locate(key, grave.revision, grave.earlier.list())?;
        version.map_or(Ok(ControlFlow::Continue(())), |revision| visit(Row::located(key, revision)))
    }
}

impl View<'_> {
    pub(super) fn visit_one_old(&self, key: &[u8], at: i64, visit: &mut VisitRow<'_>) -> Result<(), Error> {
        let (row, mut locator) = (schema::key(key), Locator::new(self, at));
        if let Some(value) = self.snapshot().get(Family::Latest, &row)? {
            return locator.visit_live(read_latest(&row, &value)?, visit).map(drop);
        }
        match self.grave(key)?.filter(|grave| grave.revision.main > at) {
            Some(grave) => locator.visit_dead(key, &grave, visit).map(drop),
            None => Ok(()),
        }
    }

    pub(super) fn visit_old(
        &self,
        range: &KeyRange,
        at: i64,
        direction: Direction,
        visit: &mut VisitRow<'_>,
    ) -> Result<(), Error> {
        let mut graves = Graves::new(self.snapshot(), range, at, direction);
        let (from, to) = range.rows();
        let mut result = Ok(());
        let (mut locator, mut stopped) = (Locator::new(self, at), false);
        self.snapshot().scan(Family::Latest, &from, Some(&to), direction, &mut |row, value| {
            let step = read_latest(row, value).and_then(|latest| {
                while let Some((key, grave)) = graves.next_before(Some(latest.key))? {
                    if locator.visit_dead(&key, &grave, visit)?.is_break() {
                        return Ok(ControlFlow::Break(()));
                    }
                }
                locator.visit_live(latest, visit)
            });
            let flow = stop_at_error(&mut result, step);
            stopped = flow.is_break();
            flow
        })?;
        result?;
        while !stopped && let Some((key, grave)) = graves.next_before(None)? {
            stopped = locator.visit_dead(&key, &grave, visit)?.is_break();
        }
        Ok(())
    }

    /// Counts the keys of `range` at `at` one by one. A key that was created by then needs no lookup.
    pub(super) fn walk(&self, range: &KeyRange, at: i64) -> Result<i64, Error> {
        if at >= self.revision() && matches!(range, KeyRange::Span(..)) {
            return self.count_rows(range);
        }
        let (mut locator, mut count) = (Locator::new(self, at), 0);
        self.visit(range, self.revision(), Direction::Ascending, &mut |row| {
            let existed = row.revision.main <= at
                || row.read()?.create_revision <= at
                || locator.locate(row.key, row.revision, row.earlier)?.is_some();
            count += i64::from(existed);
            Ok(ControlFlow::Continue(()))
        })?;
        if at < self.revision() {
            let mut graves = Graves::new(self.snapshot(), range, at, Direction::Ascending);
            while let Some((key, grave)) = graves.next_before(None)? {
                count += i64::from(locator.locate(&key, grave.revision, grave.earlier.list())?.is_some());
            }
        }
        Ok(count)
    }

    /// The present needs no row decoded.
    fn count_rows(&self, range: &KeyRange) -> Result<i64, Error> {
        let ((from, to), mut count) = (range.rows(), 0);
        if !range.is_empty() {
            self.snapshot().scan(Family::Latest, &from, Some(&to), Direction::Ascending, &mut |_, _| {
                count += 1;
                ControlFlow::Continue(())
            })?;
        }
        Ok(count)
    }
}
