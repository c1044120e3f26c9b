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
use crate::engine::{Direction, Family, schema};

impl View<'_> {
    /// The put that made the version at `at` of `key`, whose newest change is `newest` > `at`; `None` if it did not exist.
    fn locate(&self, key: &[u8], newest: Revision, earlier: List<'_>, at: i64) -> Result<Option<Revision>, Error> {
        let mut found = earlier.find(newest, at);
        if found == Some(Found::InChunks) {
            let [from, to] = [at + 1, i64::MAX].map(|main| chunk_row(key, Revision { main, sub: 0 }));
            self.snapshot().scan(Family::Graves, &from, Some(&to), Direction::Ascending, &mut |row, value| {
                found = read_chunk_row(row).zip(List::read(value)).and_then(|((_, next), list)| list.find(next, at));
                ControlFlow::Break(())
            })?;
        }
        match found {
            Some(Found::Version(version)) => Ok(version),
            Some(Found::InHistory(oldest)) => self.follow_pointers(oldest, at),
            Some(Found::InChunks) => Err(Error::missing(Family::Graves, &chunk_row(key, newest))),
            None => Err(Error::undecodable(Family::Latest, &schema::key(key))),
        }
    }

    /// Like [`View::locate`], for changes from before format 3.
    fn follow_pointers(&self, mut revision: Revision, at: i64) -> Result<Option<Revision>, Error> {
        loop {
            let (header, _) = self.history(revision)?;
            let Some(previous) = header.previous.map(Revision::from) else { return Ok(None) };
            if previous.main <= at {
                return Ok((!header.created).then_some(previous));
            }
            revision = previous;
        }
    }

    /// Visits the version at `at` of the key whose current row is `latest`.
    fn visit_live(&self, latest: Row<'_>, at: i64, visit: &mut VisitRow<'_>) -> Result<ControlFlow<()>, Error> {
        if latest.revision.main <= at {
            return visit(latest);
        }
        let version = self.locate(latest.key, latest.revision, latest.earlier, at)?;
        version.map_or(Ok(ControlFlow::Continue(())), |revision| visit(Row::located(latest.key, revision)))
    }

    /// The same for a key that was deleted after `at`.
    fn visit_dead(
        &self,
        (key, grave): (&[u8], &Grave),
        at: i64,
        visit: &mut VisitRow<'_>,
    ) -> Result<ControlFlow<()>, Error> {
        let version = self.locate(key, grave.revision, grave.earlier.list(), at)?;
        version.map_or(Ok(ControlFlow::Continue(())), |revision| visit(Row::located(key, revision)))
    }

    pub(super) fn visit_one_old(&self, key: &[u8], at: i64, visit: &mut VisitRow<'_>) -> Result<(), Error> {
        let row = schema::key(key);
        if let Some(value) = self.snapshot().get(Family::Latest, &row)? {
            return self.visit_live(read_latest(&row, &value)?, at, visit).map(drop);
        }
        match self.grave(key)?.filter(|grave| grave.revision.main > at) {
            Some(grave) => self.visit_dead((key, &grave), at, visit).map(drop),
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
        let mut stopped = false;
        self.snapshot().scan(Family::Latest, &from, Some(&to), direction, &mut |row, value| {
            let step = read_latest(row, value).and_then(|latest| {
                while let Some((key, grave)) = graves.next_before(Some(latest.key))? {
                    if self.visit_dead((&key, &grave), at, visit)?.is_break() {
                        return Ok(ControlFlow::Break(()));
                    }
                }
                self.visit_live(latest, at, visit)
            });
            let flow = stop_at_error(&mut result, step);
            stopped = flow.is_break();
            flow
        })?;
        result?;
        while !stopped && let Some((key, grave)) = graves.next_before(None)? {
            stopped = self.visit_dead((&key, &grave), at, visit)?.is_break();
        }
        Ok(())
    }

    /// Counts the keys of `range` at `at` one by one. A key that was created by then needs no lookup.
    pub(super) fn walk(&self, range: &KeyRange, at: i64) -> Result<i64, Error> {
        let mut count = 0;
        self.visit(range, self.revision(), Direction::Ascending, &mut |row| {
            let existed = row.revision.main <= at
                || row.read()?.create_revision <= at
                || self.locate(row.key, row.revision, row.earlier, at)?.is_some();
            count += i64::from(existed);
            Ok(ControlFlow::Continue(()))
        })?;
        if at < self.revision() {
            let mut graves = Graves::new(self.snapshot(), range, at, Direction::Ascending);
            while let Some((key, grave)) = graves.next_before(None)? {
                count += i64::from(self.locate(&key, grave.revision, grave.earlier.list(), at)?.is_some());
            }
        }
        Ok(count)
    }
}
