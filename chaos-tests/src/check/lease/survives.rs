//! I-41: a lease survives sick members and neighbours, with its lock, if its client keeps trying to renew it.
//!
//! Unlike I-30, this counts attempts and not acknowledgements. A loss is inconclusive if the client itself paused for more than
//! half the TTL. It is not checked if another fault overlaps, which may have cut the client off from a cluster that served.
//! Beside a neighbour it is checked all the same, as long as one of the client's members ran throughout.

use crate::check::evidence::{Evidence, Mark, Op};
use crate::check::incident::is_overlapped;
use crate::check::neighbour::is_served;
use crate::check::verdict::{Findings, Verdict};
use crate::history::admin::{self, register};
use crate::history::incident::{KEPT_LEASE, KeptLease};
use crate::history::{Answer, Code, Request};

pub(crate) fn check(evidence: &Evidence<'_>) -> Verdict {
    let mut findings = Findings::default();
    let mut doubt = None;
    for fault in &evidence.faults {
        let key = register(KEPT_LEASE, fault.id);
        let to = fault.healed.map_or(u64::MAX, |healed| healed.at);
        for op in &evidence.registers.ops {
            match admin::written(op.request, &key).map(serde_json::from_str) {
                Some(Ok(kept)) if is_served(evidence, fault) || !is_overlapped(evidence, fault, op.invoked, to) => {
                    doubt = doubt.or(check_lease(evidence, op.invoked, &kept, &mut findings).err());
                }
                Some(Err(error)) => findings.broken(op.invoked, &[], || format!("malformed kept lease: {error}")),
                _ => {}
            }
        }
    }
    match doubt {
        Some(why) if findings.clean() => Verdict::Unknown { why },
        _ => findings.verdict(),
    }
}

/// An error says why the history does not decide it.
fn check_lease(evidence: &Evidence<'_>, from: Mark, kept: &KeptLease, findings: &mut Findings) -> Result<(), String> {
    let KeptLease { lease, ttl_ms, key, when } = kept;
    let mut tried = from;
    let mut pause_ms = 0;
    for op in evidence.ops.iter().filter(|op| op.invoked > from) {
        let is_renewal = matches!(op.request, Request::KeepAlive(it) if it.lease == *lease);
        if !is_renewal && !matches!(op.request, Request::Range(it) if it.key == *key) {
            continue;
        }
        pause_ms = pause_ms.max(op.invoked.at.saturating_sub(tried.at) / 1_000_000);
        if shows_loss(op) {
            if pause_ms > ttl_ms / 2 {
                return Err(format!("lease {lease} expired, but its client sent no renewal for {pause_ms} ms"));
            }
            findings.broken(op.shown_at(), &[from.line, tried.line, op.invoked.line], || {
                let lost = if is_renewal { "expired" } else { "lost its lock" };
                format!("lease {lease} {lost} although its client kept trying to renew it {when}")
            });
            return Ok(());
        }
        if is_renewal {
            tried = op.invoked;
        } else if op.ok().is_some() {
            findings.judged();
            return Ok(());
        }
    }
    Err(format!("the lock of lease {lease} was not read after the fault"))
}

fn shows_loss(op: &Op<'_>) -> bool {
    match op.ok().map(|(_, response)| &response.answer) {
        Some(Answer::KeptAlive(kept)) => kept.ttl <= 0,
        Some(Answer::Range(read)) => read.kvs.is_empty(),
        _ => op.refused().is_some_and(|(_, failure)| failure.code == Code::LeaseNotFound),
    }
}
