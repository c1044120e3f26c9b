//! The first rows of a list in one order, under changes. No I/O.
//!
//! Its rows are always a prefix of the sorted list. A row that sorts behind them is only counted, so removals shorten the prefix.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::Deserialize;

use crate::table::{Column, PAGE_ROWS, Position, Row, Table};

/// The sort key, and the object's namespace and name.
type Key = ((i64, String), String);

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum Change {
    Added,
    Modified,
    Deleted,
    Bookmark,
}

pub(super) struct Window {
    sort: String,
    is_reversed: bool,
    rows_max: usize,
    columns: Vec<Column>,
    /// With the time at which each was read.
    rows: BTreeMap<Key, (Row, Instant)>,
    total: usize,
    version: String,
    begun: Instant,
}

impl Window {
    /// Orders by the column `sort`, or in reverse by `-sort`.
    pub(super) fn new(sort: &str, rows_max: usize, now: Instant) -> Window {
        let (columns, rows, total, version) = Default::default();
        let (sort, is_reversed) = (sort.trim_start_matches('-').to_owned(), sort.starts_with('-'));
        Window { sort, is_reversed, rows_max, columns, rows, total, version, begun: now }
    }

    /// Applies a chunk of the list as [`Change::Added`], or an event of its watch.
    pub(super) fn apply(&mut self, change: Change, table: Table, now: Instant) {
        if self.columns.is_empty() {
            self.columns = table.column_definitions.unwrap_or_default();
        }
        self.version = table.metadata.resource_version;
        for row in table.rows.into_iter().flatten() {
            let id = format!("{}/{}", row.namespace(), row.name());
            if matches!(change, Change::Modified | Change::Deleted) {
                self.rows.retain(|(_, other), _| *other != id);
                self.total = self.total.saturating_sub(1);
            }
            if matches!(change, Change::Added | Change::Modified) {
                let later = (now - self.begun).as_secs().cast_signed();
                self.insert((row.sort_key(&self.columns, &self.sort, later), id), row, now);
            }
        }
    }

    fn insert(&mut self, key: Key, row: Row, now: Instant) {
        let last = if self.is_reversed { self.rows.first_key_value() } else { self.rows.last_key_value() };
        if self.rows.len() == self.total || last.is_some_and(|(last, _)| (key < *last) != self.is_reversed) {
            self.rows.insert(key, (row, now));
        }
        self.total += 1;
        if self.rows.len() > self.rows_max {
            drop(if self.is_reversed { self.rows.pop_first() } else { self.rows.pop_last() });
        }
    }

    /// Whether it has the whole page after `skip` rows.
    pub(super) fn covers(&self, skip: usize) -> bool {
        self.rows.len() >= self.total.min(skip + PAGE_ROWS)
    }

    fn shown(&self, skip: usize) -> Vec<&(Row, Instant)> {
        match self.is_reversed {
            true => self.rows.values().rev().skip(skip).take(PAGE_ROWS).collect(),
            false => self.rows.values().skip(skip).take(PAGE_ROWS).collect(),
        }
    }

    pub(super) fn page(&self, skip: usize) -> Table {
        let remaining_item_count = Some(self.total.saturating_sub(skip + PAGE_ROWS));
        Table {
            metadata: Position { resource_version: self.version.clone(), next: String::new(), remaining_item_count },
            column_definitions: Some(self.columns.clone()),
            rows: Some(self.shown(skip).into_iter().map(|(row, _)| row.clone()).collect()),
            items: None,
        }
    }

    /// The page's rows with an age that only the server can compute, and that is older than `limit`.
    pub(super) fn outdated(&self, skip: usize, limit: Duration, now: Instant) -> Vec<Row> {
        let old = self.shown(skip).into_iter().filter(|(_, read)| now - *read >= limit).map(|(row, _)| row);
        old.filter(|row| row.has_other_ages(&self.columns)).cloned().collect()
    }

    /// Takes a row's new ages. Another version of the object is left to the watch.
    pub(super) fn renew(&mut self, row: Row, now: Instant) {
        let is_same =
            |old: &Row| (old.name(), old.namespace(), old.version()) == (row.name(), row.namespace(), row.version());
        if let Some(entry) = self.rows.values_mut().find(|(old, _)| is_same(old)) {
            *entry = (row, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn table(column: &str, name: &str, cell: &str) -> Table {
        let row = json!({"cells": [cell], "object": {"metadata": {"name": name}}});
        serde_json::from_value(json!({"columnDefinitions": [{"name": column}], "rows": [row]})).unwrap()
    }

    fn names(rows: &[Row]) -> Vec<&str> {
        rows.iter().map(Row::name).collect()
    }

    #[test]
    fn the_rows_stay_a_prefix_of_the_sorted_list() {
        for (sort, seed) in ["N", "-N"].into_iter().cycle().zip(0..40_u64) {
            let (now, mut state) = (Instant::now(), seed);
            let mut random = |bound: u64| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (state >> 33) % bound
            };
            let (mut window, mut all) = (Window::new(sort, 8, now), BTreeMap::new());
            for _ in 0..80 {
                let (name, value) = (random(20).to_string(), random(12));
                let change = match all.insert(name.clone(), value) {
                    None => Change::Added,
                    Some(_) if random(3) > 0 => Change::Modified,
                    Some(_) => all.remove(&name).map(|_| Change::Deleted).unwrap(),
                };
                let before = window.rows.len();
                window.apply(change, table("N", &name, &value.to_string()), now);
                let mut expected: Vec<_> = all.keys().map(String::as_str).collect();
                expected.sort_by_key(|name| all[*name]);
                if sort == "-N" {
                    expected.reverse();
                }
                let page = window.page(0);
                assert!(expected.starts_with(&names(page.rows())), "seed {seed}");
                assert!(
                    (before.saturating_sub(1)..=8).contains(&page.rows().len()) && (all.len() > 1 || window.covers(0))
                );
                assert_eq!((window.total, window.covers(0)), (all.len(), page.rows().len() == all.len()));
            }
        }
    }

    #[test]
    fn ages_that_were_read_at_different_times_are_ordered_and_renewed() {
        let (start, minute) = (Instant::now(), Duration::from_secs(60));
        let (mut window, now) = (Window::new("Last Seen", 8, start), start + minute);
        window.apply(Change::Added, table("Last Seen", "a", "5s"), start);
        window.apply(Change::Added, table("Last Seen", "b", "30s"), now);
        assert_eq!(names(&window.outdated(0, minute, now)), ["a"]);
        window.renew(table("Last Seen", "a", "65s").rows()[0].clone(), now);
        assert_eq!(window.page(0).rows().iter().map(|row| row.text(0)).collect::<Vec<_>>(), ["30s", "65s"]);
        assert!(window.outdated(0, minute, now).is_empty());
    }
}
