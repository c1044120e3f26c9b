//! A change of auth as it is in the log.
//!
//! The field numbers are those of etcd's `InternalRaftRequest`, except for [`Login`] and [`Operation::EtcdGrant`].

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use fairlead_proto::served::etcdserverpb as pb;
use prost::Message;
use sha2::{Digest, Sha256};

use super::{Identity, passwords};

/// An operation and the user that requested it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Change {
    #[prost(message, optional, tag = "100")]
    header: Option<Header>,
    #[prost(
        oneof = "Operation",
        tags = "1000, 1011, 1100, 1101, 1103, 1104, 1105, 1200, 1201, 1203, 1204, 2000, 2001"
    )]
    pub(super) operation: Option<Operation>,
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    /// Only in etcd's entries.
    #[prost(uint64, tag = "1")]
    request_id: u64,
    #[prost(bytes = "bytes", tag = "2")]
    user: Bytes,
    #[prost(uint64, tag = "3")]
    revision: u64,
}

/// Passwords are in `hashed_password`, as base64 of their bcrypt hash.
#[derive(Clone, PartialEq, prost::Oneof)]
#[prost(skip_debug)]
pub(crate) enum Operation {
    #[prost(message, tag = "1000")]
    Enable(pb::AuthEnableRequest),
    #[prost(message, tag = "1011")]
    Disable(pb::AuthDisableRequest),
    #[prost(message, tag = "1100")]
    UserAdd(pb::AuthUserAddRequest),
    #[prost(message, tag = "1101")]
    UserDelete(pb::AuthUserDeleteRequest),
    #[prost(message, tag = "1103")]
    UserChangePassword(pb::AuthUserChangePasswordRequest),
    #[prost(message, tag = "1104")]
    UserGrantRole(pb::AuthUserGrantRoleRequest),
    #[prost(message, tag = "1105")]
    UserRevokeRole(pb::AuthUserRevokeRoleRequest),
    #[prost(message, tag = "1200")]
    RoleAdd(pb::AuthRoleAddRequest),
    #[prost(message, tag = "1201")]
    RoleDelete(pb::AuthRoleDeleteRequest),
    #[prost(message, tag = "1203")]
    RoleGrantPermission(pb::AuthRoleGrantPermissionRequest),
    #[prost(message, tag = "1204")]
    RoleRevokePermission(pb::AuthRoleRevokePermissionRequest),
    #[prost(message, tag = "2000")]
    Login(Login),
    /// A grant from etcd's log whose effect there differs from that of `RoleGrantPermission`.
    #[prost(message, tag = "2001")]
    EtcdGrant(pb::AuthRoleGrantPermissionRequest),
}

/// Registers a simple token on every member.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Login {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) name: Bytes,
    /// SHA-256 of the token's secret part.
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) token_digest: Bytes,
    /// The auth revision at which the password was valid. Not its hash: members imported from etcd 3.4 differ in the salt.
    #[prost(uint64, tag = "4")]
    pub(super) revision: u64,
    /// Seconds since 1970, or 0. Decides only whether a member adds the token to its table in memory.
    #[prost(uint64, tag = "5")]
    pub(super) issued: u64,
}

impl Change {
    pub(crate) fn new(identity: Option<Identity>, operation: Operation) -> Change {
        let header = identity.map(|Identity { name, revision }| Header { request_id: 0, user: name, revision });
        Change { header, operation: Some(operation) }
    }

    /// The change in an encoded `InternalRaftRequest` of etcd's log, if it holds one. Blocks to hash a password of etcd 3.4,
    /// which hashes at apply and knows no `hashed_password`.
    pub(crate) fn from_etcd(request: Bytes, is_3_4: bool) -> Result<Option<Change>, prost::DecodeError> {
        let mut change = Change::decode(request)?;
        let (name, password, hashed) = match &mut change.operation {
            None | Some(Operation::Login(_) | Operation::EtcdGrant(_)) => return Ok(None),
            Some(Operation::UserAdd(r)) => (&r.name, &mut r.password, &mut r.hashed_password),
            Some(Operation::UserChangePassword(r)) => (&r.name, &mut r.password, &mut r.hashed_password),
            Some(_) => return Ok(Some(change)),
        };
        let password = std::mem::take(password);
        if is_3_4 || (hashed.is_empty() && !password.is_empty()) {
            // Every member that imports the entry must arrive at the same record.
            let request_id = change.header.as_ref().map_or(0, |header| header.request_id);
            let digest = Sha256::new().chain_update(request_id.to_be_bytes()).chain_update(name).finalize();
            let salt = std::array::from_fn(|at| digest[at]);
            *hashed = STANDARD.encode(passwords::hash(&password, crate::base::config::auth::COST_DEFAULT, salt));
        }
        Ok(Some(change))
    }

    /// The name of its operation.
    pub(crate) fn name(&self) -> &'static str {
        self.operation.as_ref().map_or("unknown", Operation::name)
    }

    pub(crate) fn is_etcd_grant(&self) -> bool {
        matches!(self.operation, Some(Operation::EtcdGrant(_)))
    }

    pub(crate) fn is_login(&self) -> bool {
        matches!(self.operation, Some(Operation::Login(_)))
    }

    pub(crate) fn identity(&self) -> Option<Identity> {
        self.header.as_ref().map(|header| Identity { name: header.user.clone(), revision: header.revision })
    }
}

impl Operation {
    /// etcd's name for it in the metric of apply durations.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Operation::Enable(_) => "AuthEnable",
            Operation::Disable(_) => "AuthDisable",
            Operation::UserAdd(_) => "AuthUserAdd",
            Operation::UserDelete(_) => "AuthUserDelete",
            Operation::UserChangePassword(_) => "AuthUserChangePassword",
            Operation::UserGrantRole(_) => "AuthUserGrantRole",
            Operation::UserRevokeRole(_) => "AuthUserRevokeRole",
            Operation::RoleAdd(_) => "AuthRoleAdd",
            Operation::RoleDelete(_) => "AuthRoleDelete",
            Operation::RoleGrantPermission(_) | Operation::EtcdGrant(_) => "AuthRoleGrantPermission",
            Operation::RoleRevokePermission(_) => "AuthRoleRevokePermission",
            Operation::Login(_) => "Authenticate",
        }
    }
}

/// Omits passwords, hashes and digests.
impl fmt::Debug for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = f.debug_tuple(self.name());
        match self {
            Operation::Enable(_) | Operation::Disable(_) => &mut out,
            Operation::UserAdd(r) => out.field(&r.name),
            Operation::UserDelete(r) => out.field(&r.name),
            Operation::UserChangePassword(r) => out.field(&r.name),
            Operation::UserGrantRole(r) => out.field(&r.user).field(&r.role),
            Operation::UserRevokeRole(r) => out.field(&r.name).field(&r.role),
            Operation::RoleAdd(r) => out.field(&r.name),
            Operation::RoleDelete(r) => out.field(&r.role),
            Operation::RoleGrantPermission(r) | Operation::EtcdGrant(r) => out.field(&r.name).field(&r.perm),
            Operation::RoleRevokePermission(r) => out.field(&r.role).field(&r.key).field(&r.range_end),
            Operation::Login(login) => out.field(&login.name),
        }
        .finish()
    }
}
