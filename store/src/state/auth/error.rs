//! Why auth rejects a request.

/// The texts are etcd's internal ones, which reach clients wherever etcd does not translate them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("auth: root user does not exist")]
    RootUserMissing,
    #[error("auth: root user does not have root role")]
    RootRoleMissing,
    #[error("auth: user already exists")]
    UserExists,
    #[error("auth: user name is empty")]
    UserEmpty,
    #[error("auth: user not found")]
    UserNotFound,
    #[error("auth: role already exists")]
    RoleExists,
    #[error("auth: role not found")]
    RoleNotFound,
    #[error("auth: role name is empty")]
    RoleEmpty,
    #[error("auth: permission not given")]
    PermissionNotGiven,
    #[error("auth: authentication failed, invalid user ID or password")]
    AuthFailed,
    #[error("auth: authentication failed, password was given for no password user")]
    NoPasswordUser,
    #[error("auth: permission denied")]
    PermissionDenied,
    #[error("auth: role is not granted to the user")]
    RoleNotGranted,
    #[error("auth: permission is not granted to the role")]
    PermissionNotGranted,
    #[error("auth: authentication is not enabled")]
    NotEnabled,
    #[error("auth: revision in header is old")]
    OldRevision,
    #[error("auth: invalid auth token")]
    InvalidToken,
    #[error("auth: invalid auth management")]
    InvalidManagement,
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    #[error("auth: signing the token failed")]
    Signing,
    #[error("bcrypt: password length exceeds 72 bytes")]
    PasswordTooLong,
    #[error("auth: too many passwords are waiting to be hashed")]
    Busy,
}
