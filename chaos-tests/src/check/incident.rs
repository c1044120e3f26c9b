//! I-19 and I-36 to I-40: the guarantees under incidents.
//!
//! Each checks the [`Deadline`]s of its faults against the requests of all clients. A deadline that another fault overlaps is
//! not checked, since a majority may then be unable to communicate.

use std::collections::BTreeMap;

use super::evidence::{Evidence, Injected, Mark, Op};
use super::verdict::{Findings, Verdict};
use crate::fault::incident::{DAMAGED_FILE, DIALLING, LONE_START, ROLLBACK, SICK, SLOW_SNAPSHOT, SLOW_SYNCS};
use crate::history::admin::{self, register};
use crate::history::incident::{ANY_ENDPOINT, DEADLINE, Deadline, KEYS, ROLLED_BACK, WATCHED_KEY};
use crate::history::{Answer, MemberStep, Outcome, Request, WatchStep};
use crate::traffic::etcd::token::needs_login;

/// I-19.
pub(super) fn starting_member(evidence: &Evidence<'_>) -> Verdict {
    let mut findings = deadlines(evidence, &[LONE_START]);
    for run in evidence.watches.iter().filter(|run| run.open.key.starts_with(WATCHED_KEY)) {
        findings.judged();
        let (mark, reason) = match run.ended() {
            Some((mark, WatchStep::Closed(closed))) => (mark, &closed.reason),
            Some((mark, WatchStep::Canceled(canceled))) => (mark, &canceled.reason),
            _ => continue,
        };
        if reason.contains("no leader") {
            findings.broken(mark, &[run.opened.line], || {
                format!(
                    "starting member {} failed a watch with `no leader`, which clients do not retry",
                    run.open.member
                )
            });
        }
    }
    let get = admin::listing(ANY_ENDPOINT);
    for op in evidence.registers.ops.iter().filter(|op| *op.request == get) {
        findings.judged();
        let (mark, error) = match op.returned {
            Some((mark, Outcome::Unknown(error))) => (mark, error),
            Some((mark, Outcome::Failed(failure))) => (mark, &failure.message),
            _ => continue,
        };
        if !needs_login(error) {
            findings.broken(mark, &[op.invoked.line], || {
                format!("a client with all endpoints failed a read while only one member had no quorum: {error}")
            });
        }
    }
    findings.verdict()
}

/// I-36.
pub(super) fn damaged_file(evidence: &Evidence<'_>) -> Verdict {
    let mut findings = deadlines(evidence, &[DAMAGED_FILE]);
    for read in &evidence.ops {
        let (Request::Range(range), Some((mark, response))) = (read.request, read.ok()) else { continue };
        let (Answer::Range(ranged), true) = (&response.answer, range.key == KEYS && range.end.is_some()) else {
            continue;
        };
        let shown: BTreeMap<&String, &String> = ranged.kvs.iter().map(|kv| (&kv.key, &kv.value)).collect();
        for write in evidence.ops.iter().filter(|op| op.ok().is_some_and(|(done, _)| done < read.invoked)) {
            let Request::Put(put) = write.request else { continue };
            if put.key.starts_with(KEYS) && shown.get(&put.key) != Some(&&put.value) {
                findings.broken(mark, &[write.invoked.line, write.shown_at().line, read.invoked.line], || {
                    format!(
                        "after damage to a file, member {} serves without the acknowledged put of {:?}",
                        read.member, put.key
                    )
                });
            }
        }
        findings.judged();
    }
    findings.verdict()
}

/// I-37.
pub(super) fn rollback(evidence: &Evidence<'_>) -> Verdict {
    deadlines(evidence, &[ROLLBACK]).verdict()
}

/// I-38.
pub(super) fn majority_serves(evidence: &Evidence<'_>) -> Verdict {
    deadlines(evidence, &[DIALLING, SLOW_SYNCS]).verdict()
}

/// I-39.
pub(super) fn one_snapshot(evidence: &Evidence<'_>) -> Verdict {
    let mut findings = deadlines(evidence, &[SLOW_SNAPSHOT]);
    for fault in evidence.faults.iter().filter(|fault| fault.kind == SLOW_SNAPSHOT) {
        let (Some(mark), Some(snapshots)) = (fault.witnessed, fault.figure("snapshots")) else { continue };
        findings.judged();
        if snapshots > 1 {
            let aborted = fault.figure("aborted").unwrap_or(0);
            findings.broken(mark, &[], || {
                format!("a member behind a slow link needed {snapshots} snapshots, of which {aborted} were aborted")
            });
        }
    }
    findings.verdict()
}

/// I-40.
pub(super) fn healthy_majority(evidence: &Evidence<'_>) -> Verdict {
    deadlines(evidence, &[SICK]).verdict()
}

/// Whether another fault was active between `from` and the time `to`.
pub(super) fn is_overlapped(evidence: &Evidence<'_>, fault: &Injected<'_>, from: Mark, to: u64) -> bool {
    evidence.faults.iter().any(|other| {
        // The script waits out the deadline, so a later fault is no excuse.
        let has_begun =
            other.applied.is_some_and(|mark| mark.at < to && fault.healed.is_none_or(|healed| mark < healed));
        other.id != fault.id && has_begun && other.healed.is_none_or(|mark| mark > from)
    })
}

/// Whether the harness rolled a member's data directory back between two moments.
pub(super) fn was_rolled_back(evidence: &Evidence<'_>, member: u64, from: Mark, to: Mark) -> bool {
    was_set(evidence, &register(ROLLED_BACK, member), from, to)
}

/// Whether the harness has written a register between two marks.
pub(super) fn was_set(evidence: &Evidence<'_>, key: &str, from: Mark, to: Mark) -> bool {
    let mut between = evidence.registers.ops.iter().filter(|op| (from..to).contains(&op.invoked));
    between.any(|op| admin::written(op.request, key).is_some())
}

fn deadlines(evidence: &Evidence<'_>, kinds: &[&str]) -> Findings {
    let mut findings = Findings::default();
    for fault in evidence.faults.iter().filter(|fault| kinds.contains(&fault.kind)) {
        let key = register(DEADLINE, fault.id);
        for op in &evidence.registers.ops {
            match admin::written(op.request, &key).map(serde_json::from_str) {
                Some(Ok(deadline)) => check_deadline(evidence, fault, op.invoked, &deadline, &mut findings),
                Some(Err(error)) => findings.broken(op.invoked, &[], || format!("malformed deadline: {error}")),
                None => {}
            }
        }
    }
    findings
}

fn check_deadline(
    evidence: &Evidence<'_>,
    fault: &Injected<'_>,
    from: Mark,
    deadline: &Deadline,
    findings: &mut Findings,
) {
    let due = from.at.saturating_add(deadline.within_ms.saturating_mul(1_000_000));
    let met = |member: &u64| met_at(evidence, *member, from, deadline).filter(|at| *at <= due);
    let mut times: Vec<u64> = deadline.members.iter().filter_map(met).collect();
    times.sort_unstable();
    let to = times.get(deadline.needed.saturating_sub(1)).copied().unwrap_or(due);
    // A script that ran out of time has stopped its requests early, which makes the run inconclusive.
    let is_cut_short = fault.missed.is_some() && fault.healed.is_some_and(|healed| healed.at < to);
    if is_cut_short || is_overlapped(evidence, fault, from, to) {
        return;
    }
    findings.judged();
    if times.len() < deadline.needed {
        findings.broken(from, &[], || {
            let Deadline { members, needed, within_ms, may_exit, lease, when } = deadline;
            let what = match (may_exit, lease) {
                (true, _) => "served or exited",
                (false, None) => "served a write and a linearizable read",
                (false, Some(_)) => "served a write, a linearizable read and a lease renewal",
            };
            format!("{} of the members {members:?} {what} within {within_ms} ms {when}; {needed} must", times.len())
        });
    }
}

/// When a member had served each kind of the deadline's requests, sent after `from`, or had exited if it may.
fn met_at(evidence: &Evidence<'_>, member: u64, from: Mark, deadline: &Deadline) -> Option<u64> {
    let later = &evidence.ops[evidence.ops.partition_point(|op| op.invoked < from)..];
    let first = |is_wanted: fn(&Op<'_>) -> bool| {
        later.iter().filter(|op| op.member == member && is_wanted(op)).filter_map(|op| Some(op.ok()?.0.at)).min()
    };
    let served = first(|op| matches!(op.request, Request::Put(_))).zip(first(|op| op.is_linearizable_read()));
    let renewed = if deadline.lease.is_some() { first(is_renewal) } else { Some(from.at) };
    let served = served.zip(renewed).map(|((write, read), renewal)| write.max(read).max(renewal));
    let exit = evidence.members.iter().find(|(mark, it)| {
        deadline.may_exit && *mark > from && it.id == member && matches!(it.step, MemberStep::Ended { .. })
    });
    served.into_iter().chain(exit.map(|(mark, _)| mark.at)).min()
}

fn is_renewal(op: &Op<'_>) -> bool {
    op.ok().is_some_and(|(_, response)| matches!(&response.answer, Answer::KeptAlive(kept) if kept.ttl > 0))
}
