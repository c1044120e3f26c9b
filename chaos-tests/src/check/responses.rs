//! Checks the parts of responses that the replay of the keys does not reach. Each adds to the findings of another checker.

use std::collections::HashMap;

use super::evidence::{Evidence, Op};
use super::verdict::Findings;
use super::watch::bookmark::not_there;
use crate::history::{Answer, Change, Request, WatchStep};

/// The header of a lease's, a lock's or a watch's response has a revision that existed.
pub(super) fn header_revisions(findings: &mut Findings, evidence: &Evidence<'_>) {
    let others =
        evidence.ops.iter().filter_map(Op::ok).filter(|(_, it)| {
            !matches!(it.answer, Answer::Range(_) | Answer::Put(_) | Answer::Delete(_) | Answer::Txn(_))
        });
    let of_watches = evidence.watches.iter().flat_map(|run| &run.items).filter_map(|(mark, step)| match step {
        WatchStep::Created(created) => Some((*mark, created.revision)),
        WatchStep::Events(batch) => Some((*mark, batch.revision)),
        _ => None,
    });
    for (mark, revision) in others.map(|(mark, it)| (mark, it.revision)).chain(of_watches) {
        if let Some(what) = not_there(evidence, revision, mark) {
            findings.broken(mark, &[], || format!("a response has the revision {revision}, {what}"));
        }
    }
}

/// A watch is created once and before its events, and sends previous values only if asked to.
pub(super) fn watch_protocol(findings: &mut Findings, evidence: &Evidence<'_>) {
    for run in &evidence.watches {
        for (index, (mark, step)) in run.items.iter().enumerate() {
            let problem = match step {
                WatchStep::Created(_) if index > 0 => "was created after another response",
                WatchStep::Events(_) if index == 0 => "had events before it was created",
                WatchStep::Events(batch) if batch.events.iter().any(|event| event.revision() > batch.revision) => {
                    "had an event that is newer than its response"
                }
                WatchStep::Events(batch)
                    if !run.open.previous && batch.events.iter().any(|it| it.previous().is_some()) =>
                {
                    "had a previous value that it did not ask for"
                }
                _ => continue,
            };
            findings.broken(*mark, &[run.opened.line], || format!("watch {} {problem}", run.watch));
        }
    }
}

/// A granted lease is in the log, has at least the TTL that was asked for, and reports that TTL ever after.
pub(super) fn lease_ttls(findings: &mut Findings, evidence: &Evidence<'_>) {
    let mut grants = HashMap::<i64, Vec<&Op<'_>>>::new();
    let mut logged = HashMap::<i64, Vec<i64>>::new();
    for change in evidence.log.entries.iter().flat_map(|it| &it.entry.changes) {
        if let Change::Apply(Request::Grant(grant)) = change {
            logged.entry(grant.lease).or_default().push(grant.ttl);
        }
    }
    for op in &evidence.ops {
        if let Request::Grant(grant) = op.request {
            grants.entry(grant.lease).or_default().push(op);
        }
    }
    let is_logged = |lease: i64, ttls: [i64; 2]| {
        let entries = logged.get(&lease).into_iter().flatten();
        let acknowledged = grants.get(&lease).into_iter().flatten().filter(|op| op.ok().is_some());
        entries.clone().any(|ttl| ttls.contains(ttl)) && acknowledged.count() <= entries.count()
    };
    for (op, (mark, answered)) in evidence.ops.iter().filter_map(|op| Some((op, op.ok()?))) {
        let was_granted = |lease: i64, ttl: i64| {
            let may_have = |grant: &&Op<'_>| {
                let is_it = |answer: &Answer| matches!(answer, Answer::Granted(it) if it.ttl == ttl);
                grant.invoked < mark && (grant.open() || grant.ok().is_some_and(|(_, it)| is_it(&it.answer)))
            };
            // A restored cluster has leases from before this part of the history.
            grants
                .get(&lease)
                .map_or(!evidence.settled.exact || logged.contains_key(&lease), |all| all.iter().any(may_have))
        };
        let (lease, problem) = match (op.request, &answered.answer) {
            (Request::Grant(ask), Answer::Granted(it)) if it.ttl < ask.ttl => {
                (ask.lease, "got a shorter TTL than it asked for")
            }
            (Request::Grant(ask), Answer::Granted(it))
                if evidence.settled.exact && !is_logged(ask.lease, [ask.ttl, it.ttl]) =>
            {
                (ask.lease, "was granted, but is not in the log")
            }
            (Request::KeepAlive(ask), Answer::KeptAlive(it)) if it.ttl > 0 && !was_granted(ask.lease, it.ttl) => {
                (ask.lease, "was renewed with a TTL that it was not granted")
            }
            (Request::TimeToLive(ask), Answer::TimeToLive(it))
                if it.remaining >= 0 && !was_granted(ask.lease, it.granted) =>
            {
                (ask.lease, "reports a TTL that it was not granted")
            }
            _ => continue,
        };
        findings.broken(mark, &[op.invoked.line], || format!("lease {lease} {problem}"));
    }
}

/// A lock's key is below its name, and is gone after the unlock.
pub(super) fn lock_keys(findings: &mut Findings, evidence: &Evidence<'_>) {
    let settled = &evidence.settled;
    for (op, (mark, answered)) in evidence.ops.iter().filter_map(|op| Some((op, op.ok()?))) {
        let problem = match (op.request, &answered.answer) {
            (Request::Lock(lock), Answer::Held(held)) if !held.key.starts_with(&format!("{}/", lock.name)) => {
                format!("the lock {:?} is held by the key {:?}", lock.name, held.key)
            }
            (Request::Unlock(it), _) if settled.exact && settled.store.get(&it.key, answered.revision).is_some() => {
                format!("{:?} still exists after its unlock", it.key)
            }
            _ => continue,
        };
        findings.broken(mark, &[op.invoked.line], || problem);
    }
}
