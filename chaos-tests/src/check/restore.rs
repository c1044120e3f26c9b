//! I-18: a cluster that is restored from a backup starts, and every member holds the history's keys at the backup's revision.
//! A revision has one meaning: the cluster makes none again that a client has seen before the restore.
//!
//! After `--bump-revision` they are there at the bumped revision, and the backup's own revision is compacted. What the cluster
//! does from then on is for the other checkers, which see each epoch with its past (see [`super::epochs`]).

use super::agree::{Agreement, read_agreement};
use super::evidence::Evidence;
use super::verdict::{Findings, Verdict};
use crate::history::admin::{self, BACKUP, RESTORE_BUMP, RESTORE_SEEN};
use crate::history::{Code, Outcome, Request};

pub(super) fn check(evidence: &Evidence<'_>) -> Verdict {
    let ops = &evidence.registers.ops;
    let mut findings = Findings::default();
    let restore = ops.iter().find_map(|op| Some((op, admin::written(op.request, RESTORE_BUMP)?.parse::<i64>().ok()?)));
    let Some((restore, bump)) = restore else { return findings.verdict() };
    if let Some((mark, failure)) = restore.refused() {
        findings.broken(mark, &[restore.invoked.line], || format!("the restore failed: {}", failure.message));
        return findings.verdict();
    }
    let backups = ops.iter().filter(|op| op.invoked < restore.invoked && admin::written(op.request, BACKUP).is_some());
    let (Some((saved_at, saved)), Some((done, _))) = (backups.filter_map(|op| op.ok()).next_back(), restore.ok())
    else {
        return Verdict::Unknown { why: "the restore did not finish, or its backup is not recorded".to_owned() };
    };
    let seen = admin::written(restore.request, RESTORE_SEEN).and_then(|it| it.parse().ok()).unwrap_or(0);
    let mut later = evidence.ops.iter().filter(|op| op.invoked > restore.invoked).filter_map(|op| op.ok());
    if let Some((mark, again)) = later.find(|(_, it)| saved.revision < it.revision && it.revision <= seen) {
        findings.broken(mark, &[restore.invoked.line], || {
            format!(
                "revision {} has a second meaning: clients had seen up to {seen} before the restore",
                again.revision
            )
        });
    }
    let mut unread = evidence.history.header().members.clone();
    for op in evidence.ops.iter().filter(|op| op.invoked > restore.invoked && op.invoked < done) {
        let (Request::Range(range), Some((mark, outcome))) = (op.request, op.returned) else { continue };
        let is_restored_revision = range.revision == saved.revision.saturating_add(bump);
        findings.judged();
        let problem = match outcome {
            Outcome::Ok(response) if is_restored_revision => {
                unread.retain(|member| *member != op.member);
                match read_agreement(&evidence.settled, op.request, range.revision, &response.answer) {
                    Agreement::Differs(how) => format!("differs from the history: {how}"),
                    Agreement::Same | Agreement::Excused => continue,
                }
            }
            Outcome::Ok(_) => format!("serves revision {}, which should be marked as compacted", range.revision),
            Outcome::Failed(failure) if is_restored_revision && failure.code != Code::Other => {
                format!("cannot be read at revision {}: {}", range.revision, failure.message)
            }
            Outcome::Failed(_) | Outcome::Unknown(_) => continue,
        };
        findings.broken(mark, &[saved_at.line, op.invoked.line], || format!("restored member {} {problem}", op.member));
    }
    match unread.first() {
        Some(member) if findings.clean() => Verdict::Unknown { why: format!("restored member {member} was not read") },
        _ => findings.verdict(),
    }
}
