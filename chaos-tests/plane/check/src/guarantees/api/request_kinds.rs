//! Sorts the requests of a run on an external cluster into kinds, and requires a success of each.
//!
//! A kind is a verb, a resource, and the option that selects another code path in the apiserver. No gap or fault excuses a
//! kind that never succeeds.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_plane_history::{Request, Verb, Version};

use super::requests_succeed::{FAILURES_MIN, failure, healthy_periods};
use crate::findings::Findings;
use crate::run::{Call, Run, ms};

/// The client that sends each kind of request at the end of a run on an external cluster, and repeats one that fails for
/// longer than the catch-up time.
pub const FINAL_CHECK: &str = "final-check";

/// The share of one kind's requests that may fail outside faults, unless they fail in fewer different seconds, as in a burst.
const FAILED_PERCENT_MAX: usize = 10;
const FAILED_SECONDS_MIN: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Kind<'h> {
    resource: &'h str,
    verb: Verb,
    option: &'static str,
}

impl<'h> Kind<'h> {
    pub(crate) fn of(request: &'h Request) -> Kind<'h> {
        let option = match (request.verb, request.version) {
            _ if request.key.resource == "leases" => "",
            (Verb::Create, _) if request.key.name.is_empty() => "generateName",
            (Verb::Patch, _) if request.fence.is_some() => "by the leader",
            (Verb::List, Version::Continue) => "continue",
            (Verb::Watch, _) if request.initial_events => "sendInitialEvents",
            (Verb::List | Verb::Watch, _) if !request.labels.is_empty() => "labelSelector",
            (Verb::List | Verb::Watch, Version::Any) => "resourceVersion=0",
            (Verb::List, Version::AtLeast(_)) => "NotOlderThan",
            (Verb::List, Version::Exact(_)) => "Exact",
            (Verb::Watch, Version::AtLeast(_)) => "resourceVersion=N",
            _ => "",
        };
        Kind { resource: &request.key.resource, verb: request.verb, option }
    }

    /// Such as `list configmaps (continue)`.
    pub(crate) fn name(&self) -> String {
        let action = format!("{:?} {}", self.verb, self.resource).to_lowercase();
        if self.option.is_empty() { action } else { format!("{action} ({})", self.option) }
    }
}

/// How a request ended.
pub(crate) enum Outcome {
    /// With the nanoseconds until its response.
    Succeeded(u64),
    /// With an error that a healthy apiserver returns too.
    Rejected,
    /// With the position and the description of any other error.
    Failed(usize, String),
    Unanswered,
}

impl Outcome {
    pub(crate) fn of(run: &Run<'_>, call: &Call<'_>) -> Outcome {
        match (failure(run, call), call.sent) {
            (Some((pos, problem)), _) => Outcome::Failed(pos, problem),
            (None, Some(_)) if call.error().is_some() => Outcome::Rejected,
            // A response that comes after its client has given up serves no client.
            (None, Some(reply)) if call.delivered.is_none_or(|it| it.response.code != 0) => {
                Outcome::Succeeded(reply.at.saturating_sub(call.at))
            }
            (None, _) => Outcome::Unanswered,
        }
    }
}

pub(crate) fn by_kind<'a, 'h>(run: &'a Run<'h>) -> BTreeMap<Kind<'h>, Vec<(&'a Call<'h>, Outcome)>> {
    let mut kinds = BTreeMap::<_, Vec<_>>::new();
    for call in &run.calls {
        kinds.entry(Kind::of(call.request)).or_default().push((call, Outcome::of(run, call)));
    }
    kinds
}

/// A kind without a success is a violation if it failed repeatedly outside faults, and else makes the run inconclusive.
pub(super) fn require_successes(run: &Run<'_>, found: &mut Findings) {
    for (kind, calls) in by_kind(run) {
        let is_turned_off = |(call, _): &(&Call<'_>, Outcome)| is_streaming_off(run, call);
        if calls.iter().any(|it| matches!(it.1, Outcome::Succeeded(_)) || is_turned_off(it)) {
            continue;
        }
        let server = &calls[0].0.request.server;
        let healthy = healthy_periods(run, server);
        let failures = calls.iter().filter_map(|(call, outcome)| match outcome {
            Outcome::Failed(pos, problem) => {
                (healthy.total(run.at(*pos), run.at(*pos).saturating_add(1)) > 0).then_some((*pos, problem.as_str()))
            }
            Outcome::Unanswered => {
                let reply = call.delivered?;
                (healthy.total(call.at, reply.at) > ms(run.limits.slow_ms)).then_some((reply.pos, "no response"))
            }
            _ => None,
        });
        let failures: Vec<_> = failures.collect();
        let summary = format!("none of {} requests to {} succeeded at {server}", calls.len(), kind.name());
        match failures.get(FAILURES_MIN - 1) {
            Some(&(pos, problem)) => {
                let summary = format!("{summary}; without a fault they got {problem}");
                found.violation(pos, failures[..FAILURES_MIN].iter().map(|it| it.0), summary);
            }
            None => found.doubt(summary),
        }
    }
}

/// A kind that often fails outside faults makes the run inconclusive: the cause may be a fault that the probes did not notice.
pub(super) fn limit_failures(run: &Run<'_>, found: &mut Findings) {
    for (kind, calls) in by_kind(run) {
        let healthy = healthy_periods(run, &calls[0].0.request.server);
        let mut sent = 0;
        let mut failures = Vec::new();
        for (call, outcome) in &calls {
            let ended = if let Outcome::Failed(pos, _) = outcome { run.at(*pos) } else { call.at };
            if healthy.total(call.at, ended.saturating_add(1)) > ended.saturating_sub(call.at) {
                sent += 1;
                failures.extend(if let Outcome::Failed(_, problem) = outcome { Some((ended, problem)) } else { None });
            }
        }
        let seconds: BTreeSet<u64> = failures.iter().map(|(at, _)| at / ms(1_000)).collect();
        if let Some((_, problem)) = failures.last()
            && failures.len() * 100 > sent * FAILED_PERCENT_MAX
            && seconds.len() >= FAILED_SECONDS_MIN
        {
            found.doubt(format!(
                "without a fault, {} of {sent} requests to {} failed: {problem}",
                failures.len(),
                kind.name()
            ));
        }
    }
}

/// Whether upstream's apiserver rejects a streamed list because its feature gate is off.
pub(super) fn is_streaming_off(run: &Run<'_>, call: &Call<'_>) -> bool {
    call.request.initial_events && run.has_foreign_server(call) && matches!(call.error(), Some((_, 400 | 422, _)))
}
