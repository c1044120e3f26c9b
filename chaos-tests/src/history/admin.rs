//! How membership changes, auth changes and restores are recorded: as operations on named registers.
//!
//! A call of the Cluster or Auth service to member `n` is an operation of member [`ADMIN_FROM`]` + n`. A change is a transaction
//! that puts and deletes registers, a listing is a range over a prefix, and a login is a compare of the password register.
//! What the harness itself does (a wipe, an isolation, a restore) is an operation of member [`ADMIN_FROM`]. None of these keys
//! exists in the store.

use super::{Answer, Delete, KeyValue, Put, Range, Ranged, Request, Target, Txn};

/// Operations of members with this id or a higher one are on registers.
pub(crate) const ADMIN_FROM: u64 = 2_000;

/// The prefix of what a member list shows.
pub(crate) const MEMBERS: &str = "members/";
/// By member: [`VOTER`] or [`LEARNER`].
pub(crate) const ROLE: &str = "members/role/";
/// By member: [`FIRST_URL`] or [`SECOND_URL`].
pub(crate) const PEER_URL: &str = "members/url/";
pub(crate) const VOTER: &str = "voter";
pub(crate) const LEARNER: &str = "learner";
pub(crate) const FIRST_URL: &str = "first";
pub(crate) const SECOND_URL: &str = "second";
/// By member: set once its data directory was deleted.
pub(crate) const WIPED: &str = "wiped/";
/// The members, separated by commas, that are cut off from all others and hold no majority of the voters.
pub(crate) const ISOLATED: &str = "isolated";

/// The prefix of what the Auth service lists. Each user has one role, of the same name, with at most one permission.
pub(crate) const AUTH: &str = "auth/";
pub(crate) const AUTH_ENABLED: &str = "auth/enabled";
pub(crate) const AUTH_USER: &str = "auth/user/";
pub(crate) const AUTH_ROLE: &str = "auth/role/";
/// By user: set while it has its role.
pub(crate) const AUTH_GRANT: &str = "auth/grant/";
/// By role: `READ`, `WRITE` or `READWRITE`, on the key [`OWN_KEY`] + name.
pub(crate) const AUTH_PERMISSION: &str = "auth/permission/";
/// By user.
pub(crate) const PASSWORD: &str = "password/";
/// The value of registers that are only set or absent.
pub(crate) const SET: &str = "set";

/// Keys of the store that show which user sent a request. By user: the key that its role may be permitted.
pub(crate) const OWN_KEY: &str = "acl/own/";
/// By user: a key that no role is ever permitted.
pub(crate) const FOREIGN_KEY: &str = "acl/foreign/";
/// By member: requested without a token.
pub(crate) const ANONYMOUS_KEY: &str = "acl/anonymous/";

/// Written while the backup for a restore is saved; the response has the backup's revision.
pub(crate) const BACKUP: &str = "backup";
/// Written while the cluster is replaced; its invocation begins an epoch. The members, separated by commas.
pub(crate) const RESTORE_MEMBERS: &str = "restore/members";
/// Written with [`RESTORE_MEMBERS`]: the value of `--bump-revision`, or 0.
pub(crate) const RESTORE_BUMP: &str = "restore/bump";
/// Added to that write by the checkers: the highest revision that any client had been shown before.
pub(crate) const RESTORE_SEEN: &str = "restore/seen";

/// The name of the register of one member or user.
pub(crate) fn register(prefix: &str, name: impl std::fmt::Display) -> String {
    format!("{prefix}{name}")
}

/// A change: each register gets a value or is deleted.
pub(crate) fn change<'v>(writes: impl IntoIterator<Item = (String, Option<&'v str>)>) -> Request {
    let write = |(key, value): (String, Option<&str>)| match value {
        Some(value) => Request::Put(Put { key, value: value.to_owned(), ..Put::default() }),
        None => Request::Delete(Delete { key, ..Delete::default() }),
    };
    Request::Txn(Txn { success: writes.into_iter().map(write).collect(), ..Txn::default() })
}

/// What a [`change`] writes.
pub(crate) fn writes(request: &Request) -> Vec<(&str, Option<&str>)> {
    match request {
        Request::Put(put) => vec![(&put.key, Some(&put.value))],
        Request::Delete(delete) => vec![(&delete.key, None)],
        Request::Txn(txn) => txn.success.iter().flat_map(writes).collect(),
        _ => Vec::new(),
    }
}

/// The value that a [`change`] gives a register.
pub(crate) fn written<'r>(request: &'r Request, register: &str) -> Option<&'r str> {
    writes(request).into_iter().find(|(key, _)| *key == register)?.1
}

/// A listing of all registers under a prefix.
pub(crate) fn listing(prefix: &str) -> Request {
    Request::Range(Range { key: prefix.to_owned(), end: Some(format!("{prefix}~")), ..Range::default() })
}

/// The response to a [`listing`].
pub(crate) fn listed(registers: impl IntoIterator<Item = (String, String)>) -> Answer {
    let mut kvs: Vec<KeyValue> =
        registers.into_iter().map(|(key, value)| KeyValue { key, value, ..KeyValue::default() }).collect();
    kvs.sort_by(|one, other| one.key.cmp(&other.key));
    Answer::Range(Ranged { kvs, ..Ranged::default() })
}

/// A login. Its transaction succeeds if the password is accepted.
pub(crate) fn login(user: &str, password: &str) -> Request {
    Request::guarded(register(PASSWORD, user), Target::Value(password.to_owned()), Vec::new(), Vec::new())
}

/// Members as the value of a register.
pub(crate) fn member_list(members: impl IntoIterator<Item = u64>) -> String {
    members.into_iter().map(|member| member.to_string()).collect::<Vec<_>>().join(",")
}

/// The inverse of [`member_list`].
pub(crate) fn parse_member_list(value: &str) -> Vec<u64> {
    value.split(',').filter_map(|member| member.parse().ok()).collect()
}
