//! Counts: how many keys of a range exist at a revision, by the cheapest way that is right.
//!
//! A page of a pinned list knows from the page before; else fences tell what is there now, corrected by the events between
//! their revision and the one asked for, or by walking the parts whose keys have changed;
//! else the range is walked, and fences are asked for if it was long.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};

use super::compact::STEP_BYTES_MAX;
use super::error::Error;
use super::events::read_change;
use super::fence::{Fenced, Fences, count_change};
use super::key_range::KeyRange;
use super::live::stop_at_error;
use super::store::{Published, Shared};
use super::view::View;
use crate::storage::engine::{Direction, Engine, Family, schema};

/// Lists under way whose remaining count is remembered.
const REMAINING_MAX: usize = 256;
/// Keys that a count must have walked for fences to be worth their building.
const WORTH_FENCES_KEYS: i64 = 2048;
/// Reading this much of History takes about as long as walking over one key.
const BYTES_PER_KEY_WALKED: i64 = 256;
/// How often new fences are brought forward beside apply. Each round is shorter than the one before.
const CATCH_UP_ROUNDS: usize = 3;

/// What is left of lists under way: (revision, range) → count. A page's answer is the next page's question.
#[derive(Default)]
pub(crate) struct Remaining {
    newest_last: Mutex<VecDeque<(i64, KeyRange, i64)>>,
}

impl Remaining {
    /// What is left of `range`, if a page said so.
    fn get(&self, range: &KeyRange, at: i64) -> Option<i64> {
        let known = self.newest_last.lock().unwrap_or_else(PoisonError::into_inner);
        known.iter().rev().find(|(revision, of, _)| *revision == at && of == range).map(|(_, _, count)| *count)
    }

    fn put(&self, range: KeyRange, at: i64, count: i64) {
        let mut known = self.newest_last.lock().unwrap_or_else(PoisonError::into_inner);
        if known.iter().any(|(revision, of, _)| *revision == at && *of == range) {
            return;
        }
        if known.len() >= REMAINING_MAX {
            known.pop_front();
        }
        known.push_back((at, range, count));
    }

    pub(crate) fn clear(&self) {
        self.newest_last.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

/// What a view counts with: fences, and the revision up to which they held when the snapshot was taken.
#[derive(Clone)]
pub(crate) struct Counting<'a> {
    pub shared: &'a Shared,
    pub fenced: Option<&'a (i64, Arc<Fenced>)>,
}

impl Shared {
    fn request_fences(&self) {
        self.fences_wanted.store(true, Ordering::Release);
        self.work_due.notify_one();
    }

    /// Counts changes that were applied without fences. Once there are as many as `keys`, a walk over the keys costs little
    /// beside them, so the fences are built before a count needs them.
    pub(super) fn applied_without_fences(&self, changes: usize, keys: i64) {
        let all = self.unfenced_changes.fetch_add(changes as i64, Ordering::Relaxed) + changes as i64;
        if (WORTH_FENCES_KEYS..=all).contains(&keys) {
            self.unfenced_changes.store(0, Ordering::Relaxed);
            self.request_fences();
        }
    }
}

/// Builds fences and puts them in place, caught up with apply. `false` where a compaction came between: try again.
pub(crate) fn build_fences(shared: &Shared) -> Result<bool, Error> {
    let published = shared.published();
    let engine = published.engine.clone();
    if published.fenced.is_some() {
        return Ok(true);
    }
    drop(published);
    let (mut fences, mut at) = {
        let snapshot = engine.snapshot();
        let revision = View::at(&*snapshot).revision();
        (Fences::build(&*snapshot, revision, shared.config.fence_keys_max)?, revision)
    };
    // Most of the way beside apply, the rest while it cannot write.
    for _ in 0..CATCH_UP_ROUNDS {
        catch_up(&mut fences, &mut at, &*engine)?;
    }
    let _gate = shared.gate.lock().unwrap_or_else(PoisonError::into_inner);
    if !catch_up(&mut fences, &mut at, &*engine)? {
        return Ok(false);
    }
    let fenced = Some(Arc::new(Fenced::new(fences, at)));
    shared.update_published(|now| {
        let fenced = if Arc::ptr_eq(&now.engine, &engine) { fenced } else { now.fenced.clone() };
        Published { fenced, engine: now.engine.clone() }
    });
    Ok(true)
}

/// Applies what has changed since `at`; `false` where that is compacted.
fn catch_up(fences: &mut Fences, at: &mut i64, engine: &dyn Engine) -> Result<bool, Error> {
    let snapshot = engine.snapshot();
    let view = View::at(&*snapshot);
    let now = view.revision();
    if *at + 1 < view.compact_revision() {
        return Ok(false);
    }
    let (mut touched, mut next) = (Vec::new(), *at + 1);
    while let page @ [.., last] = &view.events(next, usize::MAX, STEP_BYTES_MAX)?[..] {
        fences.count_events(page, &mut touched);
        next = last.revision + 1;
    }
    fences.rebalance(&touched, || &*snapshot)?;
    *at = now;
    Ok(true)
}

impl View<'_> {
    pub(crate) fn known_remaining_keys(&self, range: &KeyRange, at: i64) -> Option<i64> {
        self.counting().and_then(|counting| counting.shared.remaining.get(range, at))
    }

    pub(crate) fn remember_remaining_keys(&self, range: KeyRange, at: i64, count: i64) {
        if let Some(counting) = self.counting() {
            counting.shared.remaining.put(range, at, count);
        }
    }

    pub(crate) fn count_keys(&self, range: &KeyRange, at: i64) -> Result<i64, Error> {
        if range.is_empty() {
            return Ok(0);
        }
        if let Some(known) = self.known_remaining_keys(range, at) {
            return Ok(known);
        }
        let Some(counting) = self.counting() else { return self.walk(range, at) };
        let Some((valid_through, fenced)) = counting.fenced else {
            let count = self.walk(range, at)?;
            if count >= WORTH_FENCES_KEYS {
                counting.shared.request_fences();
            }
            return Ok(count);
        };
        self.count_by_fences(&fenced.fences, *valid_through, range, at)
    }

    fn count_by_fences(&self, fences: &Fences, valid_through: i64, range: &KeyRange, at: i64) -> Result<i64, Error> {
        // The walks at the ends see the snapshot, which may be newer than the fences: take both at `valid_through`.
        let now = self.revision();
        let scan = |part: &KeyRange| Ok(self.walk(part, now)? - self.changed(part, valid_through, now)?);
        let then = fences.count(range, scan)?;
        if at >= valid_through {
            return Ok(then + self.changed(range, valid_through, at)?);
        }
        // Further back than the changed parts are long, walking them is cheaper. So it is if the events are large.
        let (parts, keys) = fences.changed_after(range, at);
        if valid_through - at <= keys
            && let Some(by) =
                self.changed_within(range, at, valid_through, keys.saturating_mul(BYTES_PER_KEY_WALKED))?
        {
            return Ok(then - by);
        }
        parts.iter().try_fold(then, |count, part| Ok(count + self.walk(part, at)? - fences.count(part, scan)?))
    }

    /// By how much the number of keys of `range` changed after `from` up to `to`.
    fn changed(&self, range: &KeyRange, from: i64, to: i64) -> Result<i64, Error> {
        Ok(self.changed_within(range, from, to, i64::MAX)?.expect("no history has that many bytes"))
    }

    /// The same, or `None` if those events have more than `bytes_left`.
    fn changed_within(&self, range: &KeyRange, from: i64, to: i64, mut bytes_left: i64) -> Result<Option<i64>, Error> {
        if from >= to {
            return Ok(Some(0));
        }
        let (mut by, mut result) = (0, Ok(()));
        let (from, to) = (schema::revision(from + 1, 0), schema::revision(to + 1, 0));
        self.snapshot().scan(Family::History, &from, Some(&to), Direction::Ascending, &mut |row, value| {
            bytes_left -= value.len() as i64;
            if bytes_left < 0 {
                return ControlFlow::Break(());
            }
            let step = read_change(row, value).map(|(kind, key)| {
                if let Some(change) = count_change(kind)
                    && range.contains(key)
                {
                    by += change;
                }
                ControlFlow::Continue(())
            });
            stop_at_error(&mut result, step)
        })?;
        result.map(|()| (bytes_left >= 0).then_some(by))
    }
}

#[cfg(test)]
mod tests {
    use fairlead_proto::served::etcdserverpb as pb;

    use super::*;
    use crate::state::mvcc::{Config, Mvcc, Writer};
    use crate::storage::engine::mem::MemEngine;

    const ALL: KeyRange = KeyRange::Span(bytes::Bytes::new(), None);

    fn put(writer: &mut Writer, numbers: impl Iterator<Item = i64>) {
        let mut group = writer.begin();
        for number in numbers {
            let request = pb::PutRequest { key: format!("{number:05}").into(), ..Default::default() };
            group.put(&request, &|_| true).unwrap().unwrap();
        }
        group.commit().unwrap();
    }

    #[test]
    fn fences_are_requested_after_as_many_changes_as_there_are_keys() {
        let engine = Arc::new(MemEngine::new());
        for _start in 0..2 {
            let (mvcc, mut writer) = Mvcc::open(engine.clone(), Config::default()).unwrap();
            put(&mut writer, 1..WORTH_FENCES_KEYS);
            assert!(!mvcc.shared.fences_wanted.load(Ordering::Acquire));
            put(&mut writer, 0..1);
            assert!(mvcc.shared.fences_wanted.load(Ordering::Acquire));
        }
    }

    #[test]
    fn an_old_count_walks_only_where_keys_have_come_or_gone() {
        let (mvcc, mut writer) = Mvcc::open(Arc::new(MemEngine::new()), Config::default()).unwrap();
        put(&mut writer, (0..4_000).step_by(2));
        assert!(build_fences(&mvcc.shared).unwrap());
        let then = writer.revision();
        put(&mut writer, (0..4_000).step_by(2).chain([601, 3_001]));
        let (parts, keys) = mvcc.shared.published().fenced.as_ref().unwrap().fences.changed_after(&ALL, then);
        assert_eq!((parts.len(), keys), (2, 2 * 257));
        for (at, count) in [(then - 1, 1_999), (then, 2_000), (writer.revision() - 1, 2_001)] {
            assert_eq!(mvcc.read(|view| view.count_keys(&ALL, at)).unwrap(), count);
        }
    }
}
