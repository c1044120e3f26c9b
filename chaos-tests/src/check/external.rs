//! What changes for the history of an external store, of which only the clients' side is known.
//!
//! A guarantee that needs more is reported as not checked, with the reason. A store that does not recover makes the run
//! inconclusive and not violated, because the user's fault may still be active. Outside faults, requests have to succeed
//! ([`requests`]), events have to arrive ([`events`]) and abandoned leases have to expire ([`expiry`]), all within one bound.

mod attempts;
mod calm;
mod cases;
mod events;
mod expiry;
mod requests;

pub(crate) use calm::FaultFreeClock;
pub(crate) use requests::NEVER_SUCCEEDED;

use super::Checker;
use super::evidence::{Evidence, Op, operations};
use super::verdict::{InvariantId, Verdict};
use crate::external::{Row, Table};
use crate::history::external::{External, SEVERAL_MEMBERS};
use crate::history::names::Names;
use crate::history::{History, Phase};

/// With fewer acknowledged writes a run is inconclusive.
const WRITES_MIN: usize = 20;
/// Nanoseconds.
const SECOND: u64 = 1_000_000_000;

/// A checker's verdict on an external store, with the store's own names.
pub(super) fn verdict(checker: &Checker, evidence: &Evidence<'_>, external: &External) -> Verdict {
    if let Some(reason) = out_of_reach(checker.invariant, external) {
        return Verdict::Valid { judged: 0, note: Some(reason.to_owned()) };
    }
    let usual = || (checker.check)(evidence);
    let calm = || FaultFreeClock::of(evidence);
    let mut verdict = match (checker.invariant.0, bound(external)) {
        (12, Some(bound)) => requests::check(evidence, &calm(), bound).and(liveness(evidence)),
        (12, None) => liveness(evidence),
        (27, Some(bound)) => events::check(evidence, &calm(), bound).and(usual()),
        (30, Some(bound)) => usual().and(expiry::check(evidence, &calm(), bound)),
        (35, _) => match usual() {
            Verdict::Valid { note, .. } => {
                Verdict::Valid { judged: 0, note: Some(format!("only measured: {}", note.unwrap_or_default())) }
            }
            other => other,
        },
        _ => usual(),
    };
    let sentence = match &mut verdict {
        Verdict::Valid { .. } => {
            let lacking = cases::lacking(checker.name, evidence);
            return lacking.map_or(verdict, |reason| Verdict::Valid { judged: 0, note: Some(reason.to_owned()) });
        }
        Verdict::Invalid(violation) => &mut violation.explanation,
        Verdict::Unknown { why } => why,
    };
    if let Some(names) = Names::of(evidence.history) {
        *sentence = names.rewrite(sentence);
    }
    verdict
}

/// The statement of a guarantee, where it differs on an external store.
pub(crate) fn promise(invariant: InvariantId, external: &External) -> Option<&'static str> {
    external.bound_ms?;
    match invariant.0 {
        12 => Some("each kind of request succeeds at each endpoint, except during faults"),
        27 => Some("every open watch receives each event in time, not counting faults"),
        _ => None,
    }
}

/// The successes and delays of each kind of request, of watch events and of lease expiry. `None` for other histories.
pub(super) fn table(history: &History) -> Option<Table> {
    let bound = bound(&External::of(history.header())?).unwrap_or(u64::MAX);
    let evidence = Evidence::gather(history);
    let attempts = attempts::attempts(&evidence);
    let mut rows = Vec::new();
    for kind in attempts::Kind::ALL {
        let samples: Vec<_> = attempts.iter().filter(|it| it.kind == kind).map(|it| it.sample).collect();
        rows.push(Row::new(&kind.to_string(), &samples));
    }
    rows.push(Row::new("watch event", &events::samples(&evidence, &FaultFreeClock::of(&evidence), bound)));
    rows.push(Row::new("lease expiry, after the TTL", &expiry::samples(&evidence)));
    Some(Table::new(rows))
}

/// How many requests with an unknown outcome [`table`] counts as rejected: waits for a lock or an election that ended because
/// their lease expired, or that timed out behind another holder.
pub(crate) fn rejected_unknowns(history: &History) -> u64 {
    let end = history.records().last().map_or(0, |record| record.at);
    attempts::rejected_unknowns(&operations(history), end) as u64
}

/// Nanoseconds.
fn bound(external: &External) -> Option<u64> {
    Some(external.bound_ms?.saturating_mul(SECOND / 1_000))
}

pub(super) fn seconds(nanoseconds: u64) -> String {
    format!("{:.1} s", nanoseconds as f64 / SECOND as f64)
}

/// Why a guarantee cannot be checked from the clients' side.
fn out_of_reach(invariant: InvariantId, external: &External) -> Option<&'static str> {
    Some(match invariant.0 {
        5 | 14 | 15 | 18 | 19 | 36..=43 | 45 | 46 | 94 | 95 => "needs a fault that the suite injects itself",
        7 => "the run does not compact",
        9 => "HashKV would read other clients' data",
        13 | 29 | 33 => "needs the members' processes, metrics or logs",
        16 | 17 | 44 | 48 | 49 => "the run changes no users or members",
        25 if !external.progress => "progress notifications are requested only from version 3.6.2 on (etcd#20221)",
        _ => return None,
    })
}

/// Whether several members responded at an endpoint, so that what holds for one member need not hold there.
pub(super) fn has_several_members(evidence: &Evidence<'_>, endpoint: u64) -> bool {
    evidence.registers.under(SEVERAL_MEMBERS).any(|(number, _)| number.parse() == Ok(endpoint))
}

/// Why the run had too little traffic, if it had.
pub(super) fn too_few_writes(evidence: &Evidence<'_>) -> Option<String> {
    evidence.external.as_ref()?;
    let writes = evidence.ops.iter().filter(|op| has_written(op)).count();
    (writes < WRITES_MIN).then(|| format!("{writes} writes were acknowledged, the minimum is {WRITES_MIN}"))
}

fn has_written(op: &Op<'_>) -> bool {
    op.ok().is_some_and(|(_, response)| response.answer.changed_keys())
}

/// Applied indexes cannot be compared while other clients write. A linearizable read shows that a member has caught up.
fn liveness(evidence: &Evidence<'_>) -> Verdict {
    let Some(end) = evidence.phase(Phase::End) else {
        return Verdict::Unknown { why: "the run has no phase `end`".to_owned() };
    };
    let endpoints = &evidence.history.header().members;
    for endpoint in endpoints {
        let mut last = evidence.ops.iter().filter(|op| op.member == *endpoint && op.invoked > end && op.ok().is_some());
        if !(last.clone().any(has_written) && last.any(Op::is_linearizable_read)) {
            return Verdict::Unknown {
                why: format!("endpoint {endpoint} did not serve a write and a read at the end"),
            };
        }
    }
    Verdict::Valid { judged: endpoints.len() as u64, note: None }
}

#[cfg(test)]
mod external_test;
