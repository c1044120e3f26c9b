//! What each operation does to users and roles, and which ones are rejected.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use fairlead_proto::served::{authpb, etcdserverpb as pb};

use super::state::{ROOT, State};
use super::{Error, Operation};
use crate::storage::engine::Batch;

/// The one modification that a valid operation amounts to.
enum Edit<'a> {
    Nothing,
    Enable,
    Disable,
    PutUser(authpb::User),
    DeleteUser(&'a str),
    PutRole(authpb::Role),
    DeleteRole(&'a str),
}

/// Applies an operation whose caller is authorized.
pub(super) fn apply(state: &mut State, operation: &Operation, batch: &mut Batch) -> Result<(), Error> {
    match plan(state, operation)? {
        Edit::Nothing => return Ok(()),
        Edit::Enable => {
            // The only modification that leaves the revision as it is.
            state.set_enabled(true, batch);
            return Ok(());
        }
        Edit::Disable => state.set_enabled(false, batch),
        Edit::PutUser(user) => state.put_user(user, batch),
        Edit::DeleteUser(name) => state.delete_user(name.as_bytes(), batch),
        Edit::PutRole(role) => state.put_role(role, batch),
        Edit::DeleteRole(name) => state.delete_role(name.as_bytes(), batch),
    }
    state.next_revision(batch);
    Ok(())
}

fn plan<'a>(state: &State, operation: &'a Operation) -> Result<Edit<'a>, Error> {
    if state.enabled && removes_root(operation) {
        return Err(Error::InvalidManagement);
    }
    match operation {
        Operation::Login(_) => Ok(Edit::Nothing),
        Operation::Enable(_) => match state.user(ROOT.as_bytes()) {
            _ if state.enabled => Ok(Edit::Nothing),
            Ok(root) if root.is_root() => Ok(Edit::Enable),
            Ok(_) => Err(Error::RootRoleMissing),
            Err(_) => Err(Error::RootUserMissing),
        },
        Operation::Disable(_) => Ok(if state.enabled { Edit::Disable } else { Edit::Nothing }),
        Operation::UserAdd(r) => new_user(state, r).map(Edit::PutUser),
        Operation::UserDelete(r) => state.user(r.name.as_bytes()).map(|_| Edit::DeleteUser(&r.name)),
        Operation::UserChangePassword(r) => {
            let user = state.user(r.name.as_bytes())?;
            let password = stored_hash(user.has_password(), &r.hashed_password)?;
            Ok(Edit::PutUser(authpb::User { password, ..user.record.clone() }))
        }
        Operation::UserGrantRole(r) => with_role(state, r),
        Operation::UserRevokeRole(r) => {
            let mut user = state.user(r.name.as_bytes())?.record.clone();
            remove(&mut user.roles, |role| *role == r.role).then_some(Edit::PutUser(user)).ok_or(Error::RoleNotGranted)
        }
        Operation::RoleAdd(r) if r.name.is_empty() => Err(Error::RoleEmpty),
        Operation::RoleAdd(r) if state.role(r.name.as_bytes()).is_ok() => Err(Error::RoleExists),
        Operation::RoleAdd(r) => Ok(Edit::PutRole(authpb::Role { name: r.name.clone().into(), ..Default::default() })),
        Operation::RoleDelete(r) => state.role(r.role.as_bytes()).map(|_| Edit::DeleteRole(&r.role)),
        Operation::RoleGrantPermission(r) => with_permission(state, r, Update::All).map(Edit::PutRole),
        Operation::EtcdGrant(r) => with_permission(state, r, Update::First).map(Edit::PutRole),
        Operation::RoleRevokePermission(r) => {
            let mut role = state.role(r.role.as_bytes())?.clone();
            let removed = remove(&mut role.key_permission, |p| p.key == r.key && p.range_end == r.range_end);
            removed.then_some(Edit::PutRole(role)).ok_or(Error::PermissionNotGranted)
        }
    }
}

/// Whether the operation could leave the cluster without an administrator.
fn removes_root(operation: &Operation) -> bool {
    match operation {
        Operation::UserDelete(r) => r.name == ROOT,
        Operation::UserRevokeRole(r) => r.name == ROOT && r.role == ROOT,
        Operation::RoleDelete(r) => r.role == ROOT,
        _ => false,
    }
}

fn new_user(state: &State, r: &pb::AuthUserAddRequest) -> Result<authpb::User, Error> {
    if r.name.is_empty() {
        return Err(Error::UserEmpty);
    }
    if state.user(r.name.as_bytes()).is_ok() {
        return Err(Error::UserExists);
    }
    let options = r.options.unwrap_or_default();
    let password = stored_hash(!options.no_password, &r.hashed_password)?;
    Ok(authpb::User { name: r.name.clone().into(), password, roles: Vec::new(), options: Some(options) })
}

fn stored_hash(has_password: bool, base64: &str) -> Result<Bytes, Error> {
    if !has_password {
        return Ok(Bytes::new());
    }
    // etcd's error for a hash that is not base64.
    STANDARD.decode(base64).map(Bytes::from).map_err(|_| Error::NoPasswordUser)
}

fn with_role(state: &State, r: &pb::AuthUserGrantRoleRequest) -> Result<Edit<'static>, Error> {
    let user = state.user(r.user.as_bytes())?;
    // The root role needs no record.
    if r.role != ROOT {
        state.role(r.role.as_bytes())?;
    }
    if user.has_role(r.role.as_bytes()) {
        return Ok(Edit::Nothing);
    }
    let mut user = user.record.clone();
    user.roles.insert(user.roles.partition_point(|role| *role < r.role), r.role.clone());
    Ok(Edit::PutUser(user))
}

/// Which of a role's permissions on the key of a grant it may update.
#[derive(Clone, Copy)]
pub(super) enum Update {
    All,
    /// etcd's rule: if the first has another range, the grant adds a permission, also beside an equal one.
    First,
}

pub(super) fn with_permission(
    state: &State,
    r: &pb::AuthRoleGrantPermissionRequest,
    update: Update,
) -> Result<authpb::Role, Error> {
    let authpb::Permission { perm_type, key, range_end } = r.perm.as_ref().ok_or(Error::PermissionNotGiven)?;
    let has_keys = matches!(range_end[..], [] | [0]) || key < range_end;
    if key.is_empty() || !has_keys {
        return Err(Error::InvalidManagement);
    }
    let mut role = state.role(r.name.as_bytes())?.clone();
    let (permissions, mut updated) = (&mut role.key_permission, false);
    let candidates = if matches!(update, Update::First) { 1 } else { usize::MAX };
    for existing in
        permissions.iter_mut().filter(|p| p.key == key).take(candidates).filter(|p| p.range_end == range_end)
    {
        (existing.perm_type, updated) = (*perm_type, true);
    }
    if !updated {
        // Copied, since a slice would keep the whole log entry in memory.
        let (key, range_end) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(range_end));
        let position = permissions.partition_point(|p| p.key <= key);
        permissions.insert(position, authpb::Permission { perm_type: *perm_type, key, range_end });
    }
    Ok(role)
}

/// Removes the matching items; returns whether there were any.
fn remove<T>(items: &mut Vec<T>, matches: impl Fn(&T) -> bool) -> bool {
    let before = items.len();
    items.retain(|item| !matches(item));
    items.len() < before
}
