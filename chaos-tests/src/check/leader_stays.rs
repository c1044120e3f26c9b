//! I-43: a leader that reaches every member does not hand over to a preferred member that does not.
//!
//! No member may report a later term than the one in which F-47 began, while that fault is the only one.

use super::evidence::Evidence;
use super::incident::is_overlapped;
use super::verdict::{Findings, Verdict};
use crate::fault::firewall::PREFERRED_CUT_OFF;
use crate::history::MemberStep;

pub(super) fn check(evidence: &Evidence<'_>) -> Verdict {
    let mut findings = Findings::default();
    for fault in evidence.faults.iter().filter(|fault| fault.kind == PREFERRED_CUT_OFF) {
        let (Some(from), Some(to), Some(first)) = (fault.applied, fault.witnessed, fault.figure("term")) else {
            continue;
        };
        if is_overlapped(evidence, fault, from, to.at) {
            continue;
        }
        let mut reports = Vec::new();
        for (mark, member) in evidence.members.iter().filter(|(mark, _)| (from..to).contains(mark)) {
            if let MemberStep::Status { term, .. } = member.step {
                findings.judged();
                reports.push((term, *mark));
            }
        }
        let last = reports.iter().map(|(term, _)| *term).max().unwrap_or(0);
        if let Some((_, mark)) = reports.iter().find(|(term, _)| *term > first.unsigned_abs()) {
            findings.broken(*mark, &[from.line], || {
                format!("the term rose from {first} to {last} while the preferred member reached only the leader")
            });
        }
    }
    findings.verdict()
}
