//! Follows the resource versions that a handler is given for each object.

use std::collections::{BTreeMap, HashMap};

use fairlead_plane_history::{InformerStep, Item};

use crate::Guarantee;
use crate::describe::item;
use crate::findings::Findings;
use crate::run::{InformerIncarnation, Run};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-61",
    name: "informer-order",
    statement: "The versions of one object reach a handler in order, whichever apiserver they come from, and the \
                cache is never behind the handler.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for informer in &run.informers {
        check_cache(run, informer, found);
        let mut latest = HashMap::new();
        for &(pos, step) in &informer.steps {
            let (InformerStep::Add(got) | InformerStep::Update(got) | InformerStep::Delete(got)) = step else {
                continue;
            };
            let Some((rv, before)) = latest.insert(informer.key(got), (got.rv, pos)) else { continue };
            // A delete repeats the last known version, which may be from before a restore.
            if got.rv == rv {
                latest.insert(informer.key(got), (rv, before));
            }
            if run.stable_epoch(before, pos).is_some() {
                found.case();
                if got.rv < rv {
                    found.violation(
                        pos,
                        [before],
                        format!("a handler of {} got {} after revision {rv}", informer.client, item(got)),
                    );
                }
            }
        }
    }
}

fn check_cache(run: &Run<'_>, informer: &InformerIncarnation<'_>, found: &mut Findings) {
    let (mut told, Some(selector)) = (BTreeMap::<_, (&Item, usize)>::new(), &informer.selector) else { return };
    for &(pos, step) in &informer.steps {
        match step {
            InformerStep::Add(got) | InformerStep::Update(got) => drop(told.insert(informer.key(got), (got, pos))),
            InformerStep::Delete(got) => drop(told.remove(&informer.key(got))),
            InformerStep::Synced(items) | InformerStep::Snapshot(items) => {
                let cached: HashMap<_, _> = items.iter().map(|it| (informer.key(it), it.rv)).collect();
                for (key, &(got, before)) in &told {
                    let Some(epoch) = run.stable_epoch(before, pos).filter(|it| pos < it.complete_before) else {
                        continue;
                    };
                    let stays = || epoch.find(key.0, got).is_some_and(|it| !epoch.may_have_left(it, selector, pos));
                    if cached.get(key).map_or_else(stays, |&rv| rv < got.rv) {
                        found.violation(
                            pos,
                            [before],
                            format!("the cache of {} has lost {}", informer.client, item(got)),
                        );
                    }
                }
            }
            InformerStep::Start { .. } | InformerStep::Stop => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn versions_go_back_only_with_a_restore() {
        detects(&GUARANTEE, |h, bad| {
            h.start_informer();
            let first = h.put(map("a"));
            let second = h.put(map("a"));
            h.informer(InformerStep::Add(first.clone()));
            h.informer(InformerStep::Update(second.clone()));
            if !bad {
                h.restore(first.rv);
            }
            h.informer(InformerStep::Delete(second));
            h.informer(InformerStep::Add(first));
        });
    }
}
