//! Sorts the requests of a history by kind, and tells successes, expected rejections and failures apart.

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use crate::check::evidence::{Evidence, Mark, Op, Run};
use crate::external::Sample;
use crate::history::rejection::LEASE_EXPIRED;
use crate::history::{Answer, CloseCause, Code, Outcome, Request, WatchStep};

/// The messages with which the load and its client record a time-out.
const TIMEOUTS: [&str; 2] = ["no answer in time", "timed out waiting for the response"];

/// A kind of request that the load sends. A kind comes after those that it depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Put,
    Range,
    SerializableRange,
    RangeAtRevision,
    DeleteRange,
    Txn,
    LeaseGrant,
    LeaseKeepAlive,
    LeaseTimeToLive,
    LeaseRevoke,
    Lock,
    Unlock,
    Campaign,
    Resign,
    Watch,
}

impl Kind {
    pub(super) const ALL: [Kind; 15] = [
        Kind::Put,
        Kind::Range,
        Kind::SerializableRange,
        Kind::RangeAtRevision,
        Kind::DeleteRange,
        Kind::Txn,
        Kind::LeaseGrant,
        Kind::LeaseKeepAlive,
        Kind::LeaseTimeToLive,
        Kind::LeaseRevoke,
        Kind::Lock,
        Kind::Unlock,
        Kind::Campaign,
        Kind::Resign,
        Kind::Watch,
    ];

    /// `None` for a compaction, which is never sent to an external store.
    fn of(request: &Request) -> Option<Kind> {
        Some(match request {
            Request::Range(range) if range.revision != 0 => Kind::RangeAtRevision,
            Request::Range(range) if range.serializable => Kind::SerializableRange,
            Request::Range(_) => Kind::Range,
            Request::Put(_) => Kind::Put,
            Request::Delete(_) => Kind::DeleteRange,
            Request::Txn(_) => Kind::Txn,
            Request::Grant(_) => Kind::LeaseGrant,
            Request::KeepAlive(_) => Kind::LeaseKeepAlive,
            Request::TimeToLive(_) => Kind::LeaseTimeToLive,
            Request::Revoke(_) => Kind::LeaseRevoke,
            Request::Lock(_) => Kind::Lock,
            Request::Unlock(_) => Kind::Unlock,
            Request::Campaign(_) => Kind::Campaign,
            Request::Resign(_) => Kind::Resign,
            Request::Compact(_) => return None,
        })
    }
}

/// The name of the RPC.
impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Kind::SerializableRange => f.write_str("Range (serializable)"),
            Kind::RangeAtRevision => f.write_str("Range (at a revision)"),
            rpc => write!(f, "{rpc:?}"),
        }
    }
}

/// A request that has ended. One that was in flight when the load stopped is no attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt<'h> {
    pub(super) kind: Kind,
    pub(super) endpoint: u64,
    pub(super) sent: Mark,
    pub(super) ended: Mark,
    pub(super) sample: Sample,
    /// Empty if there was none.
    pub(super) error: &'h str,
}

impl Attempt<'_> {
    pub(super) fn has_succeeded(&self) -> bool {
        matches!(self.sample, Sample::Succeeded(_))
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(self.sample, Sample::Failed | Sample::Unanswered)
    }
}

/// All attempts. Those of one kind are in the order in which they were sent.
pub(super) fn attempts<'h>(evidence: &Evidence<'h>) -> Vec<Attempt<'h>> {
    let holdings = holdings(&evidence.ops, evidence.end);
    let requests = evidence.ops.iter().filter_map(|op| request(op, &holdings));
    requests.chain(evidence.watches.iter().filter_map(watch)).collect()
}

/// How many of the requests with an unknown outcome are expected rejections. The history ends at `end`.
pub(super) fn rejected_unknowns(ops: &[Op<'_>], end: u64) -> usize {
    let holdings = holdings(ops, end);
    let unknown = ops.iter().filter(|op| op.open()).filter_map(|op| request(op, &holdings));
    unknown.filter(|attempt| attempt.sample == Sample::Rejected).count()
}

fn request<'h>(op: &Op<'h>, holdings: &[Holding<'_>]) -> Option<Attempt<'h>> {
    let kind = Kind::of(op.request)?;
    let (ended, outcome) = op.returned?;
    let (sample, error) = match outcome {
        Outcome::Ok(response) if is_rejection(&response.answer) => (Sample::Rejected, ""),
        Outcome::Ok(_) => (Sample::Succeeded(Duration::from_nanos(ended.at - op.invoked.at)), ""),
        Outcome::Failed(failure) if failure.code != Code::Other => (Sample::Rejected, failure.message.as_str()),
        Outcome::Failed(failure) => (failed(op, &failure.message, holdings), failure.message.as_str()),
        Outcome::Unknown(error) => (failed(op, error, holdings), error.as_str()),
    };
    Some(Attempt { kind, endpoint: op.member, sent: op.invoked, ended, sample, error })
}

fn is_rejection(response: &Answer) -> bool {
    match response {
        Answer::Txn(txn) => !txn.succeeded,
        Answer::KeptAlive(renewed) => renewed.ttl <= 0,
        Answer::TimeToLive(left) => left.remaining < 0,
        _ => false,
    }
}

fn failed(op: &Op<'_>, error: &str, holdings: &[Holding<'_>]) -> Sample {
    let has = |texts: &[&str]| texts.iter().any(|text| error.contains(text));
    let Some((name, _)) = contest(op.request) else {
        return if has(&TIMEOUTS) { Sample::Unanswered } else { Sample::Failed };
    };
    let is_rival = |it: &Holding<'_>| it.name == name && it.from < op.shown_at() && op.invoked < it.to;
    match has(&TIMEOUTS) {
        true if holdings.iter().any(is_rival) => Sample::Rejected,
        true => Sample::Unanswered,
        false if has(&LEASE_EXPIRED) => Sample::Rejected,
        false => Sample::Failed,
    }
}

/// The time in which a client held a lock or led an election. Others have to wait then, and may time out.
struct Holding<'h> {
    name: &'h str,
    from: Mark,
    to: Mark,
}

/// The name and the lease of a Lock or a Campaign.
fn contest(request: &Request) -> Option<(&str, i64)> {
    match request {
        Request::Lock(lock) => Some((&lock.name, lock.lease)),
        Request::Campaign(campaign) => Some((&campaign.name, campaign.lease)),
        _ => None,
    }
}

fn holdings<'h>(ops: &[Op<'h>], end: u64) -> Vec<Holding<'h>> {
    let mut held = HashMap::new();
    let mut holdings = Vec::new();
    for op in ops {
        if let (Some((name, lease)), Some(_)) = (contest(op.request), op.ok()) {
            held.insert(lease, holdings.len());
            holdings.push(Holding { name, from: op.invoked, to: Mark { at: end, line: 0 } });
        } else if let Request::Revoke(revoke) = op.request
            && let Some(index) = held.remove(&revoke.lease)
        {
            holdings[index].to = op.shown_at();
        }
    }
    holdings
}

/// The creation of a watch. The delivery of its events is checked by [`super::events`].
fn watch<'h>(run: &Run<'h>) -> Option<Attempt<'h>> {
    // The response that rejects a watch also says that it is created.
    let next = run.items.get(usize::from(run.created().is_some())).copied();
    let (ended, sample, error) = match (run.created(), next) {
        (_, Some((at, WatchStep::Canceled(it)))) if it.compact_revision != 0 => (at, Sample::Rejected, ""),
        (_, Some((at, WatchStep::Canceled(it)))) => (at, Sample::Failed, it.reason.as_str()),
        (Some((at, _)), _) => (at, Sample::Succeeded(Duration::from_nanos(at.at - run.opened.at)), ""),
        (None, Some((at, WatchStep::Closed(it)))) if it.by == CloseCause::Client => {
            (at, Sample::Unanswered, it.reason.as_str())
        }
        (None, Some((at, WatchStep::Closed(it)))) => (at, Sample::Failed, it.reason.as_str()),
        (None, _) => return None,
    };
    Some(Attempt { kind: Kind::Watch, endpoint: run.open.member, sent: run.opened, ended, sample, error })
}
