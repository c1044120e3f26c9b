//! Follows the UID that a handler knows under each name.

use std::collections::HashMap;

use fairlead_plane_history::InformerStep;

use crate::Guarantee;
use crate::describe::item;
use crate::findings::Findings;
use crate::run::Run;

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-64",
    name: "informer-new-uid",
    statement: "An object is added before it is updated, and a new UID under one name is a delete and an add (rule \
                5).",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for informer in &run.informers {
        let mut known = HashMap::new();
        for &(pos, step) in &informer.steps {
            let (got, before) = match step {
                InformerStep::Add(got) | InformerStep::Update(got) => {
                    (got, known.insert(informer.key(got), (&got.uid, pos)))
                }
                InformerStep::Delete(got) => (got, known.remove(&informer.key(got))),
                _ => continue,
            };
            found.case();
            let problem = match (step, before) {
                (_, Some((uid, _))) if *uid != got.uid => "with a new UID and no deletion of the old one",
                (InformerStep::Add(_), Some(_)) => "as an addition, although it had the object",
                (InformerStep::Update(_), None) => "as an update, although it did not have the object",
                _ => continue,
            };
            found.violation(
                pos,
                before.map(|(_, pos)| pos),
                format!("a handler of {} got {} {problem}", informer.client, item(got)),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn recreated_object_is_a_delete_and_an_add() {
        detects(&GUARANTEE, |h, bad| {
            h.start_informer();
            let old = h.put(map("a"));
            let _ = h.remove(map("a"));
            let new = h.put(map("a").uid("new"));
            h.informer(InformerStep::Add(old.clone()));
            if !bad {
                h.informer(InformerStep::Delete(old));
                h.informer(InformerStep::Add(new.clone()));
            }
            h.informer(InformerStep::Update(new));
        });
    }
}
