//! Decides whether an informer's cache contains every change up to a revision.

use std::collections::HashSet;

use fairlead_plane_history::Item;

use crate::describe::item;
use crate::run::{Cursor, Epoch, InformerIncarnation, key_ref};

/// A snapshot, and the revision that it must have reached.
pub(super) struct Expected<'a> {
    pub(super) informer: &'a InformerIncarnation<'a>,
    pub(super) pos: usize,
    pub(super) items: &'a [Item],
    pub(super) epoch: &'a Epoch<'a>,
    pub(super) revision: u64,
}

/// The position of the change that a cache lacks, and what is wrong with it.
type Difference = (Option<usize>, String);

/// Reports for each snapshot its first difference from the store.
pub(super) fn compare(mut all: Vec<Expected<'_>>, mut report: impl FnMut(&Expected<'_>, Option<Difference>)) {
    all.sort_by_key(|it| (it.epoch.start, it.revision));
    for all in all.chunk_by(|a, b| a.epoch.start == b.epoch.start) {
        let mut cursor = Cursor::new(all[0].epoch);
        for expected in all {
            cursor.advance(expected.revision);
            report(expected, difference(expected, &cursor));
        }
    }
}

fn difference<'a>(expected: &Expected<'a>, cursor: &Cursor<'a, 'a>) -> Option<Difference> {
    let &Expected { informer, pos, items, epoch, revision } = expected;
    for cached in items.iter().filter(|cached| !informer.deceived.contains(&informer.key(cached))) {
        match epoch.find(&informer.scope.resource, cached) {
            None if epoch.covers(cached.rv, pos) => {
                return Some((None, format!("has {}, which the store does not", item(cached))));
            }
            None => {}
            Some(version) => {
                if let Some(next) = epoch.next(version).filter(|next| next.revision <= revision) {
                    let what = if next.deleted { "deleted" } else { "changed" };
                    return Some((
                        Some(next.pos),
                        format!("has {}, which was {what} at revision {}", item(cached), next.revision),
                    ));
                }
            }
        }
    }
    // Before a restore, the last deletions may not have been observed.
    let selector = informer.selector.as_ref().filter(|_| pos < epoch.complete_before || epoch.end == usize::MAX)?;
    let cached: HashSet<_> = items.iter().map(|cached| informer.key(cached)).collect();
    let missing = cursor.select(selector).into_iter().find(|version| {
        let key = key_ref(&version.object.key);
        !cached.contains(&key) && !informer.deceived.contains(&key) && !epoch.may_have_left(version, selector, pos)
    })?;
    Some((Some(missing.pos), format!("lacks {}", missing.object.key)))
}
