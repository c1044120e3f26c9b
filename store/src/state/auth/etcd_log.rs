//! Follows the auth state through etcd's log, so that each imported entry has the effect that it had in etcd.
//!
//! Our rules differ from etcd's in a few places. An entry that meets such a difference is rewritten. One that etcd's patch releases
//! treat differently is an error, because no file shows which of them ran.
//! Does not: judge writes, which also depend on alarms and leases.

use std::sync::Arc;

use fairlead_proto::served::etcdserverpb as pb;

use super::rules::{self, Update};
use super::{Access, Change, Error, Identity, Operation, State};
use crate::storage::engine::{Batch, Snapshot};

/// etcd sorts a role's permissions by key alone. Go's sort keeps the order of equal ones only up to this length.
const STABLE_PERMISSIONS_MAX: usize = 12;

/// An entry whose effect depends on etcd's patch release, or on how it was built.
#[derive(Debug, thiserror::Error)]
#[error("it has {0}, which some releases of etcd accept and others reject or apply differently")]
pub(crate) struct Undecidable(pub(crate) &'static str);

/// Users and roles after the entries that have been converted.
#[derive(Default)]
pub(crate) struct EtcdLog(Arc<State>);

impl EtcdLog {
    /// Begins at the state that was loaded from etcd's database.
    pub(crate) fn load(snapshot: &dyn Snapshot) -> Result<EtcdLog, String> {
        State::load(snapshot).map(|state| EtcdLog(Arc::new(state)))
    }

    pub(crate) fn access(&self, identity: Option<Identity>) -> Access {
        Access::new(Arc::clone(&self.0), identity)
    }

    /// The change that does what etcd did for `change`.
    pub(crate) fn change(&mut self, mut change: Change) -> Result<Change, Undecidable> {
        if self.access(change.identity()).administer().is_err() {
            return Ok(change);
        }
        if let Some(Operation::RoleGrantPermission(grant)) = &change.operation {
            let [ours, theirs] = [Update::All, Update::First].map(|it| rules::with_permission(&self.0, grant, it));
            if ours == Err(Error::InvalidManagement) && self.0.role(grant.name.as_bytes()).is_ok() {
                return Err(Undecidable("a grant of an empty key or range"));
            }
            if self.depends_on_order(grant) {
                return Err(Undecidable(
                    "a change of one of several permissions on a key, in a role with more than 12",
                ));
            }
            if ours != theirs {
                change.operation = Some(Operation::EtcdGrant(grant.clone()));
            }
        }
        if let Some(operation) = &change.operation {
            // A rejected change leaves the state as it is.
            rules::apply(Arc::make_mut(&mut self.0), operation, &mut Batch::default()).ok();
        }
        Ok(change)
    }

    /// Whether the access after `grant` depends on which of the role's permissions on its key etcd has sorted first.
    fn depends_on_order(&self, grant: &pb::AuthRoleGrantPermissionRequest) -> bool {
        let (Ok(role), Some(new)) = (self.0.role(grant.name.as_bytes()), &grant.perm) else { return false };
        let mut on_key = role.key_permission.iter().filter(|it| it.key == new.key);
        role.key_permission.len() > STABLE_PERMISSIONS_MAX
            && on_key.clone().count() > 1
            && on_key.any(|it| it.range_end == new.range_end && it.perm_type != new.perm_type)
    }

    /// The auth revision under which we decide about a write as etcd did under `revision`.
    pub(crate) fn revision_for(&self, revision: u64) -> u64 {
        // etcd lets a token from before a restore write.
        if self.0.enabled { revision.min(self.0.revision) } else { revision }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use fairlead_proto::served::authpb::{self, permission::Type};

    use super::*;
    use crate::state::apply::Proposal;

    fn grant(range_end: &'static str, perm_type: Type) -> Operation {
        let perm = authpb::Permission { perm_type: perm_type as i32, key: "a".into(), range_end: range_end.into() };
        Operation::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest { name: "r".into(), perm: Some(perm) })
    }

    fn by_root(log: &mut EtcdLog, operation: Operation) -> Result<Change, Undecidable> {
        log.change(Change::new(Some(Identity { name: "root".into(), revision: 1 }), operation))
    }

    /// With root, and with `u`, which reads the key `a` and writes the prefix `a`.
    fn enabled() -> EtcdLog {
        let user = |name: &str| Operation::UserAdd(pb::AuthUserAddRequest { name: name.into(), ..Default::default() });
        let role = |user: &str, role: &str| {
            Operation::UserGrantRole(pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() })
        };
        let (mut log, add) = (EtcdLog::default(), Operation::RoleAdd(pb::AuthRoleAddRequest { name: "r".into() }));
        let users = [user("root"), user("u"), add, role("root", "root"), role("u", "r")];
        let rest = [grant("", Type::Read), grant("b", Type::Write), Operation::Enable(pb::AuthEnableRequest {})];
        for operation in users.into_iter().chain(rest) {
            assert!(!by_root(&mut log, operation).unwrap().is_etcd_grant());
        }
        log
    }

    #[test]
    fn only_a_grant_with_another_effect_in_etcd_gets_the_new_kind() {
        let mut log = enabled();
        for (operation, kind, version) in [(grant("", Type::Readwrite), 12, 3), (grant("b", Type::Read), 18, 8)] {
            let (proposal, mut encoded) = (Proposal::Auth(by_root(&mut log, operation).unwrap()), BytesMut::new());
            proposal.encode(&mut encoded);
            assert_eq!((encoded[0], proposal.version_needed()), (kind, version));
            assert_eq!(Proposal::decode(&mut encoded.freeze()).unwrap(), proposal);
        }
        let types =
            |state: &State| Vec::from_iter(state.role(b"r").unwrap().key_permission.iter().map(|p| p.perm_type()));
        assert_eq!(types(&log.0), [Type::Readwrite, Type::Write, Type::Read]);

        // The kind that earlier releases have stored keeps its meaning.
        let mut state = State::clone(&enabled().0);
        rules::apply(&mut state, &grant("b", Type::Read), &mut Batch::default()).unwrap();
        assert_eq!(types(&state), [Type::Read, Type::Read]);
        assert!(by_root(&mut log, grant("a", Type::Read)).unwrap_err().to_string().contains("empty key or range"));
    }

    #[test]
    fn a_change_that_depends_on_the_order_of_a_long_role_is_undecidable() {
        let mut log = enabled();
        for range_end in ["c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m"] {
            by_root(&mut log, grant(range_end, Type::Write)).unwrap();
        }
        by_root(&mut log, grant("b", Type::Write)).unwrap();
        assert!(by_root(&mut log, grant("b", Type::Read)).unwrap_err().to_string().contains("more than 12"));
    }

    #[test]
    fn a_token_from_before_a_restore_gets_the_current_revision() {
        let log = enabled();
        let now = log.0.revision;
        assert_eq!([0, now - 1, now + 5].map(|it| log.revision_for(it)), [0, now - 1, now]);
    }
}
