//! Compares an informer's cache, when it reports that it has synced, with the store at its start.

use super::cache::{Expected, compare};
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::Run;

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-66",
    name: "informer-syncs-fresh",
    statement: "An informer reports that it has synced only with a complete state that is not older than its start \
                (rules 2 and 8).",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let synced = run.informers.iter().filter_map(|informer| {
        let (pos, items) = informer.synced()?;
        let epoch = run.stable_epoch(informer.start, pos)?;
        Some(Expected { informer, pos, items, epoch, revision: epoch.floor(informer.start) })
    });
    compare(synced.collect(), |expected, difference| {
        found.case();
        if let Some((cause, problem)) = difference {
            let summary = format!("when an informer of {} had synced, its cache {problem}", expected.informer.client);
            found.violation(expected.pos, cause.into_iter().chain([expected.informer.start]), summary);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::InformerStep;

    #[test]
    fn first_state_is_not_older_than_the_start() {
        detects(&GUARANTEE, |h, bad| {
            let first = h.put(map("a"));
            let second = h.put(map("a"));
            h.start_informer();
            h.put(map("a"));
            h.informer(InformerStep::Synced(vec![if bad { first } else { second }]));
        });
    }
}
