//! Compares what a handler has been told with the snapshots of its informer's cache.
//!
//! No fault comes between a cache and its handler, so the bounds run during faults too.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_plane_history::{InformerStep, Item};

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{InformerIncarnation, KeyRef, Run, ms};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-62",
    name: "informer-notifies",
    statement: "A handler that has nothing to do knows exactly what the cache has, and a busy one hears of each \
                difference within the catch-up time.",
    check,
};

/// So many snapshots without a callback show that the handler could have run.
const IDLE_SNAPSHOTS: usize = 3;

fn check(run: &Run<'_>, found: &mut Findings) {
    for informer in &run.informers {
        if let Some((pos, since, (_, namespace, name))) = untold(run, informer, found) {
            let summary =
                format!("a handler of {} was not told what its cache has of {namespace}/{name}", informer.client);
            found.violation(pos, [since], summary);
        }
    }
}

/// The snapshot at which a difference is overdue, the first one that has it, and its object.
fn untold<'h>(
    run: &Run<'_>,
    informer: &InformerIncarnation<'h>,
    found: &mut Findings,
) -> Option<(usize, usize, KeyRef<'h>)> {
    let mut told = BTreeMap::<_, &Item>::new();
    let mut differing = BTreeMap::new();
    let mut idle = Vec::new();
    let mut first = None;
    for &(pos, step) in &informer.steps {
        match step {
            InformerStep::Add(got) | InformerStep::Update(got) | InformerStep::Delete(got) => {
                match step {
                    InformerStep::Delete(_) => told.remove(&informer.key(got)),
                    _ => told.insert(informer.key(got), got),
                };
                differing.remove(&informer.key(got));
                idle.clear();
            }
            InformerStep::Synced(items) | InformerStep::Snapshot(items) => {
                let cached: BTreeMap<_, _> = items.iter().map(|it| (informer.key(it), it)).collect();
                let keys = cached.keys().chain(told.keys()).filter(|key| cached.get(*key) != told.get(*key));
                differing = BTreeSet::from_iter(keys)
                    .into_iter()
                    .map(|key| (*key, *differing.get(key).unwrap_or(&pos)))
                    .collect();
                idle.push(pos);
                let age = |since| run.at(pos).saturating_sub(run.at(since));
                let idle_since =
                    idle.iter().rev().skip(IDLE_SNAPSHOTS - 1).find(|&&it| age(it) > ms(run.limits.slow_ms));
                let is_overdue = |since: usize| {
                    idle_since.is_some_and(|&idle| since <= idle)
                        || age(since) > ms(run.limits.catch_up_ms) && !run.is_overloaded(run.at(since), run.at(pos))
                };
                found.cases += u64::from(is_overdue(*first.get_or_insert(pos)));
                if let Some((key, since)) = differing.iter().find(|(_, since)| is_overdue(**since)) {
                    return Some((pos, *since, *key));
                }
            }
            InformerStep::Start { .. } | InformerStep::Stop => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn update_reaches_an_idle_handler_soon_and_a_busy_one_in_time() {
        for (is_busy, snapshots) in [(false, 3), (true, 7)] {
            detects(&GUARANTEE, |h, bad| {
                h.start_informer();
                let old = h.put(map("a"));
                let new = h.put(map("a"));
                let other = h.put(map("b"));
                h.informer(InformerStep::Add(other.clone()));
                h.informer(InformerStep::Add(if bad { old } else { new.clone() }));
                for _ in 0..snapshots {
                    h.informer(InformerStep::Snapshot(vec![new.clone(), other.clone()]));
                    h.wait(1_000);
                    if is_busy {
                        h.informer(InformerStep::Update(other.clone()));
                    }
                }
            });
        }
    }
}
