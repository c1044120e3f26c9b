//! Administration of users, roles and permissions. [`Client::with_credentials`] logs in.

use fairlead_proto::etcd::etcdserverpb::auth_client::AuthClient;

use super::error::{Effect, Error};
use super::{Channel, Client, authpb, pb};

fn stub(channel: Channel) -> AuthClient<Channel> {
    AuthClient::new(channel).max_decoding_message_size(usize::MAX)
}

impl Client {
    /// Enables authentication. The user `root` must exist and have the role `root`.
    ///
    /// # Errors
    /// As for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn auth_enable(&self) -> Result<pb::AuthEnableResponse, Error> {
        let request = pb::AuthEnableRequest {};
        self.call(Effect::Write, request, |channel, request| async move { stub(channel).auth_enable(request).await })
            .await
    }

    /// Disables authentication.
    ///
    /// # Errors
    /// As for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn auth_disable(&self) -> Result<pb::AuthDisableResponse, Error> {
        let request = pb::AuthDisableRequest {};
        self.call(Effect::Write, request, |channel, request| async move { stub(channel).auth_disable(request).await })
            .await
    }

    /// Whether authentication is enabled, and the auth revision. Needs etcd 3.5 or later.
    ///
    /// # Errors
    /// As for [`Client::range`].
    #[fairlead_task::compiled_once]
    pub async fn auth_status(&self) -> Result<pb::AuthStatusResponse, Error> {
        let request = pb::AuthStatusRequest {};
        self.call(Effect::Read, request, |channel, request| async move { stub(channel).auth_status(request).await })
            .await
    }

    /// Adds a user. Without a password, only a client certificate can authenticate the user.
    ///
    /// # Errors
    /// As for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn user_add(&self, name: &str, password: Option<&str>) -> Result<pb::AuthUserAddResponse, Error> {
        let request = pb::AuthUserAddRequest {
            name: name.into(),
            password: password.unwrap_or_default().into(),
            options: Some(authpb::UserAddOptions { no_password: password.is_none() }),
            hashed_password: String::new(),
        };
        self.call(Effect::Write, request, |channel, request| async move { stub(channel).user_add(request).await }).await
    }

    /// The roles of a user.
    ///
    /// # Errors
    /// As for [`Client::range`].
    #[fairlead_task::compiled_once]
    pub async fn user_get(&self, name: &str) -> Result<pb::AuthUserGetResponse, Error> {
        let request = pb::AuthUserGetRequest { name: name.into() };
        self.call(Effect::Read, request, |channel, request| async move { stub(channel).user_get(request).await }).await
    }

    /// The names of all users.
    ///
    /// # Errors
    /// As for [`Client::range`].
    #[fairlead_task::compiled_once]
    pub async fn user_list(&self) -> Result<pb::AuthUserListResponse, Error> {
        let request = pb::AuthUserListRequest {};
        self.call(Effect::Read, request, |channel, request| async move { stub(channel).user_list(request).await }).await
    }

    /// Deletes a user.
    ///
    /// # Errors
    /// As for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn user_delete(&self, name: &str) -> Result<pb::AuthUserDeleteResponse, Error> {
        let request = pb::AuthUserDeleteRequest { name: name.into() };
        self.call(Effect::Write, request, |channel, request| async move { stub(channel).user_delete(request).await })
            .await
    }

    /// Changes a user's password.
    ///
    /// # Errors
    /// As for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn user_change_password(
        &self,
        name: &str,
        password: &str,
    ) -> Result<pb::AuthUserChangePasswordResponse, Error> {
        let request = pb::AuthUserChangePasswordRequest {
            name: name.into(),
            password: password.into(),
            hashed_password: String::new(),
        };
        self.call(Effect::Write, request, |channel, request| async move {
            stub(channel).user_change_password(request).await
        })
        .await
    }

    /// Grants a role to a user.
    ///
    /// # Errors
    /// As for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn user_grant_role(&self, user: &str, role: &str) -> Result<pb::AuthUserGrantRoleResponse, Error> {
        let request = pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
        self.call(
            Effect::Write,
            request,
            |channel, request| async move { stub(channel).user_grant_role(request).await },
        )
        .await
    }

    /// Revokes a role from a user.
    ///
    /// # Errors
    /// As for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn user_revoke_role(&self, user: &str, role: &str) -> Result<pb::AuthUserRevokeRoleResponse, Error> {
        let request = pb::AuthUserRevokeRoleRequest { name: user.into(), role: role.into() };
        self.call(
            Effect::Write,
            request,
            |channel, request| async move { stub(channel).user_revoke_role(request).await },
        )
        .await
    }

    /// Adds a role without permissions.
    ///
    /// # Errors
    /// As for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn role_add(&self, role: &str) -> Result<pb::AuthRoleAddResponse, Error> {
        let request = pb::AuthRoleAddRequest { name: role.into() };
        self.call(Effect::Write, request, |channel, request| async move { stub(channel).role_add(request).await }).await
    }

    /// The permissions of a role.
    ///
    /// # Errors
    /// As for [`Client::range`].
    #[fairlead_task::compiled_once]
    pub async fn role_get(&self, role: &str) -> Result<pb::AuthRoleGetResponse, Error> {
        let request = pb::AuthRoleGetRequest { role: role.into() };
        self.call(Effect::Read, request, |channel, request| async move { stub(channel).role_get(request).await }).await
    }

    /// The names of all roles.
    ///
    /// # Errors
    /// As for [`Client::range`].
    #[fairlead_task::compiled_once]
    pub async fn role_list(&self) -> Result<pb::AuthRoleListResponse, Error> {
        let request = pb::AuthRoleListRequest {};
        self.call(Effect::Read, request, |channel, request| async move { stub(channel).role_list(request).await }).await
    }

    /// Deletes a role and revokes it from all users.
    ///
    /// # Errors
    /// As for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn role_delete(&self, role: &str) -> Result<pb::AuthRoleDeleteResponse, Error> {
        let request = pb::AuthRoleDeleteRequest { role: role.into() };
        self.call(Effect::Write, request, |channel, request| async move { stub(channel).role_delete(request).await })
            .await
    }

    /// Grants a role access to the key or range that `keys` names, such as [`kv::prefix`](super::kv::prefix) returns.
    ///
    /// # Errors
    /// As for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn role_grant_permission(
        &self,
        role: &str,
        access: authpb::permission::Type,
        keys: pb::RangeRequest,
    ) -> Result<pb::AuthRoleGrantPermissionResponse, Error> {
        let request = pb::AuthRoleGrantPermissionRequest {
            name: role.into(),
            perm: Some(authpb::Permission { perm_type: access as i32, key: keys.key, range_end: keys.range_end }),
        };
        self.call(Effect::Write, request, |channel, request| async move {
            stub(channel).role_grant_permission(request).await
        })
        .await
    }

    /// Revokes the permission that was granted for exactly these keys.
    ///
    /// # Errors
    /// As for [`Client::put`].
    #[fairlead_task::compiled_once]
    pub async fn role_revoke_permission(
        &self,
        role: &str,
        keys: pb::RangeRequest,
    ) -> Result<pb::AuthRoleRevokePermissionResponse, Error> {
        let request =
            pb::AuthRoleRevokePermissionRequest { role: role.into(), key: keys.key, range_end: keys.range_end };
        self.call(Effect::Write, request, |channel, request| async move {
            stub(channel).role_revoke_permission(request).await
        })
        .await
    }
}
