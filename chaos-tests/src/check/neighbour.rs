//! I-94 and I-95: beside a neighbour, a Lease is renewed in time and a dead holder's lock is free in time. I-41 checks the election.
//!
//! A deadline that is missed only by the time in which the suite itself got no CPU makes the verdict unknown. The death of a
//! member excuses nothing for the Lease. It ends the measurement of a lock, because a new leader starts each TTL again.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use super::FaultFreeClock;
use super::evidence::{Evidence, Injected, Mark, Op};
use super::external::seconds;
use super::verdict::{Findings, Verdict};
use crate::external::{Row, Sample, Table};
use crate::history::external::gaps;
use crate::history::neighbour::{COUNTS, DEAD_LOCKS, DELAYS, LEASE_KEY, NEIGHBOUR, RENEW_DEADLINE, SMALL_KEYS};
use crate::history::{Answer, Event, FaultStep, History, MemberStep, Outcome, Request, WatchEvent};

/// Nanoseconds in a second.
const SECOND: u64 = 1_000_000_000;
const LATENESS_MAX: u64 = 2 * SECOND;

/// Whether the fault is a neighbour whose quiet client had a running member throughout.
pub(super) fn is_served(evidence: &Evidence<'_>, fault: &Injected<'_>) -> bool {
    let has_stayed = |id: &u64| deaths(evidence).all(|(_, member)| member != *id);
    fault.kind == NEIGHBOUR && fault.members.iter().any(has_stayed)
}

fn deaths<'e>(evidence: &'e Evidence<'_>) -> impl Iterator<Item = (Mark, u64)> + 'e {
    let ends = evidence.members.iter().filter(|(_, member)| matches!(member.step, MemberStep::Ended { .. }));
    ends.map(|(mark, member)| (*mark, member.id))
}

/// A clock that stops while the suite gets no CPU.
fn suite_clock(evidence: &Evidence<'_>) -> FaultFreeClock {
    FaultFreeClock::new(gaps(evidence.history).into_iter().map(|gap| (gap.from, gap.to)).collect())
}

fn conclude(findings: Findings, doubt: Option<String>) -> Verdict {
    match doubt {
        Some(why) if findings.clean() => Verdict::Unknown { why },
        _ => findings.verdict(),
    }
}

fn is_renewal(op: &Op<'_>) -> bool {
    op.request.puts().iter().any(|put| put.key == LEASE_KEY)
}

/// I-94. As in Kubernetes, the deadline counts from the first attempt after the last renewal.
pub(super) fn lease(evidence: &Evidence<'_>) -> Verdict {
    let (mut findings, mut doubt) = (Findings::default(), None);
    if !evidence.faults.iter().any(|fault| is_served(evidence, fault)) {
        return findings.verdict();
    }
    let (clock, deadline) = (suite_clock(evidence), RENEW_DEADLINE.as_nanos() as u64);
    let mut first_attempt = None;
    for op in evidence.ops.iter().filter(|op| is_renewal(op)) {
        let (from, to) = (*first_attempt.get_or_insert(op.invoked), op.shown_at());
        let waited = seconds(to.at - from.at);
        if clock.between(from.at, to.at) > deadline {
            findings.broken(to, &[from.line, op.invoked.line], || {
                format!("the Lease was not renewed within {waited}; its holder gives up after {}", seconds(deadline))
            });
        } else if to.at - from.at > deadline {
            doubt = Some(format!("a renewal of the Lease took {waited}, but the suite itself was stalled meanwhile"));
        }
        if op.ok().is_some_and(|(_, response)| response.answer.changed_keys()) {
            findings.judged();
            first_attempt = None;
        }
    }
    let unfinished = first_attempt.map(|_| "the last renewal of the Lease has no result".to_owned());
    conclude(findings, doubt.or(unfinished))
}

/// One wait for the lock of a dead holder.
struct Wait {
    /// The response to the holder's grant.
    granted: Mark,
    ttl: u64,
    /// When the TTL was over at the latest, and the waiter had begun to wait.
    due: u64,
    /// When the waiter got the lock, a member died, or the waiter stopped.
    until: Mark,
    is_acquired: bool,
    has_new_leader: bool,
}

fn waits(evidence: &Evidence<'_>) -> Vec<Wait> {
    let (mut grants, mut locks) = (HashMap::new(), BTreeMap::<_, Vec<_>>::new());
    for op in &evidence.ops {
        match op.request {
            Request::Grant(grant) => _ = grants.insert(grant.lease, op),
            Request::Lock(lock) if lock.name.starts_with(DEAD_LOCKS) => {
                locks.entry(&lock.name).or_default().push((lock.lease, op));
            }
            _ => {}
        }
    }
    let end = evidence.faults.iter().find(|fault| fault.kind == NEIGHBOUR).and_then(|fault| fault.witnessed);
    let wait = |requests: &Vec<(i64, &Op<'_>)>| {
        let ([(lease, _), (_, first), ..], (_, last)) = (requests.as_slice(), requests.last()?) else { return None };
        let grant = grants.get(lease)?;
        let (granted, response) = grant.ok()?;
        let Answer::Granted(lease) = &response.answer else { return None };
        let ttl = lease.ttl.unsigned_abs() * SECOND;
        let stopped = last.returned.map(|(mark, _)| mark).or(end).unwrap_or(last.invoked);
        let death = deaths(evidence).map(|(mark, _)| mark).find(|mark| (grant.invoked..stopped).contains(mark));
        let term_by = |op: &Op<'_>| op.ok().filter(|(mark, _)| *mark <= stopped).map(|(_, it)| it.term);
        let later = evidence.ops.partition_point(|op| op.invoked <= stopped);
        Some(Wait {
            granted,
            ttl,
            due: (granted.at + ttl).max(first.invoked.at),
            until: death.unwrap_or(stopped),
            is_acquired: death.is_none() && last.ok().is_some(),
            has_new_leader: death.is_none()
                && evidence.ops[..later].iter().rev().find_map(term_by) > Some(response.term),
        })
    };
    locks.values().filter_map(wait).collect()
}

/// I-95.
pub(super) fn expiry(evidence: &Evidence<'_>) -> Verdict {
    let (mut findings, mut doubt) = (Findings::default(), None);
    let (clock, election) = (suite_clock(evidence), evidence.history.header().limits.election_ms * 1_000_000);
    for Wait { granted, ttl, due, until, is_acquired, has_new_leader } in waits(evidence) {
        let late = until.at.saturating_sub(due);
        // The election itself, and then the TTL again, with an election timeout on top.
        let restart = if has_new_leader { ttl + 2 * election } else { 0 };
        if clock.between(due, until.at) > LATENESS_MAX + restart {
            findings.broken(until, &[granted.line], || {
                let what = if is_acquired { "was acquired only" } else { "was still held" };
                let (late, limit) = (seconds(late), seconds(LATENESS_MAX));
                format!("a dead holder's lock {what} {late} after its TTL; the limit is {limit}")
            });
        } else if late > LATENESS_MAX {
            let cause = if has_new_leader { "the leader changed" } else { "the suite itself was stalled" };
            doubt = Some(format!("a dead holder's lock was free {} late, but {cause} meanwhile", seconds(late)));
        } else if is_acquired {
            findings.judged();
        }
    }
    conclude(findings, doubt)
}

/// The delays of the quiet client and of the neighbour. `None` for a history without a neighbour.
pub(super) fn table(history: &History) -> Option<Table> {
    let is_neighbour = |event: &Event| match event {
        Event::Fault(fault) => matches!(&fault.step, FaultStep::Planned { kind, .. } if kind == NEIGHBOUR),
        _ => false,
    };
    history.records().iter().find(|record| is_neighbour(&record.event))?;
    let evidence = Evidence::gather(history);
    let fault = evidence.faults.iter().find(|fault| fault.kind == NEIGHBOUR)?;
    let is_beside =
        |op: &&Op<'_>| Some(op.invoked) > fault.applied && fault.witnessed.is_none_or(|end| op.invoked < end);
    let ops: Vec<&Op<'_>> = evidence.ops.iter().filter(is_beside).collect();
    let row = |kind, is_it: fn(&Op<'_>) -> bool| {
        Row::new(kind, &Vec::from_iter(ops.iter().filter(|op| is_it(op)).filter_map(|op| sample(op))))
    };
    let mut rows = vec![
        row("put", |op| matches!(op.request, Request::Put(put) if put.key.starts_with(SMALL_KEYS))),
        row("list of ten keys", |op| matches!(op.request, Request::Range(range) if range.key == SMALL_KEYS)),
        row("Lease Txn", is_renewal),
        row("keep-alive", |op| matches!(op.request, Request::KeepAlive(_))),
        Row::new("put to event", &event_delays(&evidence, &ops)),
    ];
    let lateness = |wait: &Wait| match (wait.is_acquired, wait.until.at.saturating_sub(wait.due)) {
        (true, late) => Some(Sample::Succeeded(Duration::from_nanos(late))),
        (false, late) => (late > LATENESS_MAX).then_some(Sample::Unanswered),
    };
    let locks = Vec::from_iter(waits(&evidence).iter().filter_map(lateness));
    rows.extend((!locks.is_empty()).then(|| Row::new("dead holder's lock, after its TTL", &locks)));
    rows.push(own_row(fault));
    Some(Table::new(rows))
}

/// `None` for a request that was still in flight at the end.
fn sample(op: &Op<'_>) -> Option<Sample> {
    let (mark, outcome) = op.returned?;
    Some(match outcome {
        Outcome::Ok(_) => Sample::Succeeded(Duration::from_nanos(mark.at - op.invoked.at)),
        Outcome::Failed(_) => Sample::Failed,
        Outcome::Unknown(_) => Sample::Unanswered,
    })
}

/// From the start of each small put to its event, on a watch of the same member that was open by then.
fn event_delays(evidence: &Evidence<'_>, ops: &[&Op<'_>]) -> Vec<Sample> {
    let mut sent = HashMap::new();
    for op in ops {
        if let Request::Put(put) = op.request
            && put.key.starts_with(SMALL_KEYS)
        {
            sent.insert((op.member, put.value.as_str()), op.invoked);
        }
    }
    let mut samples = Vec::new();
    for run in &evidence.watches {
        for (mark, event) in run.events() {
            if let WatchEvent::Put { kv, .. } = event
                && let Some(sent) = sent.get(&(run.open.member, kv.value.as_str())).filter(|sent| **sent > run.opened)
            {
                samples.push(Sample::Succeeded(Duration::from_nanos(mark.at.saturating_sub(sent.at))));
            }
        }
    }
    samples
}

fn own_row(fault: &Injected<'_>) -> Row {
    let figure = |name| fault.figure(name).map(i64::unsigned_abs);
    let [succeeded, failed, unanswered] = COUNTS.map(|name| figure(name).unwrap_or(0) as usize);
    let delays = figure(DELAYS[0]).map(|_| DELAYS.map(|name| Duration::from_micros(figure(name).unwrap_or(0))));
    Row { kind: "the neighbour's requests".to_owned(), succeeded, rejected: 0, failed, unanswered, delays }
}
