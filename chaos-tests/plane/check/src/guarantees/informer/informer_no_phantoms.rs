//! Looks up each version that a handler is given, or that a cache has, in the store.

use fairlead_plane_history::InformerStep;

use crate::Guarantee;
use crate::describe::item;
use crate::findings::Findings;
use crate::run::{Epoch, InformerIncarnation, ObservedObject, Run};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-63",
    name: "informer-no-phantoms",
    statement: "A cache and its handlers have only selected versions that were stored, with the stored content, and no \
                deletion that did not happen.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for informer in &run.informers {
        for &(pos, step) in &informer.steps {
            let items = match step {
                InformerStep::Add(got) | InformerStep::Update(got) | InformerStep::Delete(got) => {
                    std::slice::from_ref(got)
                }
                InformerStep::Synced(items) | InformerStep::Snapshot(items) => items,
                InformerStep::Start { .. } | InformerStep::Stop => continue,
            };
            for seen in ObservedObject::all(items, pos) {
                found.case();
                // The cache may still hold what a restore undid.
                let epochs = run.epochs.iter().filter(|epoch| epoch.start <= pos);
                let is_deletion = matches!(step, InformerStep::Delete(_));
                let flaws: Option<Vec<_>> = epochs.map(|epoch| flaw(run, epoch, informer, seen, is_deletion)).collect();
                if let Some((cause, problem)) = flaws.and_then(|mut flaws| flaws.pop()) {
                    found.violation(
                        pos,
                        cause,
                        format!("an informer of {} had {}, {problem}", informer.client, item(seen.item)),
                    );
                }
            }
        }
    }
}

fn flaw(
    run: &Run<'_>,
    epoch: &Epoch<'_>,
    informer: &InformerIncarnation<'_>,
    seen: ObservedObject<'_>,
    is_deletion: bool,
) -> Option<(Option<usize>, &'static str)> {
    let resource = &informer.scope.resource;
    let Some((version, selector)) = epoch.find(resource, seen.item).zip(informer.selector.as_ref()) else {
        return run.flaw(epoch, resource, seen, false).and(run.flaw(epoch, resource, seen, is_deletion));
    };
    let is_selected = version.is_selected(selector);
    // After a relist, a deletion has the last version that was cached.
    let stays = || seen.pos < epoch.complete_before.min(epoch.end) && !epoch.may_have_left(version, selector, seen.pos);
    match (is_selected, is_deletion) {
        (false, false) => Some((Some(version.pos), "which it does not select")),
        (true, true) if stays() => Some((Some(version.pos), "as deleted although it exists")),
        _ => run.flaw(epoch, resource, seen, !is_selected),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::Item;

    #[test]
    fn version_must_have_been_stored() {
        detects(&GUARANTEE, |h, bad| {
            h.start_informer();
            let a = h.put(map("a"));
            let b = h.put(map("b"));
            h.informer(InformerStep::Add(if bad { Item { rv: b.rv, ..a } } else { a }));
        });
    }
}
