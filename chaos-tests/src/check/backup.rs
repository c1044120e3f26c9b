//! I-14: a backup restores, and the restored member holds exactly the cluster's history up to the backup's revision.
//!
//! Its reads at that and earlier revisions, and its events from the oldest revision that it has, are compared with the replay
//! of the cluster's log. It may lack only what a client has compacted. It has to survive a compaction of its own. Revisions
//! above the backup's are ignored: leases go on expiring after a restore.

use std::collections::BTreeMap;

use super::agree::{Agreement, read_agreement, told_key};
use super::evidence::{Evidence, Mark, Op, Run};
use super::verdict::{Findings, Verdict};
use crate::history::archive::BUMPED_FROM;
use crate::history::{MemberStep, Outcome, Request, WatchEvent};

/// The fault that saves backups.
const BACKUP: &str = "F-77";

pub(super) fn check(evidence: &Evidence<'_>) -> Verdict {
    let restored = &evidence.restored;
    let mut findings = Findings::default();
    let mut revisions = BTreeMap::new();
    for (mark, member) in restored.members.iter().filter(|(_, member)| member.id < BUMPED_FROM) {
        match &member.step {
            MemberStep::Status { revision, .. } => _ = revisions.insert(member.id, *revision),
            MemberStep::Ended { expected: false, status } => {
                findings.broken(*mark, &[], || format!("restored member {} failed: {status}", member.id));
            }
            _ => {}
        }
    }
    restored.ops.iter().filter(|op| op.member < BUMPED_FROM).for_each(|op| check_response(evidence, op, &mut findings));
    let mut compared = 0;
    for run in restored.watches.iter().filter(|_| evidence.settled.exact) {
        let Some(revision) = revisions.get(&run.open.member) else { continue };
        check_events(evidence, run, *revision, &mut findings);
        compared += 1;
    }
    let backups = evidence.faults.iter().filter(|fault| fault.kind == BACKUP);
    let saved: i64 = backups.filter_map(|fault| fault.figure("saved")).sum();
    if compared < saved && findings.clean() {
        let why = format!("{compared} of {saved} backups were restored and compared with a complete log");
        return Verdict::Unknown { why };
    }
    findings.verdict()
}

fn check_response(evidence: &Evidence<'_>, op: &Op<'_>, findings: &mut Findings) {
    let Some((mark, outcome)) = op.returned else { return };
    findings.judged();
    let problem = match (op.request, outcome) {
        (Request::Range(range), Outcome::Ok(response)) => {
            match read_agreement(&evidence.settled, op.request, range.revision, &response.answer) {
                Agreement::Differs(how) => format!("differs from the history: {how}"),
                Agreement::Same | Agreement::Excused => return,
            }
        }
        (_, Outcome::Ok(_)) => return,
        (Request::Range(range), Outcome::Failed(failure)) => {
            format!("cannot be read at revision {}: {}", range.revision, failure.message)
        }
        (_, Outcome::Failed(failure)) => format!("rejects a compaction: {}", failure.message),
        (_, Outcome::Unknown(why)) => format!("does not finish a compaction: {why}"),
    };
    findings.broken(mark, &[op.invoked.line], || format!("restored member {} {problem}", op.member));
}

/// Compares the events of a watch over all keys with the changes from its start revision up to `to`.
fn check_events(evidence: &Evidence<'_>, run: &Run<'_>, to: i64, findings: &mut Findings) {
    let store = &evidence.settled.store;
    let from = run.open.from;
    let member = run.open.member;
    let mut wrong = |mark: Mark, problem: String| {
        findings.broken(mark, &[run.opened.line], || format!("restored member {member} {problem}"));
    };
    if from > 1 && !evidence.compaction_asked(from - 1, run.opened.at) {
        wrong(run.opened, format!("is compacted at revision {from}, which no client requested"));
    }
    let mut delivered: BTreeMap<(i64, &str), (Mark, &WatchEvent)> = BTreeMap::new();
    for (mark, event) in run.events().filter(|(_, event)| event.revision() <= to) {
        if delivered.insert((event.revision(), event.key()), (mark, event)).is_some() {
            wrong(mark, format!("repeats the event of {:?} at revision {}", event.key(), event.revision()));
        }
    }
    let end = run.items.last().map_or(run.opened, |(mark, _)| *mark);
    let mut changes: Vec<(i64, &str)> = store
        .changes_from(from)
        .take_while(|(revision, _)| *revision <= to)
        .flat_map(|(revision, keys)| keys.iter().map(move |key| (revision, key.as_str())))
        .collect();
    changes.sort_unstable();
    changes.dedup();
    for (revision, key) in changes.iter().copied() {
        let Some((mark, event)) = delivered.remove(&(revision, key)) else {
            wrong(end, format!("lacks the event of {key:?} at revision {revision}; its backup is of revision {to}"));
            continue;
        };
        let value = if let WatchEvent::Put { kv, .. } = event { Some(kv) } else { None };
        // The version before the oldest revision is compacted.
        let previous = (revision > from).then(|| (event.previous(), store.get(key, revision - 1)));
        for (has, expected) in [(value, store.get(key, revision))].into_iter().chain(previous) {
            if has != expected {
                let has = told_key(has, key);
                let expected = told_key(expected, key);
                wrong(mark, format!("has {has} in the event of revision {revision}, the history has {expected}"));
            }
        }
    }
    for ((revision, key), (mark, _)) in delivered {
        wrong(mark, format!("has an event of {key:?} at revision {revision} that never happened"));
    }
    changes.iter().for_each(|_| findings.judged());
}
