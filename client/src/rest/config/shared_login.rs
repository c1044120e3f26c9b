//! A login that all clients of one configuration share, so that a person is asked once.

use std::sync::Arc;

use super::{Config, Login};
use crate::rest::login::Credentials;
use crate::rest::pinned_user::PinnedUser;

/// The credentials of [`Login::Shared`]; equal to its clones only.
#[derive(Clone)]
pub struct SharedLogin {
    pub(in crate::rest) credentials: Arc<Credentials>,
    pub(in crate::rest) user: Option<Arc<PinnedUser>>,
}

impl PartialEq for SharedLogin {
    fn eq(&self, other: &SharedLogin) -> bool {
        Arc::ptr_eq(&self.credentials, &other.credentials)
    }
}

impl Eq for SharedLogin {}

impl std::fmt::Debug for SharedLogin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharedLogin").finish_non_exhaustive()
    }
}

impl SharedLogin {
    pub(super) fn new(credentials: Credentials) -> SharedLogin {
        SharedLogin { credentials: Arc::new(credentials), user: None }
    }

    /// The credentials that `login` shares, or else new ones.
    pub(in crate::rest) fn of(login: &Login) -> SharedLogin {
        match login {
            Login::Shared(shared) => shared.clone(),
            login => SharedLogin::new(Credentials::new(login.clone())),
        }
    }
}

impl Config {
    /// Ties all clients of the result to the user of their first request. Renewed credentials are used only if the server
    /// takes them for that user; otherwise requests fail with [`crate::rest::Error::Credentials`].
    #[must_use]
    pub fn with_pinned_user(self) -> Config {
        let user = PinnedUser::new(self.identity.clone().map(|(certificate, _)| certificate));
        let shared = SharedLogin { user: Some(Arc::new(user)), ..SharedLogin::of(&self.login) };
        Config { login: Login::Shared(shared), ..self }
    }
}
