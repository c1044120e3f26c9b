//! Looks up several rows of History or Base.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::compact::base_row;
use super::revision::Revision;
use crate::storage::engine::{Direction, Error, Family, Snapshot, schema};

/// Fewer rows do not pay for an iterator.
const SCANNED_ROWS_MIN: usize = 8;

/// The rows of `revisions`, in their order. Keys that were written in their order have adjacent rows, which one scan reads.
pub(super) fn rows_at(
    snapshot: &dyn Snapshot,
    family: Family,
    revisions: &[Revision],
) -> Result<Vec<Option<Bytes>>, Error> {
    let mut rows = Vec::with_capacity(revisions.len());
    let follows = |a: &Revision, b: &Revision| matches!((b.main - a.main, b.sub - a.sub, b.sub), (0, 1, _) | (1, _, 0));
    if revisions.len() >= SCANNED_ROWS_MIN && revisions.is_sorted_by(follows) {
        let end = base_row(Revision::after(revisions[revisions.len() - 1].main));
        snapshot.scan(family, &base_row(revisions[0]), Some(&end), Direction::Ascending, &mut |row, value| {
            if schema::read_revision(row).map(Revision::from) != Some(revisions[rows.len()]) {
                return ControlFlow::Break(());
            }
            rows.push(Some(Bytes::copy_from_slice(value)));
            if rows.len() < revisions.len() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
    }
    let rest: Vec<Bytes> = revisions[rows.len()..].iter().copied().map(base_row).collect();
    if !rest.is_empty() {
        rows.extend(snapshot.get_many(family, &rest)?);
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::engine::mem::MemEngine;
    use crate::storage::engine::{Batch, Engine};

    #[test]
    fn a_scan_finds_what_gets_find_whichever_row_is_missing_or_not_wanted() {
        let all: Vec<_> = (0..15).map(|number| Revision { main: 2 + number / 3, sub: number % 3 }).collect();
        let without = |at: usize| all.iter().copied().filter(|it| Some(it) != all.get(at)).collect::<Vec<_>>();
        for missing in 0..=all.len() {
            let (engine, mut batch) = (MemEngine::new(), Batch::default());
            without(missing).into_iter().for_each(|at| batch.put(Family::Base, base_row(at), base_row(at)));
            engine.write(batch).unwrap();
            for wanted in (0..=all.len()).map(without) {
                let rows: Vec<_> = wanted.iter().copied().map(base_row).collect();
                let expected = engine.get_many(Family::Base, &rows).unwrap();
                assert_eq!(rows_at(&*engine.snapshot(), Family::Base, &wanted).unwrap(), expected);
            }
        }
    }
}
