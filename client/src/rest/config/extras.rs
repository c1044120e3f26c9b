//! What a kubeconfig can specify beyond the fields of [`Config`]: a proxy, and a login that all clients of the configuration share.
//!
//! `Config` and [`Login`] are released and exhaustive, so these travel within [`Login::Tokens`].

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::{Config, Login, TokenSource, Tokens};
use crate::rest::error::BoxError;
use crate::rest::login::Credentials;
use crate::rest::pinned_user::PinnedUser;
use crate::rest::proxy::Proxy;

/// A proxy and credentials.
#[derive(Clone)]
pub struct Extras {
    pub(in crate::rest) proxy: Proxy,
    pub(in crate::rest) credentials: Arc<Credentials>,
    pub(in crate::rest) user: Option<Arc<PinnedUser>>,
}

impl Extras {
    pub(in crate::rest) fn of(login: &Login) -> Extras {
        Extras::within(login).cloned().unwrap_or_else(|| Extras::direct(Credentials::new(login.clone())))
    }

    fn direct(credentials: Credentials) -> Extras {
        Extras { proxy: Proxy::Direct, credentials: Arc::new(credentials), user: None }
    }

    fn within(login: &Login) -> Option<&Extras> {
        if let Login::Tokens(tokens) = login { tokens.0.extras() } else { None }
    }

    /// The same login through a proxy.
    pub(in crate::rest) fn around(login: Login, proxy: Proxy) -> Login {
        match Extras::of(&login) {
            extras if extras.proxy == proxy => login,
            extras => Login::Tokens(Tokens(Arc::new(Extras { proxy, ..extras }))),
        }
    }

    pub(super) fn login(credentials: Credentials) -> Login {
        Login::Tokens(Tokens(Arc::new(Extras::direct(credentials))))
    }
}

#[async_trait]
impl TokenSource for Extras {
    async fn token(&self) -> Result<(String, Duration), BoxError> {
        self.credentials.log_in().await?;
        let header = self.credentials.authorization().await?;
        let token = header.as_ref().and_then(|header| header.to_str().ok()?.strip_prefix("Bearer "));
        Ok((token.ok_or("the user has no token")?.to_owned(), Duration::ZERO))
    }

    fn extras(&self) -> Option<&Extras> {
        Some(self)
    }
}

impl Config {
    /// Replaces the login. Unlike an assignment to the field, this keeps the kubeconfig's proxy.
    #[must_use]
    pub fn with_login(self, login: Login) -> Config {
        Config { login: Extras::around(login, Extras::of(&self.login).proxy), ..self }
    }

    /// Connects as `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` specify.
    #[must_use]
    pub fn with_environment_proxy(self) -> Config {
        Config { login: Extras::around(self.login, Proxy::Environment), ..self }
    }

    /// Ties all clients of the result to the user of their first request. Renewed credentials are used only if the server
    /// takes them for that user; otherwise requests fail with [`crate::rest::Error::Credentials`].
    #[must_use]
    pub fn with_pinned_user(self) -> Config {
        let user = PinnedUser::new(self.identity.clone().map(|(certificate, _)| certificate));
        let extras = Extras { user: Some(Arc::new(user)), ..Extras::of(&self.login) };
        Config { login: Login::Tokens(Tokens(Arc::new(extras))), ..self }
    }

    /// The kubeconfig's `proxy-url`. It may hold a password.
    pub fn proxy_url(&self) -> Option<&str> {
        if let Proxy::Url(url) = &Extras::within(&self.login)?.proxy { Some(url) } else { None }
    }
}
