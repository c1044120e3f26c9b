//! I-15: a cluster under nothing but a steady round-trip time keeps its term, and every member responds in time.
//!
//! Checked while a fault F-37 is the only one, from the first probe that succeeds one election after any other fault, and only
//! if three round trips fit into the shortest election timeout. "In time" holds for the median of each member's probes. Real
//! processes are allowed one election, which a stalled machine can cause; simulated members are allowed none.

use std::collections::BTreeMap;

use super::evidence::{Evidence, Injected, Mark, Op};
use super::verdict::{Findings, Verdict};
use crate::history::{Request, SIMULATION};
use crate::traffic::etcd::probe;

const ROUND_TRIP: &str = "F-37";
/// Nanoseconds in a millisecond.
const MS: u64 = 1_000_000;
/// A follower forwards a request and the leader replicates it; each step may first wait for a batch or round in flight.
const ROUND_TRIPS_MAX: u64 = 5;
/// Allowance for disks and a busy machine.
const SLACK_MS: u64 = 500;
/// With fewer probes a member's median is not checked.
const PROBES_MIN: usize = 3;

pub(super) fn check(evidence: &Evidence<'_>) -> Verdict {
    let mut findings = Findings::default();
    for fault in evidence.faults.iter().filter(|fault| fault.kind == ROUND_TRIP) {
        let (Some(applied), Some(end)) = (fault.applied, fault.witnessed) else { continue };
        let (Some(round_trip_ms), Some(election_ms)) = (figure(fault, "round_trip_ms"), figure(fault, "election_ms"))
        else {
            continue;
        };
        if 3 * round_trip_ms > election_ms {
            continue;
        }
        let probes = undisturbed_probes(evidence, fault, end);
        check_term(evidence, &probes, (applied, end), round_trip_ms, &mut findings);
        check_latency(&probes, (applied, end), round_trip_ms, &mut findings);
    }
    findings.verdict()
}

fn figure(fault: &Injected<'_>, name: &str) -> Option<u64> {
    u64::try_from(fault.figure(name)?).ok()
}

/// The fault's probes that began when the cluster had recovered from all other faults.
fn undisturbed_probes<'h>(evidence: &Evidence<'h>, fault: &Injected<'_>, end: Mark) -> Vec<Op<'h>> {
    let prefix = probe::prefix(fault.id);
    let is_probe = |op: &&Op<'h>| match op.request {
        Request::Put(put) => put.key.starts_with(&prefix),
        Request::Range(range) => range.key.starts_with(&prefix),
        _ => false,
    };
    let mut probes: Vec<Op<'h>> = evidence.ops.iter().filter(is_probe).copied().collect();
    let others =
        evidence.faults.iter().filter(|other| other.id != fault.id && other.applied.is_some_and(|at| at < end));
    let recorded = others.map(|other| other.healed.map_or(end.at, |healed| healed.at));
    let measured = figure(fault, "alone_ms").map(|alone| end.at.saturating_sub(alone * MS));
    if let Some(disturbed) = recorded.chain(measured).max() {
        let quiet = disturbed + evidence.history.header().limits.election_ms * MS;
        let later = probes.iter().filter(|op| op.invoked.at >= quiet);
        let recovered = later.filter_map(Op::ok).map(|(mark, _)| mark.at).min().unwrap_or(quiet);
        probes.retain(|op| op.invoked.at >= recovered);
    }
    probes
}

fn check_term(
    evidence: &Evidence<'_>,
    probes: &[Op<'_>],
    (applied, end): (Mark, Mark),
    round_trip_ms: u64,
    findings: &mut Findings,
) {
    let mut first_seen: BTreeMap<u64, Mark> = BTreeMap::new();
    for (mark, response) in probes.iter().filter_map(Op::ok).filter(|(mark, _)| *mark < end) {
        findings.judged();
        first_seen.entry(response.term).or_insert(mark);
    }
    let allowed = usize::from(evidence.history.header().target != SIMULATION);
    if let Some(mark) = first_seen.values().nth(allowed + 1) {
        let mut lines: Vec<_> = first_seen.values().map(|mark| mark.line).collect();
        lines.insert(0, applied.line);
        findings.broken(*mark, &lines, || {
            let terms: Vec<_> = first_seen.keys().collect();
            format!("the cluster went through terms {terms:?} under a steady round trip of {round_trip_ms} ms")
        });
    }
}

fn check_latency(probes: &[Op<'_>], (applied, end): (Mark, Mark), round_trip_ms: u64, findings: &mut Findings) {
    let limit_ms = ROUND_TRIPS_MAX * round_trip_ms + SLACK_MS;
    let mut by_member: BTreeMap<u64, Vec<&Op<'_>>> = BTreeMap::new();
    for op in probes.iter().filter(|op| op.invoked.at + limit_ms * MS <= end.at) {
        by_member.entry(op.member).or_default().push(op);
    }
    for (member, probes) in by_member.into_iter().filter(|(_, probes)| probes.len() >= PROBES_MIN) {
        findings.judged();
        let is_late = |op: &&&Op<'_>| op.ok().is_none_or(|(mark, _)| mark.at > op.invoked.at + limit_ms * MS);
        let late: Vec<_> = probes.iter().filter(is_late).collect();
        if let Some(first) = late.first().filter(|_| 2 * late.len() > probes.len()) {
            findings.broken(first.shown_at(), &[applied.line, first.invoked.line], || {
                format!(
                    "{} of {} requests to member {member} failed or took over {limit_ms} ms under a steady round trip of \
                     {round_trip_ms} ms",
                    late.len(),
                    probes.len()
                )
            });
        }
    }
}
