//! I-45: leases that one client renews one after the other survive a rolling restart on slow disks, and renewals wait for no sync.
//!
//! I-30 and I-41 excuse a lease whose renewal was sent late. Here it is late because the store delayed the renewals before it.
//! A loss is inconclusive only if the client had no renewal in flight for half the TTL.

use std::collections::BTreeSet;

use crate::check::evidence::{Evidence, Injected, Op};
use crate::check::verdict::{Findings, Verdict};
use crate::fault::incident::ROLLING_RENEWALS;
use crate::history::incident::{RENEWED_KEYS, RENEWED_TTL};
use crate::history::{Answer, Request};

/// Nanoseconds in a millisecond.
const MS: u64 = 1_000_000;
/// A change of leader or a stalled machine delays a few renewals, but not so many in a row.
const SLOW_IN_A_ROW: usize = 20;

pub(crate) fn check(evidence: &Evidence<'_>) -> Verdict {
    let mut findings = Findings::default();
    let mut doubt = None;
    for fault in evidence.faults.iter().filter(|fault| fault.kind == ROLLING_RENEWALS) {
        // A script that did not complete may have found the machine too slow, which the coverage reports.
        let (Some(from), Some(to)) = (fault.applied, fault.witnessed) else { continue };
        let ops: Vec<&Op<'_>> = evidence.ops.iter().filter(|op| (from..to).contains(&op.invoked)).collect();
        let leased = |op: &&Op<'_>| match op.request {
            Request::Put(put) if put.key.starts_with(RENEWED_KEYS) && op.ok().is_some() => Some(put.lease),
            _ => None,
        };
        let leases: BTreeSet<i64> = ops.iter().filter_map(leased).collect();
        let is_renewal = |op: &&Op<'_>| matches!(op.request, Request::KeepAlive(it) if leases.contains(&it.lease));
        let renewals: Vec<&Op<'_>> = ops.iter().copied().filter(is_renewal).collect();
        doubt = doubt.or(check_keys(&ops, &leases, &renewals, &mut findings).err());
        check_latency(fault, &renewals, &mut findings);
    }
    match doubt {
        Some(why) if findings.clean() => Verdict::Unknown { why },
        _ => findings.verdict(),
    }
}

/// An error says why the history does not decide it.
fn check_keys(
    ops: &[&Op<'_>],
    leases: &BTreeSet<i64>,
    renewals: &[&Op<'_>],
    findings: &mut Findings,
) -> Result<(), String> {
    let read = ops.iter().rev().find_map(|op| match (op.request, op.ok().map(|(mark, it)| (mark, &it.answer))) {
        (Request::Range(range), Some((mark, Answer::Range(read)))) if range.key == RENEWED_KEYS => Some((mark, read)),
        _ => None,
    });
    let (mark, read) = read.ok_or("the keys of the renewed leases were not read after the restarts")?;
    let left: BTreeSet<i64> = read.kvs.iter().map(|kv| kv.lease).collect();
    let lost = leases.difference(&left).count();
    if lost > 0 {
        let idle_ms = |pair: &[&Op<'_>]| pair[1].invoked.at.saturating_sub(pair[0].shown_at().at) / MS;
        let longest = renewals.windows(2).map(idle_ms).max().ok_or("the leases were not renewed")?;
        if u128::from(longest) > RENEWED_TTL.as_millis() / 2 {
            return Err(format!("{lost} leases expired, but their client sent no renewal for {longest} ms"));
        }
        findings.broken(mark, &[], || {
            format!(
                "{lost} of {} leases lost their keys in a rolling restart while a client renewed them",
                leases.len()
            )
        });
    }
    leases.iter().for_each(|_| findings.judged());
    Ok(())
}

fn check_latency(fault: &Injected<'_>, renewals: &[&Op<'_>], findings: &mut Findings) {
    let Some(sync_ms) = fault.figure("delay_ms").map(i64::unsigned_abs).filter(|ms| *ms > 0) else { return };
    let is_slow = |op: &&Op<'_>| op.ok().is_some_and(|(mark, _)| mark.at >= op.invoked.at + sync_ms * MS);
    if let Some(slow @ [first, .., last]) = renewals.split(|op| !is_slow(op)).find(|run| run.len() >= SLOW_IN_A_ROW) {
        findings.broken(last.shown_at(), &[first.invoked.line], || {
            format!("{} renewals in a row each took at least the {sync_ms} ms of a sync", slow.len())
        });
    }
}
