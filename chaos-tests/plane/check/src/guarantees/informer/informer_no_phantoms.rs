//! Looks up each version that a handler is given in the store.

use fairlead_plane_history::InformerStep;

use crate::Guarantee;
use crate::describe::item;
use crate::findings::Findings;
use crate::run::Run;

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-63",
    name: "informer-no-phantoms",
    statement: "A handler is given only versions that were stored.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for informer in &run.informers {
        for &(pos, step) in &informer.steps {
            let (InformerStep::Add(got) | InformerStep::Update(got) | InformerStep::Delete(got)) = step else {
                continue;
            };
            // The cache may still hold what a restore undid.
            let mut epochs = run.epochs.iter().rev().filter(|epoch| epoch.start <= pos);
            if epochs.clone().any(|epoch| epoch.find(&informer.scope.resource, got).is_some()) {
                found.case();
            } else if epochs.all(|epoch| epoch.covers(got.rv, pos)) {
                found.violation(
                    pos,
                    [],
                    format!("a handler of {} got {}, which was never stored", informer.client, item(got)),
                );
            }
        }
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
            let (a, b) = (h.put(map("a")), h.put(map("b")));
            h.informer(InformerStep::Add(if bad { Item { rv: b.rv, ..a } } else { a }));
        });
    }
}
