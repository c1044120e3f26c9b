//! I-27 on an external store: a watch receives each event within the bound, in fault-free time.
//!
//! The delay counts from the first response to any client that showed the revision, or from the opening of the watch if that
//! was later. Resuming a watch does not restart the clock, so a store cannot evade the bound by breaking the stream.

use std::collections::HashMap;
use std::time::Duration;

use super::{FaultFreeClock, seconds};
use crate::check::evidence::{Evidence, Mark, Run};
use crate::check::lease::sightings;
use crate::check::verdict::{Findings, Verdict};
use crate::external::Sample;

/// One watch's wait for one revision.
struct Wait {
    revision: i64,
    from: Mark,
    /// The arrival, or the end of the watch.
    to: Mark,
    has_arrived: bool,
}

pub(super) fn check(evidence: &Evidence<'_>, calm: &FaultFreeClock, bound: u64) -> Verdict {
    let mut findings = Findings::default();
    for_each_wait(evidence, &mut |run, wait| {
        let delay = calm.between(wait.from.at, wait.to.at);
        if delay > bound {
            findings.broken(wait.to, &[run.opened.line, wait.from.line], || {
                format!(
                    "watch {} at endpoint {} {} the event of revision {} after {} without a fault; the limit is {}",
                    run.watch,
                    run.open.member,
                    if wait.has_arrived { "received" } else { "still lacked" },
                    wait.revision,
                    seconds(delay),
                    seconds(bound)
                )
            });
        } else if wait.has_arrived {
            findings.judged();
        }
    });
    findings.verdict()
}

/// The delay of each revision that a watch received, faults included, and each watch that ended with an overdue revision.
pub(super) fn samples(evidence: &Evidence<'_>, calm: &FaultFreeClock, bound: u64) -> Vec<Sample> {
    let mut samples = Vec::new();
    for_each_wait(evidence, &mut |_, wait| {
        if wait.has_arrived {
            samples.push(Sample::Succeeded(Duration::from_nanos(wait.to.at.saturating_sub(wait.from.at))));
        } else if calm.between(wait.from.at, wait.to.at) > bound {
            samples.push(Sample::Unanswered);
        }
    });
    samples
}

/// Visits each watch's revisions up to the first that did not arrive.
fn for_each_wait(evidence: &Evidence<'_>, visit: &mut dyn FnMut(&Run<'_>, Wait)) {
    let sightings = sightings(evidence);
    let store = &evidence.settled.store;
    let last = Mark { at: evidence.end, line: evidence.history.records().last().map_or(0, |record| record.line) };
    let mut first_opened: HashMap<u64, Mark> = HashMap::new();
    for run in &evidence.watches {
        let opened = run.open.resumes.and_then(|earlier| first_opened.get(&earlier).copied()).unwrap_or(run.opened);
        first_opened.insert(run.watch, opened);
        // The load stopped while this watch was being opened, so its client is gone.
        if run.items.is_empty() {
            continue;
        }
        let Some(first) = run.from().or((run.open.from > 0).then_some(run.open.from)) else { continue };
        let ended = run.ended().map_or(last, |(mark, _)| mark);
        let mut responses = run.items.iter().filter_map(|(mark, step)| Some((*mark, step.reached()?))).peekable();
        for (revision, keys) in store.changes_from(first) {
            let shown = sightings.get(sightings.partition_point(|(_, shown)| *shown < revision));
            let Some((shown, _)) = shown.filter(|(shown, _)| *shown <= ended) else { break };
            if run.owed(store, revision, keys).next().is_none() {
                continue;
            }
            while responses.next_if(|(_, reached)| *reached < revision).is_some() {}
            let arrived = responses.peek().map(|(mark, _)| *mark);
            let from = opened.max(*shown);
            let to = arrived.unwrap_or(ended);
            visit(run, Wait { revision, from, to, has_arrived: arrived.is_some() });
            if arrived.is_none() {
                break;
            }
        }
    }
}
