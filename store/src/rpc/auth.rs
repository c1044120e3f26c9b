//! The Auth service: changes go through the log, reads are linearizable.
//!
//! A password is hashed before its request is proposed, and only for a caller that may make the change.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fairlead_proto::served::etcdserverpb as pb;
use pb::auth_server::Auth;
use prost::Message;
use tonic::{Request, Response, Status};

use super::Context;
use super::status::REQUEST_TOO_LARGE;
use crate::raft::Trace;
use crate::state::apply::{Answer, Proposal, Reply};
use crate::state::auth::{self, Access, Change, Grant, Identity, Operation, State};

/// The longest name of a user or role: the longest key of bbolt, in which etcd's snapshots store it.
const NAME_BYTES_MAX: usize = 32_768;

/// A login that overlaps a change of auth is repeated, at most so often.
const LOGIN_ATTEMPTS_MAX: usize = 16;

type Header = Option<pb::ResponseHeader>;

/// The service.
#[derive(Clone)]
pub(crate) struct AuthService {
    ctx: Context,
}

impl AuthService {
    /// On `ctx`.
    #[must_use]
    pub(crate) fn new(ctx: Context) -> AuthService {
        AuthService { ctx }
    }

    /// Requires the root role of the caller, and returns the stamp for its change.
    async fn administrator<T>(&self, request: &Request<T>) -> Result<Option<Identity>, Status> {
        let ctx = self.ctx.for_caller(request);
        ctx.authorized(|| ctx.access().and_then(|access| access.administer().map(|()| access.into_identity()))).await
    }

    async fn change<T>(&self, request: Request<T>, operation: fn(T) -> Operation) -> Result<Header, Status> {
        let identity = self.administrator(&request).await?;
        Ok(self.propose(identity, operation(request.into_inner())).await?.0)
    }

    /// Returns the response's header and the entry's index.
    async fn propose(&self, identity: Option<Identity>, operation: Operation) -> Result<(Header, u64), Status> {
        let name = match &operation {
            Operation::UserAdd(r) => &r.name[..],
            Operation::RoleAdd(r) => &r.name[..],
            _ => "",
        };
        if name.len() > NAME_BYTES_MAX {
            return Err(Status::invalid_argument(format!("fairlead: a name may have at most {NAME_BYTES_MAX} bytes")));
        }
        let change = Change::new(identity, operation);
        if change.encoded_len() > self.ctx.limits.request_bytes_max {
            return Err(REQUEST_TOO_LARGE.into());
        }
        match self.ctx.submit(Proposal::Auth(change), &Trace::default()).await? {
            Reply { revision, index, answer: Answer::Auth(answer) } => {
                answer?;
                Ok((Some(self.ctx.header(revision)), index))
            }
            other => Err(Status::internal(format!("unexpected apply result for an auth change: {other:?}"))),
        }
    }

    async fn read<T, R>(
        &self,
        request: Request<T>,
        read: impl FnOnce(T, &Access, &State, Header) -> Result<R, auth::Error>,
    ) -> Result<Response<R>, Status> {
        let ctx = self.ctx.for_caller(&request);
        // A learner serves AuthStatus from its own state.
        if !ctx.consensus.status().learner {
            ctx.consensus.read_barrier().await?;
        }
        let (state, header) = (ctx.auth.state(), Some(ctx.header(ctx.mvcc.revision())));
        Ok(Response::new(read(request.into_inner(), &ctx.access()?, &state, header)?))
    }

    async fn login(&self, name: &str, password: &str) -> Result<pb::AuthenticateResponse, Status> {
        let grant = self.ctx.auth.authenticate(name, password.to_owned()).await.inspect_err(|error| {
            if matches!(error, auth::Error::AuthFailed | auth::Error::NoPasswordUser) {
                let user: String = name.chars().take(256).collect();
                tracing::warn!(target: "auth", ?user, %error, "rejected a login");
            }
        })?;
        let (header, token) = match grant {
            Grant::Signed(token) => (Some(self.ctx.header(self.ctx.mvcc.revision())), token),
            Grant::Pending(secret, login) => {
                let (header, index) = self.propose(None, Operation::Login(login)).await?;
                (header, secret.into_token(index))
            }
        };
        Ok(pb::AuthenticateResponse { header, token })
    }

    async fn hashed(&self, password: String) -> Result<String, Status> {
        Ok(STANDARD.encode(self.ctx.auth.hash(password).await?))
    }
}

/// Implements the service: the methods that only propose their request, then the others.
macro_rules! service {
    ([$($method:ident($request:ident) -> $response:ident = $operation:ident;)*] $($other:tt)*) => {
        #[tonic::async_trait]
        impl Auth for AuthService {
            $(
                async fn $method(&self, request: Request<pb::$request>) -> Result<Response<pb::$response>, Status> {
                    Ok(Response::new(pb::$response { header: self.change(request, Operation::$operation).await? }))
                }
            )*
            $($other)*
        }
    };
}

service! {
    [
        auth_enable(AuthEnableRequest) -> AuthEnableResponse = Enable;
        auth_disable(AuthDisableRequest) -> AuthDisableResponse = Disable;
        user_delete(AuthUserDeleteRequest) -> AuthUserDeleteResponse = UserDelete;
        user_grant_role(AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse = UserGrantRole;
        user_revoke_role(AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse = UserRevokeRole;
        role_add(AuthRoleAddRequest) -> AuthRoleAddResponse = RoleAdd;
        role_delete(AuthRoleDeleteRequest) -> AuthRoleDeleteResponse = RoleDelete;
        role_grant_permission(AuthRoleGrantPermissionRequest) -> AuthRoleGrantPermissionResponse = RoleGrantPermission;
        role_revoke_permission(AuthRoleRevokePermissionRequest) -> AuthRoleRevokePermissionResponse = RoleRevokePermission;
    ]

    async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> Result<Response<pb::AuthenticateResponse>, Status> {
        let pb::AuthenticateRequest { name, password } = request.into_inner();
        self.ctx.consensus.read_barrier().await?;
        let outdated = Status::from(auth::Error::OldRevision);
        for _ in 0..LOGIN_ATTEMPTS_MAX {
            match self.login(&name, &password).await {
                Err(status) if status.message() == outdated.message() => {}
                result => return result.map(Response::new),
            }
        }
        Err(outdated)
    }

    async fn user_add(
        &self,
        request: Request<pb::AuthUserAddRequest>,
    ) -> Result<Response<pb::AuthUserAddResponse>, Status> {
        let identity = self.administrator(&request).await?;
        let mut r = request.into_inner();
        let password = std::mem::take(&mut r.password);
        if r.options.is_some_and(|options| options.no_password) {
            r.hashed_password.clear();
        } else if !password.is_empty() || r.hashed_password.is_empty() {
            r.hashed_password = self.hashed(password).await?;
        }
        Ok(Response::new(pb::AuthUserAddResponse { header: self.propose(identity, Operation::UserAdd(r)).await?.0 }))
    }

    async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> Result<Response<pb::AuthUserChangePasswordResponse>, Status> {
        let identity = self.administrator(&request).await?;
        let mut r = request.into_inner();
        if !r.password.is_empty() {
            r.hashed_password = self.hashed(std::mem::take(&mut r.password)).await?;
        }
        let (header, _) = self.propose(identity, Operation::UserChangePassword(r)).await?;
        Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
    }

    async fn auth_status(
        &self,
        request: Request<pb::AuthStatusRequest>,
    ) -> Result<Response<pb::AuthStatusResponse>, Status> {
        self.read(request, |_, _, state, header| {
            Ok(pb::AuthStatusResponse { header, enabled: state.enabled, auth_revision: state.revision })
        })
        .await
    }

    async fn user_get(
        &self,
        request: Request<pb::AuthUserGetRequest>,
    ) -> Result<Response<pb::AuthUserGetResponse>, Status> {
        self.read(request, |r, access, state, header| {
            access.view_user(&r.name)?;
            Ok(pb::AuthUserGetResponse { header, roles: state.roles_of(r.name.as_bytes())? })
        })
        .await
    }

    async fn user_list(
        &self,
        request: Request<pb::AuthUserListRequest>,
    ) -> Result<Response<pb::AuthUserListResponse>, Status> {
        self.read(request, |_, access, state, header| {
            access.administer()?;
            Ok(pb::AuthUserListResponse { header, users: state.user_names() })
        })
        .await
    }

    async fn role_get(
        &self,
        request: Request<pb::AuthRoleGetRequest>,
    ) -> Result<Response<pb::AuthRoleGetResponse>, Status> {
        self.read(request, |r, access, state, header| {
            access.view_role(&r.role)?;
            Ok(pb::AuthRoleGetResponse { header, perm: state.permissions_of(r.role.as_bytes())? })
        })
        .await
    }

    async fn role_list(
        &self,
        request: Request<pb::AuthRoleListRequest>,
    ) -> Result<Response<pb::AuthRoleListResponse>, Status> {
        self.read(request, |_, access, state, header| {
            access.administer()?;
            Ok(pb::AuthRoleListResponse { header, roles: state.role_names() })
        })
        .await
    }
}
