//! Compares the objects that a handler knows with the deletions that have had time to arrive.

use std::collections::BTreeMap;

use fairlead_plane_history::InformerStep;

use crate::Guarantee;
use crate::describe::item;
use crate::findings::Findings;
use crate::run::{Run, ms};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-62",
    name: "informer-deletes",
    statement: "A handler is told exactly once of the deletion of each object that it knows.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for informer in &run.informers {
        let mut known = BTreeMap::new();
        let client = informer.client;
        let last = informer.snapshots().last().map(|(pos, _)| pos);
        for &(pos, step) in &informer.steps {
            match step {
                InformerStep::Add(got) | InformerStep::Update(got) => drop(known.insert(informer.key(got), (got, pos))),
                InformerStep::Delete(got) => {
                    found.case();
                    if known.remove(&informer.key(got)).is_none() {
                        found.violation(
                            pos,
                            [],
                            format!(
                                "a handler of {client} was told of the deletion of {}, which it did not have",
                                item(got)
                            ),
                        );
                    }
                }
                _ if Some(pos) == last => {
                    let epoch = run.epoch_at(pos);
                    for (key, &(got, told)) in known.iter().filter(|(key, _)| !informer.deceived.contains(*key)) {
                        let mut later = epoch.find(key.0, got).into_iter().flat_map(|version| epoch.after(version));
                        let Some(deletion) = later.find(|version| version.deleted) else { continue };
                        let since = deletion.at.max(run.at(told)).max(epoch.start_at);
                        if run.calm.overdue(since, run.at(pos), ms(run.limits.catch_up_ms)).is_some() {
                            let summary = format!(
                                "a handler of {client} was never told of the deletion of {}",
                                deletion.object.key
                            );
                            found.violation(pos, [told, deletion.pos], summary);
                        }
                    }
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn deletion_is_reported_exactly_once() {
        for wrong_count in [0, 2] {
            detects(&GUARANTEE, |h, bad| {
                h.start_informer();
                let a = h.put(map("a"));
                h.informer(InformerStep::Add(a.clone()));
                h.remove(map("a"));
                (0..if bad { wrong_count } else { 1 }).for_each(|_| h.informer(InformerStep::Delete(a.clone())));
                h.wait(6_000);
                h.informer(InformerStep::Snapshot(vec![]));
            });
        }
    }
}
