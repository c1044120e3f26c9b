//! Looks for two objects from one create call, by the label that the workload makes unique to each call.

use std::collections::HashMap;

use fairlead_plane_history::ONCE_LABEL;

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::Run;

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-55",
    name: "writes-apply-once",
    statement: "A create whose outcome is unknown is not applied a second time.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let mut created = HashMap::new();
    for (epoch, version) in run.changes().filter(|(_, version)| version.is_create()) {
        let (key, Some(token)) = (&version.object.key, version.object.labels.get(ONCE_LABEL)) else { continue };
        found.case();
        if let Some(first) = created.insert((epoch.start, &key.resource, token), version) {
            let causes = run.writer(first).map(|call| call.pos).into_iter().chain([first.pos]);
            found.violation(version.pos, causes, format!("one call created both {} and {key}", first.object.key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn two_objects_never_share_a_token() {
        detects(&GUARANTEE, |h, bad| {
            h.put(map("a").label(ONCE_LABEL, "1"));
            h.put(map("a").label(ONCE_LABEL, "1"));
            h.put(map("b").label(ONCE_LABEL, if bad { "1" } else { "2" }));
        });
    }
}
