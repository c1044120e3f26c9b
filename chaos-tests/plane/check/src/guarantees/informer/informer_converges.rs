//! Compares each snapshot of an informer's cache with the changes that have had time to arrive.

use std::collections::HashSet;

use fairlead_plane_history::{InformerStep, Phase};

use super::cache::{Expected, compare};
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, ms};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-60",
    name: "informer-converges",
    statement: "Within the catch-up time after faults end, an informer has synced and its cache equals the store.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let bound = ms(run.limits.catch_up_ms);
    let mut expected = Vec::new();
    let mut last = Vec::new();
    for informer in &run.informers {
        let stopped = informer.steps.iter().find(|(_, step)| **step == InformerStep::Stop).map(|&(pos, _)| pos);
        let stopped = stopped
            .or(run.incarnation(informer.client, informer.start).map(|incarnation| incarnation.stop))
            .unwrap_or(usize::MAX);
        let synced = informer.synced().map_or(stopped, |(pos, _)| pos);
        if run.calm.overdue(run.at(informer.start), run.at(synced), bound).is_some() {
            found.violation(informer.start, [], format!("an informer of {} did not sync in time", informer.client));
        }
        let last_pos = informer.snapshots().last().map(|(pos, _)| pos);
        for (pos, items) in informer.snapshots().filter(|&(pos, _)| pos >= synced) {
            let epoch = run.epoch_at(pos);
            let settled =
                run.calm.settled(run.at(pos), bound).filter(|&at| at >= epoch.start_at.max(run.at(informer.start)));
            if let Some(settled) = settled {
                expected.push(Expected { informer, pos, items, epoch, revision: epoch.floor(run.pos_at(settled)) });
            }
            // A run may end early, once everything has converged.
            if let Some(healed) = run.phase(Phase::Healed).filter(|&healed| healed >= epoch.start && healed < pos)
                && last_pos == Some(pos)
                && settled.is_none_or(|at| at < run.at(healed))
            {
                last.push(Expected { informer, pos, items, epoch, revision: epoch.floor(healed) });
            }
        }
    }
    let mut reported = HashSet::new();
    compare(expected, |expected, difference| {
        found.case();
        if let Some((cause, problem)) = difference
            && reported.insert(expected.informer.start)
        {
            found.violation(expected.pos, cause, format!("the cache of {} {problem}", expected.informer.client));
        }
    });
    compare(last, |expected, difference| match difference {
        None => found.case(),
        Some(_) if is_replaced(run, expected) => {}
        Some((_, problem)) => found.doubt(format!(
            "the cache of {} {problem}, but the run ended before its time was over",
            expected.informer.client
        )),
    });
}

/// Whether the client started another informer after this snapshot.
fn is_replaced(run: &Run<'_>, expected: &Expected<'_>) -> bool {
    run.informers.iter().any(|other| other.client == expected.informer.client && other.start > expected.pos)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Status;
    use crate::script::*;
    use fairlead_plane_history::{EventType, Side, WatchStep};

    #[test]
    fn stale_missing_and_deleted_objects_are_found() {
        for mistake in 0..3 {
            detects(&GUARANTEE, |h, bad| {
                h.start_informer();
                h.informer(InformerStep::Synced(vec![]));
                let stale = h.put(map("a"));
                let a = h.put(map("a"));
                let deleted = h.put(map("b"));
                h.remove(map("b"));
                h.outage(9_000);
                h.informer(InformerStep::Snapshot(vec![]));
                h.wait(6_000);
                h.put(map("recent"));
                let wrong = [vec![stale], vec![], vec![a.clone(), deleted]];
                h.informer(InformerStep::Snapshot(if bad { wrong[mistake].clone() } else { vec![a] }));
            });
        }
    }

    #[test]
    fn informer_must_sync() {
        let result = checked(&GUARANTEE, |h| {
            h.start_informer();
            h.wait(6_000);
        });
        assert_eq!(result.status, Status::Violated);
    }

    #[test]
    fn event_that_the_proxy_silently_dropped_is_excused() {
        detects(&GUARANTEE, |h, bad| {
            h.start_informer();
            h.informer(InformerStep::Synced(vec![]));
            let id = h.watch(|_| {});
            let a = h.put(map("a"));
            h.step(id, if bad { Side::Both } else { Side::Server }, WatchStep::Event(EventType::Added, a));
            h.wait(6_000);
            h.informer(InformerStep::Snapshot(vec![]));
        });
    }

    #[test]
    fn run_that_ends_while_a_cache_lags_is_inconclusive() {
        for (has_caught_up, status) in [(true, Status::Held), (false, Status::Inconclusive)] {
            let result = checked(&GUARANTEE, |h| {
                h.start_informer();
                h.informer(InformerStep::Synced(vec![]));
                let a = h.put(map("a"));
                h.record(Phase::Healed);
                h.informer(InformerStep::Snapshot(has_caught_up.then_some(a).into_iter().collect()));
            });
            assert_eq!(result.status, status);
        }
    }
}
