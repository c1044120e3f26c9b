//! Finds the entries of etcd's log that etcd may have applied differently than we would.
//!
//! No file shows which patch release ran, or whether an alarm was raised before or after etcd's start, and both decide about a few
//! requests. Guarantee: an entry that passes has the same effect in etcd 3.4 to 3.7 and here. The reverse does not hold, because the
//! entries since the last [`Doubts::rebase`] are not applied, and so what they have done is overestimated.
//! Source: etcd `server/etcdserver/{apply,apply_auth,quota}.go`, and `applyEntryNormal` in `server.go`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use fairlead_errors::chain;
use fairlead_proto::served::etcdserverpb as pb;
use pb::alarm_request::AlarmAction;
use pb::request_op::Request;
use serde::{Deserialize, Serialize};

use super::Error;
use crate::state::alarm::Alarms;
use crate::state::auth::{Access, Undecidable};
use crate::state::command::Command;
use crate::state::mvcc;
use crate::storage::engine::{Direction, Engine, Family, schema};

/// The most that is remembered about keys with leases. Beyond it, every lease may have every key.
const ATTACHED_BYTES_MAX: usize = 64 << 20;
/// What a remembered key costs beside its bytes.
const KEY_OVERHEAD_BYTES: usize = 64;

const UNDER_AN_ALARM: Undecidable = Undecidable("a request during an alarm whose user may lack the permission");

/// What is known about the state before the next entry. By default that is nothing, except that no alarm is active.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Doubts {
    /// Whether both kinds of alarm were active at once, since the last time that none was. etcd then enforces either or neither.
    had_both_alarms: bool,
    #[serde(skip)]
    alarms: Alarms,
    #[serde(skip)]
    base: Option<Base>,
}

/// An earlier state, and bounds on what the entries since have changed.
struct Base {
    engine: Arc<dyn Engine>,
    /// Revisions that exist and are not compacted.
    readable: RangeInclusive<i64>,
    /// The keys that may have been attached to each lease.
    attached: BTreeMap<i64, BTreeSet<Bytes>>,
    attached_bytes: usize,
}

impl Doubts {
    /// Continues from `engine`, which must have the effects of all entries so far, and not change until the next call.
    pub(super) fn rebase(&mut self, engine: &Arc<dyn Engine>) -> Result<(), Error> {
        self.alarms.reload(&*engine.snapshot()).map_err(|error| Error::Invalid(chain(&error)))?;
        self.note_alarms();
        let state = engine.get(Family::Meta, schema::META_MVCC)?.and_then(mvcc::State::decode);
        let readable = state.map_or(1..=1, |it| it.compaction.revision.max(1)..=it.revision);
        self.base = Some(Base { engine: Arc::clone(engine), readable, attached: BTreeMap::new(), attached_bytes: 0 });
        Ok(())
    }

    pub(super) fn has_alarm(&self) -> bool {
        self.alarms.no_space() || self.alarms.corrupt()
    }

    fn note_alarms(&mut self) {
        let has_both = self.alarms.no_space() && self.alarms.corrupt();
        self.had_both_alarms = has_both || (self.had_both_alarms && self.has_alarm());
    }

    /// Follows a command that has passed [`Doubts::check`]. `may_write` is false if its user lacks the permission.
    pub(super) fn note(&mut self, command: &Command, may_write: bool) {
        match (command, &mut self.base) {
            (Command::Alarm(alarm), _) => {
                match alarm.action() {
                    AlarmAction::Get => false,
                    AlarmAction::Activate => self.alarms.activate(alarm.member_id, alarm.alarm()),
                    AlarmAction::Deactivate => self.alarms.deactivate(alarm.member_id, alarm.alarm()),
                };
                self.note_alarms();
            }
            (Command::Compact(compact), Some(base)) => {
                base.readable = compact.revision.max(*base.readable.start())..=*base.readable.end();
            }
            (Command::Put(put), Some(base)) if may_write => base.attach(put),
            (Command::Txn(txn), Some(base)) if may_write => {
                levels(txn).into_iter().flat_map(puts).for_each(|put| base.attach(put));
            }
            _ => {}
        }
    }

    /// Fails if etcd may have applied a change of users or roles that `access` does not permit.
    pub(super) fn check_administration(&self, access: &Access) -> Result<(), Undecidable> {
        if self.has_alarm() && access.administer().is_err() { Err(UNDER_AN_ALARM) } else { Ok(()) }
    }

    /// Fails if `command` may have had another effect in etcd than it has here, for a user with `access`.
    pub(super) fn check(&self, access: &Access, command: &Command) -> Result<(), Undecidable> {
        let (writes, grows) = match command {
            Command::Put(_) | Command::LeaseGrant(_) => (true, true),
            Command::DeleteRange(_) | Command::LeaseRevoke(_) | Command::Compact(_) => (true, false),
            Command::Txn(txn) => (levels(txn).into_iter().any(has_write), puts(txn).next().is_some()),
            _ => (false, false),
        };
        if writes && self.had_both_alarms {
            return Err(Undecidable("a write after the alarms NOSPACE and CORRUPT were active together"));
        }
        let no_space = self.alarms.no_space();
        if !writes || self.alarms.corrupt() || (no_space && grows) {
            return Ok(());
        }
        // Before 3.6, etcd checks no permission from the moment that it raises an alarm until it starts again.
        if no_space && access.command(command).is_err() {
            return Err(UNDER_AN_ALARM);
        }
        match command {
            Command::Txn(txn) => self.check_txn(access, txn),
            Command::LeaseRevoke(revoke) if !access.is_limited() && self.may_forbid(access, revoke.id) => {
                Err(Undecidable("a revocation of a lease by root, with a token from before a change of users or roles"))
            }
            Command::LeaseRevoke(revoke) if no_space && self.may_forbid(access, revoke.id) => Err(UNDER_AN_ALARM),
            _ => Ok(()),
        }
    }

    fn check_txn(&self, access: &Access, txn: &pb::TxnRequest) -> Result<(), Undecidable> {
        let levels = levels(txn);
        if self.alarms.no_space() && levels.iter().any(|level| puts(level).next().is_some()) {
            return Err(Undecidable("a put in a nested Txn during the alarm NOSPACE"));
        }
        if access.is_limited() && levels.iter().any(|level| has_empty_range(level)) {
            return Err(Undecidable("a Txn with a range that ends before it starts, from a user other than root"));
        }
        let leases = match access.txn(txn) {
            Ok(leases) => leases,
            Err(_) if access.txn(&always_checked(txn)).is_err() => return Ok(()),
            Err(_) => {
                return Err(Undecidable("a Txn whose user lacks the permission for a nested Txn, a get or a prev_kv"));
            }
        };
        if leases.into_iter().any(|lease| self.may_forbid(access, lease)) {
            return Err(Undecidable("a Txn that uses a lease with a key that its user may not write"));
        }
        let is_readable = |revision| self.base.as_ref().is_some_and(|base| base.readable.contains(&revision));
        let may_fail =
            |op: &Request| matches!(op, Request::RequestRange(it) if it.revision != 0 && !is_readable(it.revision));
        // Only the member that responds to the client runs the outermost gets, and fails with them.
        if operations(txn).any(may_fail) {
            return Err(Undecidable("a Txn that writes, and gets a revision that may be compacted or in the future"));
        }
        Ok(())
    }

    /// Whether `lease` may have a key that `access` does not permit to write. What cannot be read may be such a key.
    fn may_forbid(&self, access: &Access, lease: i64) -> bool {
        if matches!(access.first_unwritable(&Bytes::new()), Ok(None)) {
            return false;
        }
        let Some(base) = self.base.as_ref().filter(|base| base.attached_bytes <= ATTACHED_BYTES_MAX) else {
            return true;
        };
        let forbids = |key: &Bytes| access.write_keys(std::slice::from_ref(key)).is_err();
        let (from, to) = schema::lease_key_range(lease);
        let mut is_found = base.attached.get(&lease).is_some_and(|keys| keys.iter().any(forbids));
        let to = to.as_ref().map(|to| &to[..]);
        let scanned = base.engine.snapshot().scan(Family::LeaseKeys, &from, to, Direction::Ascending, &mut |row, _| {
            is_found |= forbids(&Bytes::copy_from_slice(&row[from.len()..]));
            if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        is_found || scanned.is_err()
    }
}

impl Base {
    fn attach(&mut self, put: &pb::PutRequest) {
        // A copy, because the key is a slice of its whole entry.
        if put.lease != 0
            && self.attached_bytes <= ATTACHED_BYTES_MAX
            && self.attached.entry(put.lease).or_default().insert(Bytes::copy_from_slice(&put.key))
        {
            self.attached_bytes += put.key.len() + KEY_OVERHEAD_BYTES;
        }
    }
}

/// Those of both branches, without the ones in nested Txns.
fn operations(txn: &pb::TxnRequest) -> impl Iterator<Item = &Request> {
    txn.success.iter().chain(&txn.failure).filter_map(|op| op.request.as_ref())
}

fn puts(txn: &pb::TxnRequest) -> impl Iterator<Item = &pb::PutRequest> {
    operations(txn).filter_map(|op| if let Request::RequestPut(put) = op { Some(put) } else { None })
}

/// `outermost`, and every Txn in it.
fn levels(outermost: &pb::TxnRequest) -> Vec<&pb::TxnRequest> {
    let (mut found, mut next) = (vec![outermost], 0);
    while let Some(&txn) = found.get(next) {
        found.extend(operations(txn).filter_map(|op| if let Request::RequestTxn(it) = op { Some(it) } else { None }));
        next += 1;
    }
    found
}

fn has_write(txn: &pb::TxnRequest) -> bool {
    operations(txn).any(|op| matches!(op, Request::RequestPut(_) | Request::RequestDeleteRange(_)))
}

/// etcd's tree of permissions gives arbitrary answers about such a range.
fn has_empty_range(txn: &pb::TxnRequest) -> bool {
    let of_operations = operations(txn).filter_map(|op| match op {
        Request::RequestRange(range) => Some((&range.key, &range.range_end)),
        Request::RequestDeleteRange(delete) => Some((&delete.key, &delete.range_end)),
        _ => None,
    });
    let mut ranges = txn.compare.iter().map(|it| (&it.key, &it.range_end)).chain(of_operations);
    ranges.any(|(key, end)| !matches!(end[..], [] | [0]) && end <= key)
}

/// The part of a Txn whose permissions every member of every release checks.
fn always_checked(txn: &pb::TxnRequest) -> pb::TxnRequest {
    let checked = |op: &pb::RequestOp| match op.request.as_ref()? {
        Request::RequestTxn(_) | Request::RequestRange(_) => None,
        Request::RequestPut(put) => Some(Request::RequestPut(pb::PutRequest { prev_kv: false, ..put.clone() })),
        delete @ Request::RequestDeleteRange(_) => Some(delete.clone()),
    };
    let branch = |ops: &[pb::RequestOp]| {
        ops.iter().filter_map(checked).map(|request| pb::RequestOp { request: Some(request) }).collect()
    };
    pb::TxnRequest { compare: txn.compare.clone(), success: branch(&txn.success), failure: branch(&txn.failure) }
}
