//! I-44 and I-49: members that have no quorum behind them serve no write and no linearizable read.
//!
//! I-44 is about a voter that is cut off together with a learner. I-49 is about members that were removed or wiped, for
//! requests that began after that was known.

use super::evidence::{Evidence, Mark};
use super::revision_order::is_ordered;
use super::verdict::{Findings, Verdict};
use crate::history::admin::{ISOLATED, MEMBERS, ROLE, WIPED, parse_member_list, register};

pub(super) fn learner(evidence: &Evidence<'_>) -> Verdict {
    let mut findings = Findings::default();
    for pair in evidence.registers.under(ISOLATED).flat_map(|(_, writes)| writes.windows(2)) {
        let (Some(members), Some(from)) = (pair[0].value, pair[0].acknowledged) else { continue };
        for member in parse_member_list(members) {
            let why = format!("while members {members}, of which one is a learner, were cut off from the others");
            serves_nothing(evidence, member, (from, Some(pair[1].invoked)), &why, &mut findings);
        }
    }
    findings.verdict()
}

pub(super) fn removed(evidence: &Evidence<'_>) -> Verdict {
    let registers = &evidence.registers;
    let mut findings = Findings::default();
    let lists = registers.listings(MEMBERS);
    for (name, writes) in registers.under(ROLE) {
        let removals = || writes[1..].iter().filter(|write| write.value.is_none());
        let (Ok(member), Some(first)) = (name.parse(), removals().next()) else { continue };
        // The response to a removal may be lost; a list without the member shows it just as well.
        let key = register(ROLE, name);
        let without = lists.iter().filter(|list| list.op.invoked > first.invoked && !list.shown.contains_key(&*key));
        let known = removals().filter_map(|write| write.acknowledged).chain(without.map(|list| list.returned));
        if let Some(from) = known.min() {
            serves_nothing(evidence, member, (from, None), "after its removal", &mut findings);
        }
    }
    for (name, writes) in registers.under(WIPED) {
        if let (Ok(member), Some(from)) = (name.parse(), writes.get(1).and_then(|write| write.acknowledged)) {
            serves_nothing(evidence, member, (from, None), "after it had lost its data", &mut findings);
        }
    }
    findings.verdict()
}

/// Checks the requests to a member that lie wholly between two moments.
fn serves_nothing(
    evidence: &Evidence<'_>,
    member: u64,
    (from, to): (Mark, Option<Mark>),
    why: &str,
    findings: &mut Findings,
) {
    let later = evidence.ops.iter().filter(|op| op.member == member && op.invoked > from && is_ordered(op));
    for op in later.filter(|op| to.is_none_or(|to| op.shown_at() < to)) {
        findings.judged();
        if let Some((mark, _)) = op.ok() {
            let what = if op.request.may_write() { "a write" } else { "a linearizable read" };
            findings.broken(mark, &[from.line, op.invoked.line], || format!("member {member} served {what} {why}"));
        }
    }
}
