//! I-12 on an external store: each kind of request succeeds at each endpoint, except during faults.
//!
//! A kind that only fails for longer than the bound, in fault-free time, is a violation. The run is inconclusive if a kind fails
//! often without a fault, or has no success after the last fault: the cause may be a fault that the probes did not notice.

use std::collections::{BTreeMap, BTreeSet};

use super::attempts::{Attempt, Kind, attempts};
use super::{FaultFreeClock, SECOND, seconds};
use crate::check::evidence::Evidence;
use crate::check::verdict::{Findings, Verdict};
use crate::history::Phase;

/// In the reason of a verdict that blames one kind of request.
pub(crate) const NEVER_SUCCEEDED: &str = "never succeeded";
/// Fewer failures say nothing about a kind that is rarely sent.
const FAILURES_MIN: usize = 3;
const FAILED_PERCENT_MAX: usize = 10;
/// Failures in fewer different seconds are a burst, such as follows an expired auth token.
const FAILED_SECONDS_MIN: usize = 5;

pub(super) fn check(evidence: &Evidence<'_>, calm: &FaultFreeClock, bound: u64) -> Verdict {
    let endpoints = &evidence.history.header().members;
    let mut groups: BTreeMap<(Kind, u64), Vec<Attempt<'_>>> = BTreeMap::new();
    for kind in Kind::ALL {
        groups.extend(endpoints.iter().map(|endpoint| ((kind, *endpoint), Vec::new())));
    }
    for attempt in attempts(evidence) {
        groups.entry((attempt.kind, attempt.endpoint)).or_default().push(attempt);
    }
    let mut findings = Findings::default();
    groups.values().for_each(|group| check_streaks(&mut findings, group, calm, bound));
    let recovered = evidence.phase(Phase::Liveness).map_or(u64::MAX, |mark| mark.at);
    let lacks_last_success = |((kind, endpoint), group): (&(Kind, u64), &Vec<Attempt<'_>>)| {
        let is_served = group.iter().any(|it| it.has_succeeded() && it.sent.at >= recovered);
        (!is_served).then(|| format!("no {kind} succeeded at endpoint {endpoint} at the end of the run"))
    };
    let doubt = groups.values().find_map(|group| never_succeeded(group));
    let doubt = doubt.or_else(|| groups.values().find_map(|group| failed_often(group, calm)));
    match doubt.or_else(|| groups.iter().find_map(lacks_last_success)) {
        Some(why) if findings.clean() => Verdict::Unknown { why },
        _ => findings.verdict(),
    }
}

/// Looks for failures without a success between them. A failure that overlaps a fault neither counts nor ends the streak.
fn check_streaks(findings: &mut Findings, group: &[Attempt<'_>], calm: &FaultFreeClock, bound: u64) {
    group.iter().filter(|it| it.has_succeeded()).for_each(|_| findings.judged());
    for streak in group.split(Attempt::has_succeeded) {
        let failures: Vec<_> = streak.iter().filter(|it| it.has_failed() && is_calm(it, calm)).collect();
        let Some(first) = failures.first() else { continue };
        let length = |until: &Attempt<'_>| calm.between(first.sent.at, until.ended.at);
        let Some(late) = failures.iter().skip(FAILURES_MIN - 1).find(|it| length(it) > bound) else { continue };
        findings.broken(late.ended, &[first.sent.line, first.ended.line, late.sent.line], || {
            format!(
                "{} {} requests in a row failed at endpoint {}, for {} without a fault: {}",
                failures.len(),
                late.kind,
                late.endpoint,
                seconds(failures.iter().map(|it| length(it)).max().unwrap_or(0)),
                late.error
            )
        });
    }
}

fn is_calm(attempt: &Attempt<'_>, calm: &FaultFreeClock) -> bool {
    calm.is_throughout(attempt.sent.at, attempt.ended.at)
}

fn never_succeeded(group: &[Attempt<'_>]) -> Option<String> {
    let failures = group.iter().filter(|it| it.has_failed()).count();
    let Attempt { kind, endpoint, error, .. } = group.iter().rfind(|it| it.has_failed())?;
    (failures >= FAILURES_MIN && !group.iter().any(Attempt::has_succeeded))
        .then(|| format!("{kind} {NEVER_SUCCEEDED} at endpoint {endpoint}, and failed {failures} times: {error}"))
}

fn failed_often(group: &[Attempt<'_>], calm: &FaultFreeClock) -> Option<String> {
    let sent = group.iter().filter(|it| is_calm(it, calm)).count();
    let failures: Vec<_> = group.iter().filter(|it| it.has_failed() && is_calm(it, calm)).collect();
    let failed_seconds: BTreeSet<u64> = failures.iter().map(|it| it.ended.at / SECOND).collect();
    let failed = failures.len();
    let Attempt { kind, endpoint, error, .. } = failures.last()?;
    (failed * 100 > sent * FAILED_PERCENT_MAX && failed_seconds.len() >= FAILED_SECONDS_MIN)
        .then(|| format!("{failed} of {sent} {kind} requests failed at endpoint {endpoint} without a fault: {error}"))
}
