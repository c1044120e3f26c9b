//! Permission checks for one caller against one state.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;
use pb::request_op::Request;

use super::state::{Grants, User};
use super::{Error, State};
use crate::state::command::Command;

/// An authenticated user, and the auth revision at which it was authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) name: Bytes,
    pub(crate) revision: u64,
}

/// What a caller may do.
pub(crate) struct Access {
    /// `None` while auth is off.
    state: Option<Arc<State>>,
    identity: Option<Identity>,
}

impl Access {
    pub(super) const UNRESTRICTED: Access = Access { state: None, identity: None };

    pub(super) fn new(state: Arc<State>, identity: Option<Identity>) -> Access {
        if state.enabled { Access { state: Some(state), identity } } else { Access::UNRESTRICTED }
    }

    /// What a log entry of this caller is stamped with. `None` while auth is off.
    pub(crate) fn into_identity(self) -> Option<Identity> {
        self.identity
    }

    /// Requires any user.
    pub(crate) fn authenticated(&self) -> Result<(), Error> {
        if self.state.is_some() && self.identity.is_none() { Err(Error::UserEmpty) } else { Ok(()) }
    }

    /// Requires the root role. As in etcd, the revision is not checked: each change would invalidate the caller's own JWT.
    pub(crate) fn administer(&self) -> Result<(), Error> {
        self.root_or(|_| false)
    }

    /// Requires the root role, or to be the user `name`.
    pub(crate) fn view_user(&self, name: &str) -> Result<(), Error> {
        self.root_or(|user| user.record.name == name)
    }

    /// Requires the root role, or the role `name`.
    pub(crate) fn view_role(&self, name: &str) -> Result<(), Error> {
        self.root_or(|user| user.has_role(name.as_bytes()))
    }

    fn root_or(&self, is_permitted: impl FnOnce(&User) -> bool) -> Result<(), Error> {
        let Some(state) = &self.state else { return Ok(()) };
        let identity = self.identity.as_ref().filter(|identity| !identity.name.is_empty());
        let user = state.user(&identity.ok_or(Error::UserEmpty)?.name)?;
        require(user.is_root() || is_permitted(user))
    }

    /// The ranges that the caller is limited to; `None` if it is not limited.
    fn limits(&self) -> Result<Option<&Grants>, Error> {
        let Some(state) = &self.state else { return Ok(None) };
        let identity = self.identity.as_ref().filter(|identity| identity.revision != 0).ok_or(Error::UserEmpty)?;
        // A higher revision than the state's comes from before a restore.
        if identity.revision != state.revision {
            return Err(Error::OldRevision);
        }
        let user = state.user(&identity.name).map_err(|_| Error::PermissionDenied)?;
        Ok((!user.is_root()).then(|| state.grants(user)))
    }

    /// Requires read permission on a range.
    pub(crate) fn read(&self, key: &[u8], range_end: &[u8]) -> Result<(), Error> {
        require(self.limits()?.is_none_or(|grants| grants.read.covers(key, range_end)))
    }

    /// Whether the keys of a lease have to be checked for this caller.
    pub(crate) fn is_limited(&self) -> bool {
        self.administer().is_err()
    }

    /// Requires read permission on each key.
    pub(crate) fn read_keys(&self, keys: &[Bytes]) -> Result<(), Error> {
        keys.iter().try_for_each(|key| self.read(key, b""))
    }

    /// The first key from `key` on that the caller may not read, if there is one.
    pub(crate) fn first_unreadable(&self, key: &Bytes) -> Result<Option<Bytes>, Error> {
        Ok(self.limits()?.and_then(|grants| grants.read.first_outside(key)))
    }

    /// The first key from `key` on that the caller may not write, if there is one.
    pub(crate) fn first_unwritable(&self, key: &Bytes) -> Result<Option<Bytes>, Error> {
        Ok(self.limits()?.and_then(|grants| grants.write.first_outside(key)))
    }

    /// Requires write permission on each key.
    pub(crate) fn write_keys(&self, keys: &[Bytes]) -> Result<(), Error> {
        keys.iter().try_for_each(|key| require(self.limits()?.is_none_or(|grants| grants.write.covers(key, b""))))
    }

    /// Checks the compares and both branches at every level. Returns the leases on whose keys the caller also needs
    /// write permission.
    pub(crate) fn txn(&self, txn: &pb::TxnRequest) -> Result<BTreeSet<i64>, Error> {
        // etcd lets anonymous callers run a Txn that names no key.
        if txn.compare.is_empty() && txn.success.is_empty() && txn.failure.is_empty() {
            return Ok(BTreeSet::new());
        }
        self.check(|check| check.txn(txn))
    }

    /// As [`Access::txn`], for any command. The store's own commands need no permission.
    pub(crate) fn command(&self, command: &Command) -> Result<BTreeSet<i64>, Error> {
        match command {
            Command::Put(put) => self.check(|check| check.put(put)),
            Command::DeleteRange(delete) => self.check(|check| check.delete(delete)),
            Command::Txn(txn) => self.txn(txn),
            Command::LeaseRevoke(revoke) => Ok(self.is_limited().then_some(revoke.id).into_iter().collect()),
            Command::Compact(_)
            | Command::LeaseGrant(_)
            | Command::LeaseExpire { .. }
            | Command::LeaseCheckpoint(_)
            | Command::Alarm(_)
            | Command::MemberPublish { .. } => Ok(BTreeSet::new()),
        }
    }

    fn check(&self, is_permitted: impl FnOnce(&mut Check<'_>) -> bool) -> Result<BTreeSet<i64>, Error> {
        let Some(grants) = self.limits()? else { return Ok(BTreeSet::new()) };
        let mut check = Check { grants, leases: BTreeSet::new() };
        require(is_permitted(&mut check)).map(|()| check.leases)
    }
}

fn require(is_permitted: bool) -> Result<(), Error> {
    if is_permitted { Ok(()) } else { Err(Error::PermissionDenied) }
}

/// Walks a request and collects the leases that its puts attach keys to.
struct Check<'a> {
    grants: &'a Grants,
    leases: BTreeSet<i64>,
}

impl Check<'_> {
    fn modify(&self, key: &[u8], range_end: &[u8], returns_previous: bool) -> bool {
        self.grants.write.covers(key, range_end) && (!returns_previous || self.grants.read.covers(key, range_end))
    }

    fn put(&mut self, put: &pb::PutRequest) -> bool {
        self.leases.extend((put.lease != 0).then_some(put.lease));
        self.modify(&put.key, b"", put.prev_kv)
    }

    fn delete(&self, delete: &pb::DeleteRangeRequest) -> bool {
        self.modify(&delete.key, &delete.range_end, delete.prev_kv)
    }

    fn txn(&mut self, outermost: &pb::TxnRequest) -> bool {
        let mut pending = vec![outermost];
        while let Some(txn) = pending.pop() {
            let compares = txn.compare.iter().all(|compare| self.grants.read.covers(&compare.key, &compare.range_end));
            let operations = txn.success.iter().chain(&txn.failure).all(|op| match &op.request {
                Some(Request::RequestRange(range)) => self.grants.read.covers(&range.key, &range.range_end),
                Some(Request::RequestPut(put)) => self.put(put),
                Some(Request::RequestDeleteRange(delete)) => self.delete(delete),
                Some(Request::RequestTxn(nested)) => {
                    pending.push(nested);
                    true
                }
                None => true,
            });
            if !(compares && operations) {
                return false;
            }
        }
        true
    }
}
