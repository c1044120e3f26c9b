//! I-47: a member's term never steps back, over restarts and power cuts neither: a vote that it has forgotten it could give
//! again.

use std::collections::BTreeMap;

use super::evidence::{Evidence, Mark};
use super::external::has_several_members;
use super::incident::{was_rolled_back, was_set};
use super::verdict::{Findings, Verdict};
use crate::history::MemberStep;
use crate::history::admin::{WIPED, register};

pub(super) fn check(evidence: &Evidence<'_>) -> Verdict {
    let mut findings = Findings::default();
    let mut highest: BTreeMap<u64, (u64, Mark)> = BTreeMap::new();
    for (mark, member) in evidence.members.iter().filter(|(_, member)| !has_several_members(evidence, member.id)) {
        let MemberStep::Status { term, applied, .. } = &member.step else { continue };
        findings.judged();
        let (known, when) = highest.entry(member.id).or_insert((*term, *mark));
        // A process on an emptied disk is not that member, and reports its status until it is rejected.
        if *applied == 0 && was_set(evidence, &register(WIPED, member.id), *when, *mark) {
            continue;
        }
        if term < known && !was_rolled_back(evidence, member.id, *when, *mark) {
            findings.broken(*mark, &[when.line], || {
                format!("member {} is in term {term}, and has been in term {known}", member.id)
            });
        } else {
            (*known, *when) = (*term, *mark);
        }
    }
    findings.verdict()
}
