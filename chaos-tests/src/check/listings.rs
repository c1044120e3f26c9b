//! I-48 and I-17: member lists and auth states follow the acknowledged changes, and in the end all members have the same.
//!
//! A listing is taken after a linearizable read at the same member, so it has to show every change acknowledged before it.

use std::collections::BTreeSet;

use super::evidence::Evidence;
use super::verdict::{Findings, Verdict};
use crate::history::Phase;
use crate::history::admin::{AUTH, MEMBERS};

pub(super) fn members(evidence: &Evidence<'_>) -> Verdict {
    check(evidence, MEMBERS, "member list")
}

pub(super) fn auth(evidence: &Evidence<'_>) -> Verdict {
    check(evidence, AUTH, "auth state")
}

fn check(evidence: &Evidence<'_>, prefix: &str, what: &str) -> Verdict {
    let registers = &evidence.registers;
    let mut findings = Findings::default();
    let listings = registers.listings(prefix);
    let written: Vec<String> = registers.under(prefix).map(|(name, _)| format!("{prefix}{name}")).collect();
    for listing in &listings {
        findings.judged();
        let op = &listing.op;
        let member = listing.op.member;
        if let Some(key) = listing.repeated {
            findings.broken(listing.returned, &[op.invoked.line], || {
                format!("the {what} of member {member} has {key} twice")
            });
        }
        let keys: BTreeSet<&str> = written.iter().map(String::as_str).chain(listing.shown.keys().copied()).collect();
        for key in keys {
            let shown = listing.shown.get(key).copied();
            let possible = registers.possible(key, op);
            if !possible.contains(&shown) {
                findings.broken(listing.returned, &registers.lines([key], op), || {
                    format!("the {what} of member {member} has {key} = {shown:?}; the changes allow {possible:?}")
                });
            }
        }
    }
    let end = evidence.phase(Phase::End);
    let last: Vec<_> = listings.iter().filter(|listing| end.is_some_and(|end| listing.op.invoked > end)).collect();
    for pair in last.windows(2).filter(|pair| pair[0].shown != pair[1].shown) {
        findings.broken(pair[1].returned, &[pair[0].returned.line], || {
            format!("members {} and {} end with a different {what}", pair[0].op.member, pair[1].op.member)
        });
    }
    let is_missing = |member: &u64| !last.iter().any(|listing| listing.op.member == *member);
    match registers.final_members().into_iter().find(is_missing) {
        Some(member) if findings.clean() && registers.were_changed(prefix) => {
            Verdict::Unknown { why: format!("member {member} did not show its {what} at the end") }
        }
        _ => findings.verdict(),
    }
}
