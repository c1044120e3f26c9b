//! The members' committed logs as the history has them: our own form, read from the disks of members.
//!
//! Purged entries are among them while their segment is there: plans make segments larger than what a run writes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use fairlead_proto::served::etcdserverpb as pb;
use fairlead_store::state::apply::{LogReader, Logged};
use fairlead_store::state::command::{Command, VERSION};
use fairlead_store::storage::log::{self, Disk, RealDisk};
use pb::compare::{CompareResult, TargetUnion};
use pb::request_op::Request as Union;

use crate::history::{
    Change, Compact, Compare, Delete, Entry, Grant, Put, Range, Relation, Request, Revoke, Target, Txn, text,
};

/// Where the log is in a data directory.
const LOG: &str = "member/log";

/// The committed entries that were seen. They are decoded together, since the earlier entries decide which commands of a later
/// one were denied, and a member's log may begin anywhere.
#[derive(Debug, Default)]
pub(crate) struct Logs {
    /// By index: each entry that was seen there, which is one in a sound cluster, and the members that had it.
    seen: BTreeMap<u64, Vec<(log::Entry, BTreeSet<u64>)>>,
}

impl Logs {
    /// Reads the log in the data directory of a member that has stopped.
    ///
    /// # Errors
    /// When there is no log, or it cannot be read.
    pub(crate) fn read_directory(&mut self, data_dir: &Path, member: u64) -> io::Result<()> {
        self.read(&RealDisk::buffered(false), &data_dir.join(LOG), member)
    }

    /// Reads a log on a disk.
    ///
    /// # Errors
    /// As [`Logs::read_directory`].
    pub(crate) fn read(&mut self, disk: &dyn Disk, log: &Path, member: u64) -> io::Result<()> {
        let entries = log::committed(disk, log).map_err(io::Error::other)?;
        for entry in entries.ok_or_else(|| io::Error::other("there is no log"))? {
            let known = self.seen.entry(entry.id.index).or_default();
            match known.iter_mut().find(|(other, _)| *other == entry) {
                Some((_, members)) => _ = members.insert(member),
                None => known.push((entry, BTreeSet::from([member]))),
            }
        }
        Ok(())
    }

    /// Every member's entries, in the order of their indexes.
    ///
    /// # Errors
    /// When an entry holds what this binary does not know.
    pub(crate) fn into_entries(self) -> io::Result<Vec<Entry>> {
        let (mut reader, mut entries) = (LogReader::default(), Vec::new());
        for (log::Entry { id, payload }, members) in self.seen.into_values().flatten() {
            let changes = match payload.first() {
                Some(&VERSION) => {
                    reader.read(id.index, payload).map_err(io::Error::other)?.into_iter().map(logged).collect()
                }
                _ => vec![Change::Other("blank or membership".to_owned())],
            };
            let entry =
                |member| Entry { member, index: id.index, term: id.term, revision: None, changes: changes.clone() };
            entries.extend(members.into_iter().map(entry));
        }
        Ok(entries)
    }
}

fn logged(logged: Logged) -> Change {
    match logged {
        Logged::Permitted(command) => change(command),
        Logged::Denied(command) => match change(command) {
            Change::Apply(request) => Change::Refused(request),
            other => other,
        },
        Logged::Jump { known, to } => Change::Jump { known, to },
        Logged::Auth => Change::Other("auth".to_owned()),
        Logged::Skipped => Change::Other("repeated request".to_owned()),
        _ => Change::Other("cluster".to_owned()),
    }
}

fn change(command: Command) -> Change {
    let request = match command {
        Command::Put(it) => Request::Put(put(&it)),
        Command::DeleteRange(it) => Request::Delete(delete(&it)),
        Command::Txn(it) => Request::Txn(txn(&it)),
        Command::Compact(it) => Request::Compact(Compact { revision: it.revision, physical: it.physical }),
        Command::LeaseGrant(it) => Request::Grant(Grant { lease: it.id, ttl: it.ttl }),
        Command::LeaseRevoke(it) => Request::Revoke(Revoke { lease: it.id }),
        Command::LeaseExpire { id, term } => return Change::Expire { lease: id, term },
        Command::LeaseCheckpoint(_) => return Change::Other("lease checkpoint".to_owned()),
        Command::Alarm(_) => return Change::Other("alarm".to_owned()),
        Command::MemberPublish { .. } => return Change::Other("member".to_owned()),
    };
    Change::Apply(request)
}

fn end(end: &[u8]) -> Option<String> {
    (!end.is_empty()).then(|| text(end))
}

fn put(it: &pb::PutRequest) -> Put {
    Put { key: text(&it.key), value: text(&it.value), lease: it.lease, previous: it.prev_kv }
}

fn delete(it: &pb::DeleteRangeRequest) -> Delete {
    Delete { key: text(&it.key), end: end(&it.range_end), previous: it.prev_kv }
}

fn range(it: &pb::RangeRequest) -> Range {
    Range {
        key: text(&it.key),
        end: end(&it.range_end),
        revision: it.revision,
        limit: it.limit,
        serializable: it.serializable,
        keys_only: it.keys_only,
        count_only: it.count_only,
    }
}

fn txn(it: &pb::TxnRequest) -> Txn {
    let branch = |ops: &[pb::RequestOp]| ops.iter().filter_map(op).collect();
    Txn {
        compares: it.compare.iter().map(compare).collect(),
        success: branch(&it.success),
        failure: branch(&it.failure),
    }
}

fn op(it: &pb::RequestOp) -> Option<Request> {
    Some(match it.request.as_ref()? {
        Union::RequestRange(it) => Request::Range(range(it)),
        Union::RequestPut(it) => Request::Put(put(it)),
        Union::RequestDeleteRange(it) => Request::Delete(delete(it)),
        Union::RequestTxn(it) => Request::Txn(txn(it)),
    })
}

fn compare(it: &pb::Compare) -> Compare {
    let is = match it.result() {
        CompareResult::Equal => Relation::Equal,
        CompareResult::Greater => Relation::Greater,
        CompareResult::Less => Relation::Less,
        CompareResult::NotEqual => Relation::NotEqual,
    };
    let to = match &it.target_union {
        Some(TargetUnion::Version(n)) => Target::Version(*n),
        Some(TargetUnion::CreateRevision(n)) => Target::Create(*n),
        Some(TargetUnion::ModRevision(n)) => Target::Mod(*n),
        Some(TargetUnion::Value(value)) => Target::Value(text(value)),
        Some(TargetUnion::Lease(n)) => Target::Lease(*n),
        // As etcd reads a compare without one: the zero of its target.
        None => match it.target() {
            pb::compare::CompareTarget::Version => Target::Version(0),
            pb::compare::CompareTarget::Create => Target::Create(0),
            pb::compare::CompareTarget::Mod => Target::Mod(0),
            pb::compare::CompareTarget::Value => Target::Value(String::new()),
            pb::compare::CompareTarget::Lease => Target::Lease(0),
        },
    };
    Compare { key: text(&it.key), is, to }
}
