//! Divides a history at its restores, so that each epoch can be checked as if it were a run of its own.
//!
//! ```text
//! recorded:   ──── a ──── backup ──── b ──── end │ restore ──── c ──── end
//! epoch 1:    ──── a ──── backup ──── b ──── end
//! epoch 2:    ──── a ────                          restore ──── c ──── end
//! ```
//! An epoch after a restore gets the past that its backup has to hold: every operation that was acknowledged before the backup
//! began, the writes up to the backup's revision, and the log up to there. A lost write of `a`, or a write of `b` that comes
//! back, then violates the usual guarantees.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};

use super::evidence::{Evidence, Mark, Op, REVISION_BUMP};
use crate::history::admin::{self, ADMIN_FROM, BACKUP, RESTORE_BUMP, RESTORE_MEMBERS, RESTORE_SEEN};
use crate::history::{
    Answer, Answered, Change, CloseCause, Closed, Compact, Entry, Event, Header, History, Invoke, Line, Malformed,
    Open, Outcome, Record, Request, Return, Watch, WatchStep,
};

/// Ids from here on are not the recorder's.
const INVENTED_FROM: u64 = 1 << 62;

/// The epochs of a history, oldest first; the history itself if it has no restore.
///
/// # Errors
/// When an operation or a watch goes on across a restore.
pub(super) fn split(history: &History) -> Result<Vec<Cow<'_, History>>, Malformed> {
    if !history.records().iter().any(|record| restore(record).is_some()) {
        return Ok(vec![Cow::Borrowed(history)]);
    }
    let mut epochs: Vec<Cow<'_, History>> = Vec::new();
    for own in history.records().chunk_by(|_, next| restore(next).is_none()) {
        let epoch = match (epochs.last(), restore(&own[0])) {
            (Some(before), Some((members, bump))) => {
                let header = Header { members, ..history.header().clone() };
                History::new(header, continued(&Evidence::gather(before), own, bump))?
            }
            _ => History::new(history.header().clone(), own.to_vec())?,
        };
        epochs.push(Cow::Owned(epoch));
    }
    Ok(epochs)
}

/// The members and the bump of the restore that a record begins.
fn restore(record: &Record) -> Option<(Vec<u64>, i64)> {
    let Event::Invoke(Invoke { member: ADMIN_FROM, request, .. }) = &record.event else { return None };
    let members = admin::parse_member_list(admin::written(request, RESTORE_MEMBERS)?);
    Some((members, admin::written(request, RESTORE_BUMP)?.parse().ok()?))
}

/// The records of an epoch, behind what its backup holds of the epoch before.
fn continued(before: &Evidence<'_>, own: &[Record], bump: i64) -> Vec<Record> {
    let mut backups = before.registers.ops.iter().filter(|op| admin::written(op.request, BACKUP).is_some());
    let Some((backup, (_, saved))) = backups.rfind(|op| op.ok().is_some()).and_then(|op| Some((op, op.ok()?))) else {
        return own.to_vec();
    };
    let mut records = surviving_operations(before, backup, saved.revision);
    if !before.log.usable() {
        records.extend(surviving_watches(before, backup, saved.revision));
    }
    let at = own[0].at;
    let line = own[0].line;
    let mut log = surviving_log(before, saved.revision);
    if bump > 0 {
        // To the checkers a bump is a jump of the revision and a compaction.
        let revision = saved.revision.saturating_add(bump);
        let op = INVENTED_FROM + u64::from(line);
        let request = Request::Compact(Compact { revision, physical: false });
        for change in [Change::Other(REVISION_BUMP.to_owned()), Change::Apply(request.clone())] {
            let index = log.last().map_or(0, |(_, entry)| entry.index + 1);
            let entry = Entry { member: 0, index, term: 0, revision: Some(revision), changes: vec![change] };
            log.push((Mark { at, line }, entry));
        }
        let outcome = Outcome::Ok(Answered { revision, term: 0, answer: Answer::Done });
        let events =
            [Event::Invoke(Invoke { op, client: op, member: 0, request }), Event::Return(Return { op, outcome })];
        records.extend(events.map(|event| Record { at, line, event }));
    }
    records.extend(joined(log, &with_seen(own, before), before.log.usable()));
    records
}

/// The epoch's records, whose restore also says how far the epochs before have come.
fn with_seen(own: &[Record], before: &Evidence<'_>) -> Vec<Record> {
    let earlier = before.registers.ops.iter().filter_map(|op| admin::written(op.request, RESTORE_SEEN)?.parse().ok());
    let seen =
        before.ops.iter().filter_map(|op| Some(op.ok()?.1.revision)).chain(earlier).max().unwrap_or(0).to_string();
    let mut own = own.to_vec();
    if let Event::Invoke(Invoke { request, .. }) = &mut own[0].event {
        let writes = admin::writes(request).into_iter().chain([(RESTORE_SEEN, Some(seen.as_str()))]);
        *request = admin::change(writes.map(|(key, value)| (key.to_owned(), value)));
    }
    own
}

/// The operations that a backup at `revision` has to hold or may hold, and the backup itself.
fn surviving_operations(before: &Evidence<'_>, backup: &Op<'_>, revision: i64) -> Vec<Record> {
    // By the line of the invocation: whether the response stays too.
    let mut kept: HashMap<Line, bool> = HashMap::from([(backup.invoked.line, true)]);
    for op in before.ops.iter().filter(|op| op.invoked < backup.shown_at()) {
        let keeps_response = match op.ok() {
            _ if op.open() || op.shown_at() < backup.invoked => true,
            Some((_, response)) if response.answer.changed_keys() && response.revision <= revision => true,
            // Leases, locks and compactions: the response does not show on which side of the backup they fell.
            Some((_, response)) if !matches!(response.answer, Answer::Put(_) | Answer::Delete(_) | Answer::Txn(_)) => {
                if !op.request.may_write() {
                    continue;
                }
                false
            }
            _ => continue,
        };
        kept.insert(op.invoked.line, keeps_response);
    }
    let mut responses = HashSet::new();
    let survivor = |record: &Record| match &record.event {
        // An earlier restore shares its line with the compaction that stands for its bump.
        Event::Invoke(invoke) if invoke.member == ADMIN_FROM => None,
        Event::Invoke(invoke) if *kept.get(&record.line)? => {
            responses.insert(invoke.op);
            Some(record.clone())
        }
        // Its client has gone on, which a client with an open operation must not.
        Event::Invoke(invoke) => {
            let event = Event::Invoke(Invoke { client: INVENTED_FROM / 2 + invoke.op, ..invoke.clone() });
            Some(Record { event, ..*record })
        }
        Event::Return(response) if responses.contains(&response.op) => Some(record.clone()),
        _ => None,
    };
    before.history.records().iter().filter_map(survivor).collect()
}

/// What watches had delivered up to `revision`; without a log they show what became of unknown operations and of leases.
fn surviving_watches(before: &Evidence<'_>, backup: &Op<'_>, revision: i64) -> Vec<Record> {
    let mut records = Vec::new();
    for run in &before.watches {
        let survives = |(mark, step): &&(Mark, &WatchStep)| match step {
            _ if *mark > backup.shown_at() => false,
            WatchStep::Created(created) => created.revision <= revision,
            WatchStep::Events(batch) => batch.revision <= revision,
            WatchStep::Progress(progress) => progress.revision <= revision,
            WatchStep::Open(_) | WatchStep::Canceled(_) | WatchStep::Closed(_) => false,
        };
        let items: Vec<_> =
            run.items.iter().take_while(survives).map(|(mark, step)| (*mark, (*step).clone())).collect();
        let Some(&(last, _)) = items.last() else { continue };
        let opened = (run.opened, WatchStep::Open(Open { resumes: None, ..run.open.clone() }));
        let closed = (last, WatchStep::Closed(Closed { by: CloseCause::Client, reason: String::new() }));
        let steps = [opened].into_iter().chain(items).chain([closed]);
        let record =
            |(Mark { at, line }, step)| Record { at, line, event: Event::Watch(Watch { watch: run.watch, step }) };
        records.extend(steps.map(record));
    }
    records
}

/// The merged log up to the entry that goes beyond `revision`.
fn surviving_log(before: &Evidence<'_>, revision: i64) -> Vec<(Mark, Entry)> {
    let first_lost =
        before.settled.causes.range(revision.saturating_add(1)..).next().and_then(|(_, cause)| cause.entry);
    let entries = before.log.entries.iter().take_while(|logged| Some(logged.mark.line) != first_lost);
    entries.map(|logged| (logged.mark, logged.entry.clone())).collect()
}

/// The old log and the epoch's own records, with the new log renumbered to follow the old one. Without a usable old log the
/// epoch is checked without any.
fn joined(old: Vec<(Mark, Entry)>, own: &[Record], is_usable: bool) -> Vec<Record> {
    let index = |record: &Record| if let Event::Entry(entry) = &record.event { Some(entry.index) } else { None };
    let (Some(first), true) = (own.iter().filter_map(index).min(), is_usable) else {
        return own.iter().filter(|record| index(record).is_none()).cloned().collect();
    };
    let next = old.last().map_or(0, |(_, entry)| entry.index + 1);
    let mut own = own.to_vec();
    for record in &mut own {
        if let Event::Entry(entry) = &mut record.event {
            entry.index = (entry.index - first).saturating_add(next);
        }
    }
    let old = old.into_iter().map(|(Mark { at, line }, entry)| Record { at, line, event: Event::Entry(entry) });
    old.chain(own).collect()
}
